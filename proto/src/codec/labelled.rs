//! Messages whose records have labels. The body wraps that of the same message without labels:
//!
//! ```text
//! kind of that message, 1 byte | number of records, u32 | a label for each | that message's body
//! ```

use super::body::Body;
use super::kind;
use crate::key::Key;
use crate::label::{self, Kind};

/// The type of a value, and the name of its key.
pub(super) type Label<'a> = (Kind, Option<&'a [u8]>);

/// Appends all that comes before the wrapped body, which has the kind `inner`.
#[cold]
pub(super) fn write(out: &mut Vec<u8>, inner: u8, labels: &[Label<'_>]) {
    out.push(inner);
    out.extend((labels.len() as u32).to_le_bytes());
    for &(kind, name) in labels {
        let name = name.unwrap_or_default();
        out.extend(label::head(kind, name));
        out.extend(name);
    }
}

/// The labels, and the wrapped body.
pub(super) fn read<'p, 'a>(body: &Body<'p, 'a>) -> Option<(Vec<Label<'a>>, Body<'p, 'a>)> {
    let (&kind, rest) = body.bytes.split_first()?;
    let (count, mut bytes) = rest.split_first_chunk()?;
    let labels = (0..u32::from_le_bytes(*count)).map(|_| label::take(&mut bytes));
    let labels = labels.collect::<Option<_>>()?;
    (!kind::is_labelled(kind)).then_some((
        labels,
        Body {
            kind,
            bytes,
            ..*body
        },
    ))
}

/// The name, if `key` is its hash.
pub(super) fn checked<'a>(name: &'a [u8], key: &Key) -> Option<&'a [u8]> {
    (key.is_hashed() && Key::in_database(key.database(), name) == *key).then_some(name)
}
