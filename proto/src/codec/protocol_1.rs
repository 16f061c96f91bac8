//! Translates the frames of a native client that speaks protocol 1. Its Hello, Put and Delete have
//! other layouts than today; the other messages of clients differ only in the header's version.

use rkyv::api::low::access;
use rkyv::rancor::Failure;
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};

use super::code::Code as _;
use super::encode::append;
use super::{DecodeError, decode, encode, frames, kind};
use crate::frame::{Frame, Header, VERSION_OFFSET};
use crate::key::Key;
use crate::lifetimes::Lifetimes;
use crate::message::{self, Answer, Failed, FailureCode, Message, Request};
use crate::peer::RingParams;
use crate::wire;

pub(crate) const VERSION: u8 = 1;

/// A client's frame in today's protocol.
pub(crate) fn upgrade(frame: &Frame<'_>, lifetimes: Lifetimes) -> Result<Vec<u8>, DecodeError> {
    let Frame { header, body, .. } = *frame;
    let malformed = DecodeError::malformed(header.kind, body);
    let mut out = Vec::new();
    match header.kind {
        kind::PUT => {
            let put = access::<ArchivedPut<'_>, Failure>(body).map_err(|_| malformed)?;
            let value: &[u8] = &put.value;
            if value.len() > crate::limits::VALUE_BYTES_MAX {
                return Err(DecodeError::ValueLength { got: value.len() });
            }
            let ttl_s = lifetimes.of_put(put.ttl_s.to_native());
            let put = Request::put(Key::from_bytes(put.key), ttl_s, value);
            encode(&mut out, header.request, &Message::Request(put));
        }
        kind::DELETE => {
            let key = Key::from_bytes(body.try_into().map_err(|_| malformed)?);
            let delete = Request::delete(key);
            encode(&mut out, header.request, &Message::Request(delete));
        }
        kind::HELLO => {
            let hello = access::<ArchivedHello<'_>, Failure>(body).map_err(|_| malformed)?;
            write_frame(&mut out, header, &upgrade_hello(hello));
        }
        _ => write_frame(&mut out, header, body),
    }
    Ok(out)
}

/// A node's whole frames in protocol 1. An answer that the client could not decode becomes a
/// failure that it can.
pub(crate) fn downgrade(params: &RingParams, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len());
    for Frame { header, body, .. } in frames(bytes).flatten() {
        let version_at = out.len().saturating_add(VERSION_OFFSET);
        let mut fail = |code, reason| {
            let failed = Answer::Failed(Failed { code, reason });
            encode(&mut out, header.request, &Message::Answer(failed));
        };
        match decode(params, header.kind, body) {
            Ok(Message::Answer(Answer::Value(found)))
                if !(1..=VALUE_BYTES_MAX).contains(&found.value.len()) =>
            {
                let reason = format!(
                    "the value has {} bytes, protocol 1 allows 1 to {VALUE_BYTES_MAX}: \
                     use a newer client",
                    found.value.len()
                );
                fail(FailureCode::Invalid, reason);
            }
            // Both codes mean that nothing was applied, and that the client may try again.
            Ok(Message::Answer(Answer::Failed(failed)))
                if failed.code == FailureCode::TooFewHosts =>
            {
                fail(FailureCode::NoRoute, failed.reason);
            }
            Ok(Message::Hello(hello)) => write_frame(&mut out, header, &downgrade_hello(&hello)),
            _ => write_frame(&mut out, header, body),
        }
        if let Some(version) = out.get_mut(version_at) {
            *version = VERSION;
        }
    }
    out
}

#[derive(Archive, Serialize)]
struct Hello<'a> {
    role: u8,
    successors: u8,
    replication: u8,
    virtual_nodes_max: u16,
    value_max: u32,
    features: u64,
    #[rkyv(with = InlineAsBox)]
    name: &'a str,
    #[rkyv(with = InlineAsBox)]
    ring: &'a str,
}

#[derive(Archive)]
#[allow(dead_code, reason = "only its archived form is read")]
struct Put<'a> {
    key: [u8; 32],
    ttl_s: u32,
    /// A hint without effect.
    replication: u8,
    #[rkyv(with = InlineAsBox)]
    value: &'a [u8],
}

fn upgrade_hello(old: &ArchivedHello<'_>) -> Vec<u8> {
    let hello = wire::Hello {
        role: old.role,
        successors: old.successors,
        replication: old.replication,
        write_quorum: 0,
        virtual_nodes_max: old.virtual_nodes_max.to_native(),
        value_max: old.value_max.to_native(),
        reach_timeout_ms: 0,
        tombstone_age_s: 0,
        features: 0,
        name: &old.name,
        ring: &old.ring,
        zone: "",
    };
    let mut body = Vec::new();
    append(&mut body, &hello);
    body
}

fn downgrade_hello(new: &message::Hello) -> Vec<u8> {
    let hello = Hello {
        role: new.role.to_byte(),
        successors: new.params.successors,
        replication: new.copies.replication,
        virtual_nodes_max: new.params.virtual_nodes_max,
        value_max: new.params.value_max.min(VALUE_BYTES_MAX as u32),
        features: 0,
        name: new.name.as_str(),
        ring: &new.params.ring,
    };
    let mut body = Vec::new();
    append(&mut body, &hello);
    body
}

fn write_frame(out: &mut Vec<u8>, header: Header, body: &[u8]) {
    let body_len = u32::try_from(body.len()).unwrap_or(u32::MAX);
    Header { body_len, ..header }.write(out);
    out.extend_from_slice(body);
}

/// The longest value that a client of protocol 1 decodes.
const VALUE_BYTES_MAX: usize = 65_495;
