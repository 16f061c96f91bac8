//! Encodes and decodes rumours and tunnels. Both have this body:
//!
//! ```text
//!  size  field       all integers little-endian
//!     1  variant     from 0, in the order of `Finding` or `Tunnel`
//!     2  length n    of the name; 0 if the variant has none
//!     n  name
//!     …  the features of `Reached` or the milliseconds of `OnProbation` in 8 bytes, or whole frames
//! ```

use std::time::Duration;

use super::encode::frame;
use super::{DecodeError, kind};
use crate::message::RequestId;
use crate::message::peers::{Finding, Rumour, Tunnel};
use crate::peer::NodeName;

/// The whole frame of a rumour.
#[must_use]
pub fn encode_rumour(request: RequestId, rumour: &Rumour) -> Vec<u8> {
    let (variant, number) = match rumour.finding {
        Finding::Suspect => (0, None),
        Finding::Down => (1, None),
        Finding::Reached(features) => (2, Some(features.to_le_bytes())),
        Finding::Unreached => (3, None),
        Finding::OnProbation(left) => {
            let left_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
            (4, Some(left_ms.to_le_bytes()))
        }
    };
    let rest = number.as_ref().map_or(&[][..], |it| it);
    write(kind::RUMOUR, request, (variant, rumour.host.as_str(), rest))
}

/// Reads the body of a frame of the kind [`kind::RUMOUR`].
pub fn decode_rumour(body: &[u8]) -> Result<Rumour, DecodeError> {
    let malformed = || DecodeError::malformed(kind::RUMOUR, body);
    let (variant, name, rest) = read(body).ok_or_else(malformed)?;
    let finding = match (variant, rest.try_into()) {
        (2, Ok(features)) => Finding::Reached(u64::from_le_bytes(features)),
        (4, Ok(left_ms)) => {
            Finding::OnProbation(Duration::from_millis(u64::from_le_bytes(left_ms)))
        }
        (0, _) if rest.is_empty() => Finding::Suspect,
        (1, _) if rest.is_empty() => Finding::Down,
        (3, _) if rest.is_empty() => Finding::Unreached,
        _ => return Err(malformed()),
    };
    let host = NodeName::parse(name)?;
    Ok(Rumour { host, finding })
}

/// The whole frame of a message of a tunnel.
///
/// # Panics
/// If its frames do not fit into one.
#[must_use]
pub fn encode_tunnel(request: RequestId, tunnel: &Tunnel<'_>) -> Vec<u8> {
    let parts = match tunnel {
        Tunnel::Open(host) => (0, host.as_str(), &[][..]),
        Tunnel::Frames(frames) => (1, "", *frames),
        Tunnel::From(host, frames) => (2, host.as_str(), *frames),
        Tunnel::Closed => (3, "", &[][..]),
    };
    write(kind::TUNNEL, request, parts)
}

/// Reads the body of a frame of the kind [`kind::TUNNEL`]. The frames in it are not checked.
pub fn decode_tunnel(body: &[u8]) -> Result<Tunnel<'_>, DecodeError> {
    Ok(match read(body) {
        Some((0, name, [])) => Tunnel::Open(NodeName::parse(name)?),
        Some((1, "", frames)) if frames.len() <= LONG_TUNNEL_BYTES_MAX => Tunnel::Frames(frames),
        Some((2, name, frames)) => Tunnel::From(NodeName::parse(name)?, frames),
        Some((3, "", [])) => Tunnel::Closed,
        _ => return Err(DecodeError::malformed(kind::TUNNEL, body)),
    })
}

/// The most bytes of frames in one message of a tunnel.
pub const TUNNEL_BYTES_MAX: usize =
    crate::limits::FRAME_BODY_BYTES_MAX - crate::limits::NODE_NAME_BYTES_MAX - 3;

/// The same in any ring, for a single frame.
const LONG_TUNNEL_BYTES_MAX: usize =
    TUNNEL_BYTES_MAX + crate::limits::LONG_VALUE_BYTES_MAX - crate::limits::VALUE_BYTES_MAX;

type Parts<'a> = (u8, &'a str, &'a [u8]);

fn write(kind: u8, request: RequestId, (variant, name, rest): Parts<'_>) -> Vec<u8> {
    let bytes = name.len().saturating_add(rest.len());
    frame(kind, request, bytes, |out| {
        out.push(variant);
        out.extend(u16::try_from(name.len()).unwrap_or(0).to_le_bytes());
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(rest);
    })
}

fn read(body: &[u8]) -> Option<Parts<'_>> {
    let (&[variant, low, high], rest) = body.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
    Some((variant, str::from_utf8(name).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::HEADER_BYTES;

    #[test]
    fn messages_are_read_as_written_and_cut_ones_are_refused() {
        let host = NodeName::parse("a:1").unwrap();
        for finding in [
            Finding::Suspect,
            Finding::Down,
            Finding::Reached(7),
            Finding::Unreached,
            Finding::OnProbation(Duration::from_secs(30)),
        ] {
            let host = host.clone();
            let rumour = Rumour { host, finding };
            let body = &encode_rumour(RequestId(1), &rumour)[HEADER_BYTES..];
            assert_eq!(decode_rumour(body), Ok(rumour));
            assert!((0..body.len()).all(|len| decode_rumour(&body[..len]).is_err()));
        }
        for tunnel in [
            Tunnel::Open(host.clone()),
            Tunnel::Frames(b"frames"),
            Tunnel::From(host, b"frames"),
            Tunnel::Closed,
        ] {
            let body = &encode_tunnel(RequestId(1), &tunnel)[HEADER_BYTES..];
            assert_eq!(decode_tunnel(body), Ok(tunnel));
            assert!(decode_tunnel(&body[..2]).is_err());
        }
    }
}
