//! A *request batch* is a row of requests for one shard, which share their sender and their time. It has the same
//! bytes between the shards of a node as in a frame of the kind [`kind::REQUEST_BATCH`]. Such a frame has the
//! header, the limits and the answers of a [`super::batch`]. In one of the kind [`kind::VOTED_BATCH`], the 8 bytes of
//! the sender's vote follow the last entry. They are shorter than any entry, so [`entries`] ends before them.
//!
//! ```text
//! bytes  field of an entry, little-endian
//!     8  request id, or the ticket of a server
//!     2  slot
//!     1  kind: Get, Put, Delete or Change
//!     1  flags, as in a batch
//!     4  length of the fields after the key
//!    32  key; a Get ends here
//!     8  write id
//!     4  lifetime of a Put in seconds, otherwise 0
//! 4 + n  label with the name, see `label`
//!    28  Change: condition, edit, returned value, kind of expiry; its time, stamp, source
//!     …  value
//! ```

use super::code::Code;
use super::encode::begin_frame;
use super::{DecodeError, kind, labelled};
use crate::frame::KIND_OFFSET;
use crate::key::{KEY_BYTES, Key};
use crate::label;
use crate::message::round::Generation;
use crate::message::{Action, Change, Expiry, Request, RequestId};
use crate::slot::Slot;
use crate::version::{Version, WriteId};

/// The length of the shortest entry.
pub const HEAD_BYTES: usize = 16 + KEY_BYTES;
/// The fields of fixed length behind the key: those of a Put or Delete, and those of a Change.
const WRITE_BYTES: usize = 16;
const CHANGE_BYTES: usize = WRITE_BYTES + 28;

/// A request in a request batch, which is read in place.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The request id, or the ticket of a server.
    pub id: RequestId,
    /// The slot that the sender claims: see [`is_consistent`].
    pub slot: Slot,
    /// The kind that the request would have as a frame.
    pub kind: u8,
    /// Flags, such as [`super::batch::FOLLOWS`].
    pub flags: u16,
    /// The key of the request.
    pub key: Key,
    rest: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Takes an entry from the start of `bytes`, unless it is cut off.
    #[inline(always)]
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (head, rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let head = &mut &head[..];
        let (id, [low, high, kind, flags]) = (RequestId(number(head)?), take(head)?);
        let (rest, next) = rest.split_at_checked(u32::from_le_bytes(take(head)?) as usize)?;
        *bytes = next;
        Some(Self {
            id,
            slot: Slot::new(u16::from_le_bytes([low, high])),
            kind,
            flags: flags.into(),
            key: Key::from_bytes(take(head)?),
            rest,
        })
    }

    /// The request, unless it is malformed.
    #[inline(always)]
    #[must_use]
    pub fn request(&self) -> Option<Request<&'a [u8]>> {
        let (mut rest, key, slot) = (self.rest, self.key, Some(self.slot));
        let (write, ttl_s, name) = match self.kind {
            kind::GET => (0, [0; 4], None),
            _ => (
                number(&mut rest)?,
                take(&mut rest)?,
                label::take(&mut rest)?.1,
            ),
        };
        let write = WriteId(write);
        let action = match self.kind {
            kind::GET => Action::Get,
            kind::PUT => Action::Put {
                write,
                ttl_s: u32::from_le_bytes(ttl_s),
                value: rest,
            },
            kind::DELETE => Action::Delete { write },
            kind::CHANGE => Action::Change(read_change(write, rest)?),
            _ => return None,
        };
        Some(Request {
            key,
            slot,
            action,
            name,
        })
    }
}

/// The entries of a request batch, up to the first one that is cut off.
pub fn entries(mut bytes: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    std::iter::from_fn(move || Entry::take(&mut bytes))
}

/// Whether the slot and the name in a peer's request are those of its key.
#[inline]
#[must_use]
pub fn is_consistent(request: &Request<&[u8]>) -> bool {
    let is_name = |name| labelled::checked(name, &request.key).is_some();
    request.slot == Some(request.key.slot()) && request.name.is_none_or(is_name)
}

