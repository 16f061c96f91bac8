//! Decodes the body of a frame into a valid message.

use super::body::Body;
use super::{DecodeError, keys, kind};
use crate::frame::Header;
use crate::message::{Answer, Message};
use crate::peer::RingParams;

/// Reads the body of a frame. Ids of peers are computed under `params` and compared with those in the message.
#[inline]
pub fn decode<'a>(
    params: &RingParams,
    header: &Header,
    body: &'a [u8],
) -> Result<Message<'a>, DecodeError> {
    kind::read_body(&Body::new(params, None, header, body))
}

/// Like [`decode`], for the kinds that tell the success of a request on a key.
#[inline]
pub fn decode_success<'a>(
    params: &RingParams,
    header: &Header,
    body: &'a [u8],
) -> Result<Answer<&'a [u8]>, DecodeError> {
    keys::read_success(&Body::new(params, None, header, body))
}
