//! The layouts of the requests on keys, of lookups for clients, and of their answers.

use super::body::{Body, Layout, Varied, code, reason};
use super::code::Code as _;
use super::encode::{append, cut, peer, peers};
use super::{DecodeError, kind, labelled};
use crate::id::Id;
use crate::key::Key;
use crate::label::Kind;
use crate::limits::{LONG_PROGRAM_BYTES_MAX, LONG_VALUE_BYTES_MAX, PEERS_IN_MESSAGE_MAX};
use crate::message::{
    Action, Answer, Change, Changed, Edit, Expiry, Failed, Late, Lookup, LookupAnswer, Request,
    Route, Stored, Value,
};
use crate::version::{Version, WriteId};
use crate::wire;

impl Varied for Request<&[u8]> {
    #[inline]
    fn kind(&self) -> u8 {
        match self.name {
            Some(_) => kind::LABELLED_REQUEST,
            None => kind_of(&self.action),
        }
    }
}

impl<'a> Layout<'a> for Request<&'a [u8]> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        if self.name.is_some() {
            labelled::write(out, kind_of(&self.action), &[(Kind::String, self.name)]);
        }
        let key = *self.key.as_bytes();
        match self.action {
            Action::Get => append(out, &wire::Get { key }),
            Action::Change(change) => append_change(out, key, &change),
            Action::Delete { write } => append(
                out,
                &wire::Delete {
                    key,
                    write: write.0,
                },
            ),
            Action::Put {
                ttl_s,
                write,
                value,
            } => {
                let put = wire::Put {
                    key,
                    ttl_s,
                    write: write.0,
                    value: bounded(value, LONG_VALUE_BYTES_MAX),
                };
                append(out, &put);
            }
        }
    }

    #[inline]
    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError> {
        match body.kind {
            kind::GET => read_get(body),
            kind::PUT => read_put(body),
            kind::DELETE => read_delete(body),
            kind::CHANGE => read_change(body),
            _ => read_named(body).ok_or_else(|| body.malformed()),
        }
    }
}

impl Varied for Answer<&[u8]> {
    #[inline]
    fn kind(&self) -> u8 {
        match self {
            Self::Stored(_) => kind::STORED,
            Self::Changed(_) => kind::CHANGED,
            Self::Value(_) => kind::VALUE,
            Self::Absent(_) => kind::ABSENT,
            Self::Owner(_) => kind::LOOKUP_ANSWER,
            Self::Failed(_) => kind::FAILED,
        }
    }
}

impl<'a> Layout<'a> for Answer<&'a [u8]> {
    #[inline(always)]
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Value(value) => append_value(out, value),
            Self::Changed(changed) => append_changed(out, changed),
            Self::Stored(stored) => {
                let stored = wire::Stored {
                    stamp: stored.version.stamp,
                    source: stored.version.source,
                    hosts: stored.hosts,
                    route: route(stored.route),
                };
                append(out, &stored);
            }
            Self::Absent(absent) => append(out, &route(*absent)),
            Self::Owner(owner) => append_lookup_answer(out, owner),
            Self::Failed(failed) => {
                let reason = cut(&failed.reason);
                let code = failed.code.to_byte();
                append(out, &wire::Failed { code, reason });
            }
        }
    }

    #[inline(always)]
    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError> {
        match body.kind {
            kind::FAILED => read_failed(body),
            kind::LOOKUP_ANSWER => read_owner(body),
            _ => read_success(body),
        }
    }
}

impl Layout<'_> for Late {
    fn write(&self, out: &mut Vec<u8>) {
        append(out, &wire::Late { at_ms: self.at_ms });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let at_ms = body.fixed::<wire::ArchivedLate>()?.at_ms.to_native();
        Ok(Self { at_ms })
    }
}

impl Layout<'_> for Lookup {
    fn write(&self, out: &mut Vec<u8>) {
        let (target, mode) = (*self.target.as_bytes(), self.mode.to_byte());
        append(out, &wire::Lookup { target, mode });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let lookup = body.fixed::<wire::ArchivedLookup>()?;
        Ok(Self {
            target: Id::from_bytes(lookup.target),
            mode: code(lookup.mode)?,
        })
    }
}

#[inline]
const fn kind_of(action: &Action<&[u8]>) -> u8 {
    match action {
        Action::Put { .. } => kind::PUT,
        Action::Get => kind::GET,
        Action::Delete { .. } => kind::DELETE,
        Action::Change(_) => kind::CHANGE,
    }
}