/// Appends the header of a request batch, which [`super::batch::close`] completes.
pub fn begin(out: &mut Vec<u8>, id: RequestId) {
    begin_frame(out, kind::REQUEST_BATCH, 0, id);
}

/// Appends an entry.
#[inline(always)]
pub fn append(out: &mut Vec<u8>, id: RequestId, flags: u16, request: &Request<&[u8]>) {
    let slot = request.slot.unwrap_or_else(|| request.key.slot());
    let mut head = [0; HEAD_BYTES + WRITE_BYTES];
    head[..8].copy_from_slice(&id.0.to_le_bytes());
    head[8..10].copy_from_slice(&slot.number().to_le_bytes());
    (head[10], head[11]) = (kind::GET, flags as u8);
    head[16..48].copy_from_slice(request.key.as_bytes());
    let (kind, write, ttl_s, value) = match &request.action {
        Action::Get => return out.extend_from_slice(&head[..HEAD_BYTES]),
        Action::Delete { write } => (kind::DELETE, write, 0, &[][..]),
        Action::Put {
            write,
            ttl_s,
            value,
        } => (kind::PUT, write, *ttl_s, *value),
        Action::Change(it) => (kind::CHANGE, &it.write, 0, it.operand),
    };
    let name = request.name.unwrap_or_default();
    let fixed_bytes = match kind {
        kind::CHANGE => CHANGE_BYTES,
        _ => WRITE_BYTES,
    };
    let len: usize = [fixed_bytes, name.len(), value.len()].iter().sum();
    head[10] = kind;
    head[12..16].copy_from_slice(&(len as u32).to_le_bytes());
    head[48..56].copy_from_slice(&write.0.to_le_bytes());
    head[56..60].copy_from_slice(&ttl_s.to_le_bytes());
    head[62..].copy_from_slice(&(name.len() as u16).to_le_bytes());
    out.extend_from_slice(&head);
    if let Some(name) = request.name {
        out.extend_from_slice(name);
    }
    if let Action::Change(change) = &request.action {
        append_change(out, change);
    }
    out.extend_from_slice(value);
}

/// Adds a vote to the whole request batch that begins at `start`, and reaches to the end of `out`.
pub fn add_vote(out: &mut Vec<u8>, start: usize, vote: Generation) {
    out.extend(vote.0.to_le_bytes());
    let header = out.get_mut(start..).and_then(|it| it.get_mut(KIND_OFFSET));
    *header.expect("the request batch has its header") = kind::VOTED_BATCH;
    super::batch::close(out, start);
}

/// The entries and the vote in the body of a frame of this kind, unless the body is too short or too long.
#[inline]
#[must_use]
pub fn split(kind: u8, body: &[u8]) -> Option<(&[u8], Option<Generation>)> {
    let (entries, vote) = match kind {
        kind::VOTED_BATCH => {
            let (entries, vote) = body.split_last_chunk()?;
            (entries, Some(Generation(u64::from_le_bytes(*vote))))
        }
        _ => (body, None),
    };
    (entries.len() <= super::batch::BYTES_MAX).then_some((entries, vote))
}

/// The error for a request batch with this body.
#[must_use]
pub const fn malformed(body: &[u8]) -> DecodeError {
    DecodeError::malformed(kind::REQUEST_BATCH, body)
}

fn append_change(out: &mut Vec<u8>, it: &Change<&[u8]>) {
    let (expiry, ms) = match it.expiry {
        Expiry::Keep => (0, 0),
        Expiry::Never => (1, 0),
        Expiry::After(ms) => (2, ms),
        Expiry::At(ms) => (3, ms),
    };
    let (condition, edit) = (it.condition.to_byte(), it.edit.to_byte());
    out.extend_from_slice(&[condition, edit, it.returned.to_byte(), expiry]);
    let numbers = [ms, it.version.stamp, it.version.source].map(u64::to_le_bytes);
    out.extend_from_slice(numbers.as_flattened());
}

