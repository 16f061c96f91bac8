//! The requests of clients and their answers: the same for all protocols, between shards and between
//! nodes.

use super::{Condition, Edit, Expiry};
use crate::id::Id;
use crate::key::Key;
use crate::label;
use crate::label::Kind;
use crate::limits::NAME_BYTES_MAX;
use crate::peer::Peer;
use crate::slot::Slot;
use crate::version::{Version, WriteId};

use super::change::{Change, Changed};

/// A request on one key. Its value is borrowed (`&[u8]`) from the receive buffer, or owned
/// (`Vec<u8>`) if the request has to wait or moves to another shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request<V> {
    /// The key.
    pub key: Key,
    /// The slot of the key; `None` until it is needed. A node that is alone and has one shard never
    /// needs it.
    pub slot: Option<Slot>,
    /// The operation on the key.
    pub action: Action<V>,
    /// The name of a hashed key, which is stored with the value: see [`Request::named`].
    pub name: Option<V>,
}

/// An operation on a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
// Otherwise the compiler encodes the variant in a field of `Change`, which is slower to read.
#[repr(u8)]
pub enum Action<V> {
    /// Read the value.
    Get,
    /// Delete the value.
    Delete {
        /// The id of the write. Clients send 0, and the gateway chooses the id.
        write: WriteId,
    },
    /// Store a value.
    Put {
        /// Lifetime in seconds; 0 keeps the value until it is deleted.
        ttl_s: u32,
        /// The id of the write. Clients send 0, and the gateway chooses the id.
        write: WriteId,
        /// The value, at most `value_max` bytes.
        value: V,
    },
    /// Change the value, depending on the one that the key has.
    Change(Change<V>),
}

impl<V> Request<V> {
    /// A request whose slot is not computed yet.
    #[must_use]
    pub const fn new(key: Key, action: Action<V>) -> Self {
        Self {
            key,
            slot: None,
            action,
            name: None,
        }
    }

    /// Adds the name from which the key was made, if the owner needs it to list the key.
    #[inline(always)]
    #[must_use]
    pub fn named(mut self, name: V) -> Self
    where
        V: AsRef<[u8]>,
    {
        let may_store = matches!(self.action, Action::Put { .. } | Action::Change(_));
        if self.key.is_hashed() && may_store && (1..=NAME_BYTES_MAX).contains(&name.as_ref().len())
        {
            self.name = Some(name);
        }
        self
    }

    /// Passes instructions to the server of a key: see [`Edit::is_call`].
    pub fn call(key: Key, edit: Edit, operand: V) -> Self {
        Self::new(
            key,
            Action::Change(Change {
                edit,
                ..Change::put(Condition::Always, Expiry::Keep, operand)
            }),
        )
    }

    /// Whether it was made by [`Request::call`].
    #[inline]
    pub const fn is_call(&self) -> bool {
        matches!(&self.action, Action::Change(change) if change.edit.is_call())
    }

    /// Reads a key.
    #[must_use]
    pub const fn get(key: Key) -> Self {
        Self::new(key, Action::Get)
    }

    /// Deletes a key.
    #[must_use]
    pub const fn delete(key: Key) -> Self {
        let write = WriteId(0);
        Self::new(key, Action::Delete { write })
    }

    /// Stores `value` for `ttl_s` seconds, or until it is deleted if `ttl_s` is 0.
    #[must_use]
    pub const fn put(key: Key, ttl_s: u32, value: V) -> Self {
        let write = WriteId(0);
        let action = Action::Put {
            ttl_s,
            write,
            value,
        };
        Self::new(key, action)
    }

    /// The slot of the key, which is computed at the first call.
    pub fn slot(&mut self) -> Slot {
        *self.slot.get_or_insert_with(|| self.key.slot())
    }

    /// Whether the request changes the key.
    #[must_use]
    pub const fn is_write(&self) -> bool {
        !matches!(
            self.action,
            Action::Get
                | Action::Change(Change {
                    edit: Edit::Query,
                    ..
                })
        )
    }

    /// Whether the request may be sent again if its outcome is unknown: the owner recognises it by
    /// its id, or it only reads.
    #[must_use]
    pub fn is_repeatable(&self) -> bool {
        match &self.action {
            Action::Get | Action::Put { .. } => true,
            // A second flush would delete the writes that have followed the first one.
            Action::Delete { .. } => self.key.flushed_database().is_none(),
            Action::Change(change) => change.is_repeatable(),
        }
    }

    /// The id of a write.
    #[must_use]
    pub const fn write_id(&self) -> Option<WriteId> {
        match &self.action {
            Action::Get
            | Action::Change(Change {
                edit: Edit::Query, ..
            }) => None,
            Action::Delete { write } | Action::Put { write, .. } => Some(*write),
            Action::Change(change) => Some(change.write),
        }
    }

    /// Sets the id of a write.
    pub const fn set_write_id(&mut self, id: WriteId) {
        match &mut self.action {
            Action::Get => {}
            Action::Delete { write } | Action::Put { write, .. } => *write = id,
            Action::Change(change) => change.write = id,
        }
    }

