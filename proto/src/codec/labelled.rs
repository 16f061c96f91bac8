//! Messages whose records have labels. The body wraps that of the same message without labels:
//!
//! ```text
//! kind of that message, 1 byte | number of records, u32 | a label for each | that message's body
//! ```

use super::{DecodeError, kind};
use crate::key::Key;
use crate::label;
use crate::message::Message;
use crate::peer::RingParams;

/// Appends all that comes before the wrapped body.
#[cold]
pub(super) fn append_labels(out: &mut Vec<u8>, message: &Message<'_>) {
    let names = match message {
        Message::Request(request) => vec![request.name],
        _ => message
            .records()
            .iter()
            .map(|it| it.name.as_deref())
            .collect(),
    };
    out.push(kind::unlabelled(message));
    out.extend((names.len() as u32).to_le_bytes());
    for name in names.into_iter().map(Option::unwrap_or_default) {
        out.extend(label::head(name));
        out.extend(name);
    }
}

#[inline(never)]
pub(super) fn decode<'a>(
    params: &RingParams,
    kind: u8,
    body: &'a [u8],
) -> Result<Message<'a>, DecodeError> {
    let message = read(params, body).filter(|message| kind::of(message) == kind);
    message.ok_or(DecodeError::Malformed {
        kind,
        len: body.len(),
    })
}

fn read<'a>(params: &RingParams, body: &'a [u8]) -> Option<Message<'a>> {
    let (inner, rest) = body
        .split_first()
        .filter(|(inner, _)| !kind::is_labelled(**inner))?;
    let (count, mut rest) = rest.split_first_chunk()?;
    let mut names = Vec::new();
    for _ in 0..u32::from_le_bytes(*count) {
        let (name, after) = label::split(rest)?;
        names.push(name);
        rest = after;
    }
    let mut message = super::decode(params, *inner, rest).ok()?;
    if let (Message::Request(request), [name]) = (&mut message, &names[..]) {
        request.name = Some(checked(name, &request.key)?);
        return Some(message);
    }
    let records = Some(message.records_mut()).filter(|records| records.len() == names.len())?;
    for (record, name) in records
        .iter_mut()
        .zip(names)
        .filter(|(_, name)| !name.is_empty())
    {
        record.value.as_ref()?;
        record.name = Some(checked(name, &record.entry.key)?.to_vec());
    }
    Some(message)
}

/// The name, if `key` is its hash.
pub(super) fn checked<'a>(name: &'a [u8], key: &Key) -> Option<&'a [u8]> {
    (key.is_hashed() && Key::from_name(name) == *key).then_some(name)
}
