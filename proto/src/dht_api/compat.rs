//! Released items that the product no longer uses.

use super::{DHT_PUT, KEYED_BYTES, PUT_BYTES, header};
use crate::key::Key;

/// The key and the length of the request at the start of `bytes`. If [`super::parse`] accepts the request,
/// they are the same as its own. Otherwise they may be wrong.
#[inline]
#[must_use]
pub fn peek(bytes: &[u8]) -> Option<(Key, usize)> {
    let (size, kind) = header(bytes).ok()??;
    let head_bytes = if kind == DHT_PUT {
        PUT_BYTES
    } else {
        KEYED_BYTES
    };
    let whole = bytes.get(..usize::from(size))?;
    let key = whole.get(..head_bytes)?.last_chunk()?;
    Some((Key::from_bytes(*key), whole.len()))
}
