//! Messages whose records have labels. The body wraps that of the same message without labels:
//!
//! ```text
//! kind of that message, 1 byte | number of records, u32 | a label for each | that message's body
//! ```

use super::{DecodeError, kind};
use crate::key::Key;
use crate::label;
use crate::label::Kind;
use crate::message::Message;
use crate::peer::RingParams;

/// Appends all that comes before the wrapped body.
#[cold]
pub(super) fn append_labels(out: &mut Vec<u8>, message: &Message<'_>) {
    let labels = match message {
        Message::Request(request) => vec![(Kind::String, request.name)],
        _ => message
            .records()
            .iter()
            .map(|it| (it.kind, it.name.as_deref()))
            .collect(),
    };
    out.push(kind::unlabelled(message));
    out.extend((labels.len() as u32).to_le_bytes());
    for (kind, name) in labels {
        let name = name.unwrap_or_default();
        out.extend(label::head(kind, name));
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
    message.ok_or(DecodeError::malformed(kind, body))
}

fn read<'a>(params: &RingParams, body: &'a [u8]) -> Option<Message<'a>> {
    let (inner, rest) = body
        .split_first()
        .filter(|(inner, _)| !kind::is_labelled(**inner))?;
    let (count, mut rest) = rest.split_first_chunk()?;
    let mut labels = Vec::new();
    for _ in 0..u32::from_le_bytes(*count) {
        labels.push(label::take(&mut rest)?);
    }
    let mut message = super::decode(params, *inner, rest).ok()?;
    if let (Message::Request(request), [(Kind::String, Some(name))]) = (&mut message, &labels[..]) {
        request.name = Some(checked(name, &request.key)?);
        return Some(message);
    }
    let records = Some(message.records_mut()).filter(|records| records.len() == labels.len())?;
    for (record, (kind, name)) in records
        .iter_mut()
        .zip(labels)
        .filter(|(_, (kind, name))| label::is_needed(*kind, name.is_some()))
    {
        record.value.as_ref()?;
        record.kind = kind;
        if let Some(name) = name {
            record.name = Some(checked(name, &record.entry.key)?.to_vec());
        }
    }
    Some(message)
}

/// The name, if `key` is its hash.
pub(super) fn checked<'a>(name: &'a [u8], key: &Key) -> Option<&'a [u8]> {
    (key.is_hashed() && Key::in_database(key.database(), name) == *key).then_some(name)
}