fn append_change(out: &mut Vec<u8>, key: [u8; 32], change: &Change<&[u8]>) {
    let change = wire::Change {
        key,
        write: change.write.0,
        stamp: change.version.stamp,
        source: change.version.source,
        condition: change.condition.to_byte(),
        edit: change.edit.to_byte(),
        returned: change.returned.to_byte(),
        expiry: match change.expiry {
            Expiry::Keep => wire::Expiry::Keep,
            Expiry::Never => wire::Expiry::Never,
            Expiry::After(ms) => wire::Expiry::After(ms),
            Expiry::At(ms) => wire::Expiry::At(ms),
        },
        operand: bounded(change.operand, LONG_PROGRAM_BYTES_MAX),
    };
    append(out, &change);
}

fn append_changed(out: &mut Vec<u8>, changed: &Changed<&[u8]>) {
    let changed = wire::Changed {
        is_applied: u8::from(changed.is_applied),
        stamp: changed.version.stamp,
        source: changed.version.source,
        expiry_ms: changed.expiry_ms,
        value_bytes: changed.value_bytes,
        hosts: changed.hosts,
        route: route(changed.route),
        has_value: u8::from(changed.value.is_some()),
        value: bounded(changed.value.unwrap_or_default(), LONG_PROGRAM_BYTES_MAX),
    };
    append(out, &changed);
}

fn append_value(out: &mut Vec<u8>, value: &Value<&[u8]>) {
    let value = wire::Value {
        stamp: value.version.stamp,
        source: value.version.source,
        expiry_ms: value.expiry_ms,
        route: route(value.route),
        value: bounded(value.value, LONG_VALUE_BYTES_MAX),
    };
    append(out, &value);
}

fn append_lookup_answer(out: &mut Vec<u8>, answer: &LookupAnswer) {
    let answer = wire::LookupAnswer {
        route: route(answer.route),
        elapsed_us: answer.elapsed_us,
        owner: peer(&answer.owner),
        predecessor: answer.predecessor.as_ref().map(peer),
        path: peers(&answer.path, PEERS_IN_MESSAGE_MAX),
    };
    append(out, &answer);
}

fn bounded(value: &[u8], max: usize) -> &[u8] {
    assert!(value.len() <= max, "a value above its limit");
    value
}

fn route(route: Route) -> wire::Route {
    wire::Route {
        rpcs: route.rpcs,
        timeouts: route.timeouts,
        cached: u8::from(route.cached),
    }
}

#[inline]
fn read_get<'a>(body: &Body<'_, 'a>) -> Result<Request<&'a [u8]>, DecodeError> {
    let get = body.fixed::<wire::ArchivedGet>()?;
    Ok(request(get.key, Action::Get))
}

#[inline]
fn read_delete<'a>(body: &Body<'_, 'a>) -> Result<Request<&'a [u8]>, DecodeError> {
    let delete = body.fixed::<wire::ArchivedDelete>()?;
    let write = WriteId(delete.write.to_native());
    Ok(request(delete.key, Action::Delete { write }))
}

#[inline]
fn read_put<'a>(body: &Body<'_, 'a>) -> Result<Request<&'a [u8]>, DecodeError> {
    let put = body.root::<wire::ArchivedPut<'_>>()?;
    let action = Action::Put {
        ttl_s: put.ttl_s.to_native(),
        write: WriteId(put.write.to_native()),
        value: checked(&put.value, LONG_VALUE_BYTES_MAX)?,
    };
    Ok(request(put.key, action))
}

fn read_change<'a>(body: &Body<'_, 'a>) -> Result<Request<&'a [u8]>, DecodeError> {
    let change = body.root::<wire::ArchivedChange<'_>>()?;
    let action = Action::Change(Change {
        write: WriteId(change.write.to_native()),
        condition: code(change.condition)?,
        version: version(change.stamp.to_native(), change.source.to_native()),
        edit: code(change.edit)?,
        expiry: match &change.expiry {
            wire::ArchivedExpiry::Keep => Expiry::Keep,
            wire::ArchivedExpiry::Never => Expiry::Never,
            wire::ArchivedExpiry::After(ms) => Expiry::After(ms.to_native()),
            wire::ArchivedExpiry::At(ms) => Expiry::At(ms.to_native()),
        },
        returned: code(change.returned)?,
        operand: if code::<Edit>(change.edit)?.is_call() {
            checked(&change.operand, LONG_PROGRAM_BYTES_MAX)?
        } else {
            checked(&change.operand, LONG_VALUE_BYTES_MAX)?
        },
    });
    Ok(request(change.key, action))
}

