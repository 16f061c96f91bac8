//! The layouts of rumours and tunnels. Both have this body:
//!
//! ```text
//!  size  field       all integers little-endian
//!     1  variant     from 0, in the order of `Finding` or `Tunnel`
//!     2  length n    of the name; 0 if the variant has none
//!     n  name
//!     …  the features of `Reached` or the milliseconds of `OnProbation` in 8 bytes, or whole frames
//! ```

use std::time::Duration;

use super::DecodeError;
use super::body::{Body, Layout};
use crate::message::peers::{Finding, Rumour, Tunnel};
use crate::peer::NodeName;

impl Layout<'_> for Rumour {
    fn write(&self, out: &mut Vec<u8>) {
        let (variant, number) = match self.finding {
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
        write(out, (variant, self.host.as_str(), rest));
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let (variant, name, rest) = read(body.bytes).ok_or_else(|| body.malformed())?;
        let finding = match (variant, rest.try_into()) {
            (2, Ok(features)) => Finding::Reached(u64::from_le_bytes(features)),
            (4, Ok(left_ms)) => {
                Finding::OnProbation(Duration::from_millis(u64::from_le_bytes(left_ms)))
            }
            (0, _) if rest.is_empty() => Finding::Suspect,
            (1, _) if rest.is_empty() => Finding::Down,
            (3, _) if rest.is_empty() => Finding::Unreached,
            _ => return Err(body.malformed()),
        };
        let host = NodeName::parse(name)?;
        Ok(Self { host, finding })
    }
}

/// The frames in a tunnel are not checked.
impl<'a> Layout<'a> for Tunnel<'a> {
    fn write(&self, out: &mut Vec<u8>) {
        let parts = match self {
            Self::Open(host) => (0, host.as_str(), &[][..]),
            Self::Frames(frames) => (1, "", *frames),
            Self::From(host, frames) => (2, host.as_str(), *frames),
            Self::Closed => (3, "", &[][..]),
        };
        write(out, parts);
    }

    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError> {
        Ok(match read(body.bytes) {
            Some((0, name, [])) => Self::Open(NodeName::parse(name)?),
            Some((1, "", frames)) if frames.len() <= LONG_TUNNEL_BYTES_MAX => Self::Frames(frames),
            Some((2, name, frames)) => Self::From(NodeName::parse(name)?, frames),
            Some((3, "", [])) => Self::Closed,
            _ => return Err(body.malformed()),
        })
    }
}

/// The most bytes of frames in one message of a tunnel.
pub const TUNNEL_BYTES_MAX: usize =
    crate::limits::FRAME_BODY_BYTES_MAX - crate::limits::NODE_NAME_BYTES_MAX - 3;

/// The same in any ring, for a single frame.
const LONG_TUNNEL_BYTES_MAX: usize =
    TUNNEL_BYTES_MAX + crate::limits::LONG_VALUE_BYTES_MAX - crate::limits::VALUE_BYTES_MAX;

type Parts<'a> = (u8, &'a str, &'a [u8]);

fn write(out: &mut Vec<u8>, (variant, name, rest): Parts<'_>) {
    out.push(variant);
    out.extend(u16::try_from(name.len()).unwrap_or(0).to_le_bytes());
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(rest);
}

fn read(body: &[u8]) -> Option<Parts<'_>> {
    let (&[variant, low, high], rest) = body.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
    Some((variant, str::from_utf8(name).ok()?, rest))
}