    /// The same request with its value and its name in another form.
    #[inline]
    fn convert<'a, W>(&'a self, form: impl Fn(&'a V) -> W) -> Request<W> {
        let action = match &self.action {
            Action::Get => Action::Get,
            Action::Change(change) => Action::Change(change.with(form(&change.operand))),
            Action::Delete { write } => Action::Delete { write: *write },
            Action::Put {
                ttl_s,
                write,
                value,
            } => Action::Put {
                ttl_s: *ttl_s,
                write: *write,
                value: form(value),
            },
        };
        Request {
            key: self.key,
            slot: self.slot,
            name: self.name.as_ref().map(form),
            action,
        }
    }
}

impl Request<&[u8]> {
    /// The same request with an owned value.
    #[must_use]
    #[inline]
    pub fn into_owned(self) -> Request<Vec<u8>> {
        self.convert(|it| it.to_vec())
    }

    /// Bytes of the value and of the label with the name.
    #[inline]
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.value_bytes() + label::bytes(self.name)
    }

    /// Bytes of the value in the request.
    #[must_use]
    pub const fn value_bytes(&self) -> usize {
        match self.action {
            Action::Put { value, .. } => value.len(),
            Action::Change(change) => change.operand.len(),
            Action::Get | Action::Delete { .. } => 0,
        }
    }
}

impl Request<Vec<u8>> {
    /// The same request with a borrowed value.
    #[must_use]
    pub fn borrowed(&self) -> Request<&[u8]> {
        self.convert(Vec::as_slice)
    }
}

/// The answer to a request of a client, with its value borrowed or owned like that of a
/// [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer<V> {
    /// A write was applied.
    Stored(Stored),
    /// The result of a [`Change`], or of a read of a hash: see [`Answer::hash`].
    Changed(Changed<V>),
    /// A read found a value.
    Value(Value<V>),
    /// A read, or a delete, found nothing.
    Absent(Route),
    /// A lookup found the owner.
    Owner(Box<LookupAnswer>),
    /// The request could not be served.
    Failed(Failed),
}

impl<V> Answer<V> {
    /// The route to the owner in the answer; `None` for a failure.
    pub fn route_mut(&mut self) -> Option<&mut Route> {
        match self {
            Self::Stored(stored) => Some(&mut stored.route),
            Self::Changed(changed) => Some(&mut changed.route),
            Self::Value(value) => Some(&mut value.route),
            Self::Absent(route) => Some(route),
            Self::Owner(owner) => Some(&mut owner.route),
            Self::Failed(_) => None,
        }
    }

    /// The answer to a read that has found a hash: unchanged, and with 0 hosts, which no change has.
    /// Native clients get a failure instead.
    pub fn hash(found: Value<V>) -> Self {
        Self::Changed(Changed {
            is_applied: false,
            version: found.version,
            expiry_ms: found.expiry_ms,
            value_bytes: 0,
            hosts: 0,
            route: found.route,
            value: Some(found.value),
        })
    }

    /// Whether it was made by [`Answer::hash`].
    #[inline]
    pub const fn is_hash(&self) -> bool {
        matches!(
            self,
            Self::Changed(Changed {
                hosts: 0,
                is_applied: false,
                ..
            })
        )
    }

    /// The value that a read has found, and its type.
    pub fn into_found(self) -> Option<(Kind, Value<V>)> {
        match self {
            Self::Value(found) => Some((Kind::String, found)),
            Self::Changed(Changed {
                hosts: 0,
                version,
                expiry_ms,
                route,
                value: Some(value),
                ..
            }) => Some((
                Kind::Hash,
                Value {
                    version,
                    expiry_ms,
                    route,
                    value,
                },
            )),
            _ => None,
        }
    }

    /// Whether the request could not be served.
    #[must_use]
    pub const fn is_failed(&self) -> bool {
        matches!(self, Self::Failed(_))
    }

    /// The same answer with its value in another form.
    #[inline(always)]
    pub fn map<W>(self, form: impl FnOnce(V) -> W) -> Answer<W> {
        match self {
            Self::Stored(stored) => Answer::Stored(stored),
            Self::Changed(changed) => {
                Answer::Changed(changed.with(None::<()>).with(changed.value.map(form)))
            }
            Self::Value(found) => Answer::Value(found.with(()).with(form(found.value))),
            Self::Absent(route) => Answer::Absent(route),
            Self::Owner(owner) => Answer::Owner(owner),
            Self::Failed(failed) => Answer::Failed(failed),
        }
    }
}

impl Answer<&[u8]> {
    /// The same answer with an owned value.
    #[must_use]
    pub fn into_owned(self) -> Answer<Vec<u8>> {
        self.map(<[u8]>::to_vec)
    }
}

impl Answer<Vec<u8>> {
    /// The same answer with a borrowed value.
    #[must_use]
    pub fn borrowed(&self) -> Answer<&[u8]> {
        self.as_deref()
    }
}