#[inline(never)]
fn read_named<'a>(body: &Body<'_, 'a>) -> Option<Request<&'a [u8]>> {
    let (labels, inner) = labelled::read(body).filter(|(_, it)| kind::is_on_key(it.kind))?;
    let [(Kind::String, Some(name))] = labels[..] else {
        return None;
    };
    let mut request = Request::read(&inner).ok()?;
    request.name = Some(labelled::checked(name, &request.key)?);
    Some(request)
}

#[inline]
pub(super) fn read_success<'a>(body: &Body<'_, 'a>) -> Result<Answer<&'a [u8]>, DecodeError> {
    match body.kind {
        kind::VALUE => read_value(body),
        kind::STORED => read_stored(body),
        kind::ABSENT => body
            .fixed()
            .map(|absent| Answer::Absent(read_route(absent))),
        kind::CHANGED => read_changed(body),
        kind => Err(DecodeError::UnknownKind { kind }),
    }
}

fn read_changed<'a>(body: &Body<'_, 'a>) -> Result<Answer<&'a [u8]>, DecodeError> {
    let changed = body.root::<wire::ArchivedChanged<'_>>()?;
    let value = checked(&changed.value, LONG_PROGRAM_BYTES_MAX)?;
    Ok(Answer::Changed(Changed {
        is_applied: changed.is_applied != 0,
        version: version(changed.stamp.to_native(), changed.source.to_native()),
        expiry_ms: changed.expiry_ms.to_native(),
        value_bytes: changed.value_bytes.to_native(),
        hosts: changed.hosts,
        route: read_route(&changed.route),
        value: (changed.has_value != 0).then_some(value),
    }))
}

#[inline]
fn read_value<'a>(body: &Body<'_, 'a>) -> Result<Answer<&'a [u8]>, DecodeError> {
    let value = body.root::<wire::ArchivedValue<'_>>()?;
    Ok(Answer::Value(Value {
        version: version(value.stamp.to_native(), value.source.to_native()),
        expiry_ms: value.expiry_ms.to_native(),
        route: read_route(&value.route),
        value: checked(&value.value, LONG_VALUE_BYTES_MAX)?,
    }))
}

#[inline]
fn read_stored<'a>(body: &Body<'_, 'a>) -> Result<Answer<&'a [u8]>, DecodeError> {
    let stored = body.fixed::<wire::ArchivedStored>()?;
    Ok(Answer::Stored(Stored {
        version: version(stored.stamp.to_native(), stored.source.to_native()),
        hosts: stored.hosts,
        route: read_route(&stored.route),
    }))
}

fn read_failed<'a>(body: &Body<'_, 'a>) -> Result<Answer<&'a [u8]>, DecodeError> {
    let failed = body.root::<wire::ArchivedFailed<'_>>()?;
    Ok(Answer::Failed(Failed {
        code: code(failed.code)?,
        reason: reason(&failed.reason)?,
    }))
}

fn read_owner<'a>(body: &Body<'_, 'a>) -> Result<Answer<&'a [u8]>, DecodeError> {
    let found = body.root::<wire::ArchivedLookupAnswer<'_>>()?;
    Ok(Answer::Owner(Box::new(LookupAnswer {
        owner: body.peer(&found.owner)?,
        predecessor: body.maybe(&found.predecessor)?,
        route: read_route(&found.route),
        path: body.peers(&found.path, PEERS_IN_MESSAGE_MAX)?,
        elapsed_us: found.elapsed_us.to_native(),
    })))
}

#[inline]
fn request(key: [u8; 32], action: Action<&[u8]>) -> Request<&[u8]> {
    Request::new(Key::from_bytes(key), action)
}

#[inline]
fn checked(value: &[u8], max: usize) -> Result<&[u8], DecodeError> {
    match value.len() {
        got if got > max => Err(DecodeError::ValueLength { got }),
        _ => Ok(value),
    }
}

#[inline]
fn read_route(wire: &wire::ArchivedRoute) -> Route {
    Route {
        rpcs: wire.rpcs,
        timeouts: wire.timeouts,
        cached: wire.cached != 0,
    }
}

const fn version(stamp: u64, source: u64) -> Version {
    Version { stamp, source }
}