fn read_change(write: WriteId, mut rest: &[u8]) -> Option<Change<&[u8]>> {
    let [condition, edit, returned, expiry] = take(&mut rest)?;
    let (ms, stamp, source) = (number(&mut rest)?, number(&mut rest)?, number(&mut rest)?);
    Some(Change {
        write,
        condition: Code::from_byte(condition)?,
        version: Version { stamp, source },
        edit: Code::from_byte(edit)?,
        expiry: match expiry {
            0 => Expiry::Keep,
            1 => Expiry::Never,
            2 => Expiry::After(ms),
            3 => Expiry::At(ms),
            _ => return None,
        },
        returned: Code::from_byte(returned)?,
        operand: rest,
    })
}

#[inline]
fn number(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}

#[inline]
fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::batch;
    use crate::message::{Condition, Edit, Returned};

    fn requests() -> Vec<Request<&'static [u8]>> {
        let (name, value) = (&[b'n'; 300][..], &b"value"[..]);
        let key = Key::from_name(name);
        let change = |expiry| Change {
            version: Version {
                stamp: 3,
                source: 4,
            },
            edit: Edit::Append,
            returned: Returned::New,
            ..Change::put(Condition::HasNoExpiry, expiry, value)
        };
        let expiries = [Expiry::Keep, Expiry::Never, Expiry::After(5), Expiry::At(6)];
        let mut requests = vec![
            Request::get(key),
            Request::delete(key),
            Request::put(key, 9, value),
        ];
        requests.extend(expiries.map(|it| Request::new(key, Action::Change(change(it)))));
        for request in &mut requests {
            request.slot();
            request.set_write_id(WriteId(u64::MAX - 1));
        }
        requests
            .into_iter()
            .flat_map(|it| [it, it.named(name)])
            .collect()
    }

    #[test]
    fn an_entry_is_read_as_it_was_written_and_never_in_part() {
        for request in requests() {
            let mut bytes = Vec::new();
            append(&mut bytes, RequestId(77), batch::FOLLOWS, &request);
            assert!((0..bytes.len()).all(|len| entries(&bytes[..len]).next().is_none()));
            bytes.extend_from_within(..);
            let read = Vec::from_iter(entries(&bytes).map(|it| (it.id, it.flags, it.request())));
            assert_eq!(read, [(RequestId(77), batch::FOLLOWS, Some(request)); 2]);
            assert!(is_consistent(&request));
        }
    }

    #[test]
    fn a_vote_follows_the_entries() {
        let (mut bytes, vote) = (vec![0; 3], Generation(u64::MAX - 1));
        begin(&mut bytes, RequestId(7));
        append(&mut bytes, RequestId(8), 0, &requests()[0]);
        add_vote(&mut bytes, 3, vote);
        let frame = crate::frame::Frame::split(&bytes[3..]).unwrap().unwrap();
        let (requests, read) = split(frame.header.kind, frame.body).unwrap();
        assert_eq!((requests.len(), read), (HEAD_BYTES, Some(vote)));
        assert_eq!(entries(frame.body).count(), 1);
        assert_eq!(split(kind::VOTED_BATCH, &[0; 7]), None);
    }

    #[test]
    fn a_put_has_the_documented_bytes() {
        let (key, mut bytes) = (Key::from_name("foo"), Vec::new());
        let mut put = Request::put(key, 9, &b"v"[..]);
        put.set_write_id(WriteId(5));
        append(&mut bytes, RequestId(7), batch::FOLLOWS, &put);
        let head = b"\x07\0\0\0\0\0\0\0\x96\x2f\x20\x02\x11\0\0\0";
        let rest = b"\x05\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0v";
        assert_eq!(bytes, [&head[..], key.as_bytes(), rest].concat());
    }
}