impl<V: std::ops::Deref<Target = [u8]>> Answer<V> {
    /// Like [`Answer::borrowed`], for any owner of bytes.
    #[must_use]
    pub fn as_deref(&self) -> Answer<&[u8]> {
        match self {
            Self::Stored(stored) => Answer::Stored(*stored),
            Self::Changed(changed) => Answer::Changed(changed.with(changed.value.as_deref())),
            Self::Value(found) => Answer::Value(found.with(&found.value[..])),
            Self::Absent(route) => Answer::Absent(*route),
            Self::Owner(owner) => Answer::Owner(owner.clone()),
            Self::Failed(failed) => Answer::Failed(failed.clone()),
        }
    }
}

/// A write was applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The version that the owner gave the write.
    pub version: Version,
    /// Number of distinct hosts that store the write as durably as configured.
    pub hosts: u8,
    /// How the owner was reached.
    pub route: Route,
}

/// A value that was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Value<V> {
    /// Its version.
    pub version: Version,
    /// Time of expiry in milliseconds since 1970; 0 means never.
    pub expiry_ms: u64,
    /// How the owner was reached.
    pub route: Route,
    /// The value.
    pub value: V,
}

impl<V> Value<V> {
    /// The same with the value in another form.
    #[inline]
    pub const fn with<W>(&self, value: W) -> Value<W> {
        Value {
            version: self.version,
            expiry_ms: self.expiry_ms,
            route: self.route,
            value,
        }
    }
}

/// How a gateway reached the owner. In an owner's answer to a gateway, all is zero unless the owner
/// has passed the request on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Route {
    /// Nodes contacted in all attempts other than the gateway, the owner included.
    pub rpcs: u8,
    /// Nodes found dead on the way and skipped.
    pub timeouts: u8,
    /// Whether the owner came from the arc cache.
    pub cached: bool,
}

impl Route {
    /// Adds the counts of an attempt.
    pub fn count(&mut self, rpcs: impl Into<usize>, timeouts: impl Into<usize>) {
        let add = |sum: u8, more: usize| u8::try_from(usize::from(sum) + more).unwrap_or(u8::MAX);
        self.rpcs = add(self.rpcs, rpcs.into());
        self.timeouts = add(self.timeouts, timeouts.into());
    }
}

/// A request could not be served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failed {
    /// The kind of failure.
    pub code: FailureCode,
    /// One sentence, at most 512 bytes.
    pub reason: String,
}

/// Kinds of failure. Each says whether a write may have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FailureCode {
    /// The request itself is wrong (caller's fault); nothing was applied.
    Invalid,
    /// The role of the certificate does not allow it; nothing was applied.
    Forbidden,
    /// The memory cap is reached; nothing was applied.
    MemoryFull,
    /// Too many requests are in progress; nothing was applied, try again.
    Overloaded,
    /// No route to the owner was found; nothing was applied, try again.
    NoRoute,
    /// This node is not (or no longer) a member; nothing was applied, try again.
    NotMember,
    /// No answer in time, or the link broke: a write may or may not have been applied. Read the
    /// key, or write it again.
    Unknown,
    /// The owner's disk is full; nothing was applied. Reads still work. Writes work again as soon
    /// as there is room, so try again after a pause.
    StorageFull,
    /// The owner's disk failed; nothing was applied. Reads still work. Writes are refused until the
    /// operator has repaired the disk and restarted the node.
    StorageFailed,
    /// Fewer hosts than `write_quorum_min` are in reach; nothing was applied, try again.
    TooFewHosts,
}

/// Asks a gateway for the owner of a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lookup {
    /// The position.
    pub target: Id,
    /// The kind of lookup.
    pub mode: LookupMode,
}

/// The kinds of lookup.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum LookupMode {
    /// Recursive, arc cache first. Reads and writes use this kind.
    #[default]
    Cached,
    /// Recursive, without the arc cache.
    Recursive,
    /// Recursive, without the arc cache, with the path recorded.
    Traced,
    /// Iterative: the origin asks every hop itself. For audits.
    Iterative,
}

impl LookupMode {
    /// The word for this mode in routes and tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cached => "cached",
            Self::Recursive => "recursive",
            Self::Traced => "traced",
            Self::Iterative => "iterative",
        }
    }

    /// Whether the answer has the path of the lookup.
    pub(crate) const fn is_traced(self) -> bool {
        matches!(self, Self::Traced | Self::Iterative)
    }
}

/// The result of a lookup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LookupAnswer {
    /// The owner.
    pub owner: Peer,
    /// Its predecessor; `None` in a ring of one.
    pub predecessor: Option<Peer>,
    /// How the owner was reached.
    pub route: Route,
    /// The members passed, the owner last; empty unless traced or iterative.
    pub path: Vec<Peer>,
    /// Time from start to end at the gateway, in microseconds.
    pub elapsed_us: u64,
}
