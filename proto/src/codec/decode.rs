//! Decodes the body of a frame into a valid message.
//!
//! Bytes of a peer never cause a panic. An invalid body results in a [`DecodeError`], which is the
//! peer's fault.

mod ring;

use crate::label::Kind;
use crate::limits::LONG_PROGRAM_BYTES_MAX;
use crate::message::Edit;
use crate::message::stream::Evict;
use rkyv::Portable;
use rkyv::api::low::{LowValidator, access};
use rkyv::bytecheck::CheckBytes;
use rkyv::option::ArchivedOption;
use rkyv::rancor::Failure;
use rkyv::vec::ArchivedVec;

use super::code::Code;
use super::decoder::Decoder;
use super::error::DecodeError;
use super::{copies, group, kind, labelled, scan, stream};
use crate::copy_rules::{CopyRules, ZONE_BYTES_MAX, Zone};
use crate::id::Id;
use crate::key::Key;
use crate::limits::{
    LONG_VALUE_BYTES_MAX, PATTERN_BYTES_MAX, PEERS_IN_MESSAGE_MAX, REASON_BYTES_MAX,
    RING_NAME_BYTES_MAX,
};
use crate::message::health::{ClockReading, Doubt};
use crate::message::level::LevelReport;
use crate::message::scan::{Rank, Scan};
use crate::message::stream::Ack;
use crate::message::{
    Action, Answer, Change, Changed, Expiry, Failed, Hello, Lookup, LookupAnswer, Message, Refuse,
    Request, Route, Stored, Summary, Value,
};
use crate::peer::{NodeName, Peer, RingParams};
use crate::version::{Version, WriteId};
use crate::wire;

/// Reads the body of a frame of `kind`. Ids of peers are computed under `params` and compared with
/// those in the message.
#[inline]
pub fn decode<'a>(
    params: &RingParams,
    kind: u8,
    body: &'a [u8],
) -> Result<Message<'a>, DecodeError> {
    decode_with(params, None, kind, body)
}

pub(super) fn decode_with<'a>(
    params: &RingParams,
    known: Option<&Decoder>,
    kind: u8,
    body: &'a [u8],
) -> Decoded<'a> {
    let body = Body {
        params,
        known,
        kind,
        body,
    };
    match kind {
        kind::GET => body.get(),
        kind::PUT => body.put(),
        kind::VALUE | kind::STORED | kind::ABSENT | kind::CHANGED => {
            decode_success(params, kind, body.body).map(Message::Answer)
        }
        kind::PUSH => Ok(Message::Push(&body.root::<wire::ArchivedPush<'_>>()?.bytes)),
        kind::EVICT => body.fixed().map(|it: &wire::ArchivedEvict| {
            Message::Evict(Evict {
                bytes: it.bytes.to_native(),
                cores: it.cores.max(1),
                is_urgent: it.is_urgent,
            })
        }),
        kind::DELETE => body.delete(),
        kind::CHANGE => body.change(),
        kind::NOT_OWNER => body.empty(Message::NotOwner),
        kind::LATE => {
            let at_ms = body.fixed::<wire::ArchivedLate>()?.at_ms.to_native();
            Ok(Message::Late { at_ms })
        }
        kind::PING => body.empty(Message::Ping),
        kind::PONG => body.empty(Message::Pong),
        kind::DONE => body.empty(Message::Done),
        kind::HOP_ACK => body.empty(Message::HopAck),
        kind::FAILED => body.failed(),
        kind::HELLO => body.hello(),
        kind::REFUSE => body.refuse(),
        kind::LOOKUP => body.lookup(),
        kind::LOOKUP_ANSWER => body.lookup_answer(),
        kind::FIND_SUCCESSOR => body.find_successor(),
        kind::FOUND => body.found(),
        kind::LOOKUP_FAILED => body.lookup_failed(),
        kind::FIND_NODE => body.find_node(),
        kind::NODES => body.nodes(),
        kind::NEXT_HOP => body.next_hop(),
        kind::NEXT_HOP_ANSWER => body.next_hop_answer(),
        kind::GET_NEIGHBOURS => body.neighbours_wanted(),
        kind::NEIGHBOURS => body.neighbours(),
        kind::NOTIFY => body.notify(),
        kind::JOIN => body.join(),
        kind::JOIN_ANSWER => body.join_answer(),
        kind::LEAVE => body.leave(),
        kind::COPIES_ASK => body.copies_ask(),
        kind::ASK_IN_TERM => group::read_in_term(params, body.body).ok_or_else(|| body.malformed()),
        kind::GROUP_ASK => group::read_ask(body.root()?, known).ok_or_else(|| body.malformed()),
        kind::GROUP_REPLY => group::read_reply(body.root()?, known).ok_or_else(|| body.malformed()),
        kind::COPIES_REPLY => body.copies_reply(),
        kind::LEAVING => body.empty(Message::Leaving),
        kind::GET_SUMMARY => body.empty(Message::GetSummary),
        kind::SUMMARY => body.summary(),
        kind::LEVEL => body.level(),
        kind::GET_CLOCK => body.empty(Message::GetClock),
        kind::CLOCK => body.clock(),
        kind::GET_DOUBT => body.empty(Message::GetDoubt),
        kind::ACCEPT_LOSS => body.empty(Message::AcceptLoss),
        kind::DOUBT => body.doubt(),
        kind::APPEND | kind::RANKED_APPEND => {
            stream::read_append(body.body, kind == kind::RANKED_APPEND)
                .map(|(append, _)| Message::Append(append))
                .ok_or_else(|| body.malformed())
        }
        kind::ACK => {
            let ack = body.fixed::<wire::ArchivedAck>()?;
            let (span, is_stored) = (stream::read_span(&ack.span), ack.is_stored);
            Ok(Message::Ack(Ack { span, is_stored }))
        }
        kind::SCAN => body.scan(),
        kind::PAGE => scan::read_page(body.root()?)
            .map(Message::Page)
            .ok_or_else(|| body.malformed()),
        _ if kind::is_labelled(kind) => labelled::decode(params, kind, body.body),
        _ => Err(DecodeError::UnknownKind { kind }),
    }
}

/// Like [`decode`], for the kinds that tell the success of a request on a key.
#[inline]
pub fn decode_success<'a>(params: &RingParams, kind: u8, body: &'a [u8]) -> Success<'a> {
    let body = Body {
        params,
        known: None,
        kind,
        body,
    };
    match kind {
        kind::VALUE => body.value(),
        kind::STORED => body.stored(),
        kind::ABSENT => body.fixed().map(|absent| Answer::Absent(route(absent))),
        kind::CHANGED => body.changed(),
        _ => Err(DecodeError::UnknownKind { kind }),
    }
}

/// The body of a frame, and the facts that are needed to check it.
#[derive(Clone, Copy)]
struct Body<'p, 'a> {
    params: &'p RingParams,
    known: Option<&'p Decoder>,
    kind: u8,
    body: &'a [u8],
}

type Success<'a> = Result<Answer<&'a [u8]>, DecodeError>;
type Decoded<'a> = Result<Message<'a>, DecodeError>;

impl<'a> Body<'_, 'a> {
    /// The root of a body that has boxes or lists.
    #[inline]
    fn root<T>(&self) -> Result<&'a T, DecodeError>
    where
        T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>>,
    {
        access::<T, Failure>(self.body).map_err(|_| self.malformed())
    }

    /// The root of a body of fixed length.
    #[inline]
    fn fixed<T>(&self) -> Result<&'a T, DecodeError>
    where
        T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>>,
    {
        if self.body.len() != size_of::<T>() {
            return Err(self.malformed());
        }
        self.root()
    }

    fn malformed(&self) -> DecodeError {
        DecodeError::malformed(self.kind, self.body)
    }

    fn empty(&self, message: Message<'a>) -> Decoded<'a> {
        match self.body {
            [] => Ok(message),
            _ => Err(self.malformed()),
        }
    }

    #[inline]
    fn get(&self) -> Decoded<'a> {
        let get = self.fixed::<wire::ArchivedGet>()?;
        Ok(request(get.key, Action::Get))
    }

    #[inline]
    fn delete(&self) -> Decoded<'a> {
        let delete = self.fixed::<wire::ArchivedDelete>()?;
        let write = WriteId(delete.write.to_native());
        Ok(request(delete.key, Action::Delete { write }))
    }

    #[inline]
    fn put(&self) -> Decoded<'a> {
        let put = self.root::<wire::ArchivedPut<'_>>()?;
        let action = Action::Put {
            ttl_s: put.ttl_s.to_native(),
            write: WriteId(put.write.to_native()),
            value: bounded(&put.value, LONG_VALUE_BYTES_MAX)?,
        };
        Ok(request(put.key, action))
    }

    fn change(&self) -> Decoded<'a> {
        let change = self.root::<wire::ArchivedChange<'_>>()?;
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
                bounded(&change.operand, LONG_PROGRAM_BYTES_MAX)?
            } else {
                bounded(&change.operand, LONG_VALUE_BYTES_MAX)?
            },
        });
        Ok(request(change.key, action))
    }

    fn changed(&self) -> Success<'a> {
        let changed = self.root::<wire::ArchivedChanged<'_>>()?;
        let value = bounded(&changed.value, LONG_PROGRAM_BYTES_MAX)?;
        Ok(Answer::Changed(Changed {
            is_applied: changed.is_applied != 0,
            version: version(changed.stamp.to_native(), changed.source.to_native()),
            expiry_ms: changed.expiry_ms.to_native(),
            value_bytes: changed.value_bytes.to_native(),
            hosts: changed.hosts,
            route: route(&changed.route),
            value: (changed.has_value != 0).then_some(value),
        }))
    }

    #[inline]
    fn value(&self) -> Success<'a> {
        let value = self.root::<wire::ArchivedValue<'_>>()?;
        Ok(Answer::Value(Value {
            version: version(value.stamp.to_native(), value.source.to_native()),
            expiry_ms: value.expiry_ms.to_native(),
            route: route(&value.route),
            value: bounded(&value.value, LONG_VALUE_BYTES_MAX)?,
        }))
    }

    #[inline]
    fn stored(&self) -> Success<'a> {
        let stored = self.fixed::<wire::ArchivedStored>()?;
        Ok(Answer::Stored(Stored {
            version: version(stored.stamp.to_native(), stored.source.to_native()),
            hosts: stored.hosts,
            route: route(&stored.route),
        }))
    }

    fn copies_ask(&self) -> Decoded<'a> {
        let ask = self.root::<wire::ArchivedCopiesAsk<'_>>()?;
        copies::read_ask(ask, self.malformed()).map(Message::CopiesAsk)
    }

    fn copies_reply(&self) -> Decoded<'a> {
        let reply = self.root::<wire::ArchivedCopiesReply<'_>>()?;
        copies::read_reply(reply, self.malformed()).map(Message::CopiesReply)
    }

    fn failed(&self) -> Decoded<'a> {
        let failed = self.root::<wire::ArchivedFailed<'_>>()?;
        Ok(Message::Answer(Answer::Failed(Failed {
            code: code(failed.code)?,
            reason: reason(&failed.reason)?,
        })))
    }

    fn refuse(&self) -> Decoded<'a> {
        let refuse = self.root::<wire::ArchivedRefuse<'_>>()?;
        let reason = reason(&refuse.reason)?;
        Ok(Message::Refuse(Refuse { reason }))
    }

    fn hello(&self) -> Decoded<'a> {
        let hello = self.root::<wire::ArchivedHello<'_>>()?;
        let ring = text("ring name", &hello.ring, RING_NAME_BYTES_MAX)?;
        if !RingParams::is_ring_name(ring) {
            let name = ring.to_owned();
            return Err(DecodeError::RingName { name });
        }
        Ok(Message::Hello(Hello {
            role: code(hello.role)?,
            name: NodeName::parse(&hello.name)?,
            params: RingParams {
                ring: ring.into(),
                successors: hello.successors,
                virtual_nodes_max: hello.virtual_nodes_max.to_native(),
                value_max: hello.value_max.to_native(),
            },
            copies: CopyRules {
                replication: hello.replication,
                write_quorum: hello.write_quorum,
                reach_timeout_ms: hello.reach_timeout_ms.to_native(),
                tombstone_age_s: hello.tombstone_age_s.to_native(),
                zone: zone(&hello.zone)?,
            },
            features: hello.features.to_native(),
        }))
    }

    fn summary(&self) -> Decoded<'a> {
        let summary = self.root::<wire::ArchivedSummary<'_>>()?;
        Ok(Message::Summary(Box::new(Summary {
            cores: summary.cores,
            zone: zone(&summary.zone)?,
            refuses_writes: summary.refuses_writes != 0,
            slots_served: summary.slots_served.to_native(),
            slots_unserved: summary.slots_unserved.to_native(),
            slots_lacking: summary.slots_lacking.to_native(),
            records: summary.records.to_native(),
            store_bytes: summary.store_bytes.to_native(),
            records_sent: summary.records_sent.to_native(),
            bytes_sent: summary.bytes_sent.to_native(),
            clock_skew_ms: summary.clock_skew_ms.to_native(),
            requests: summary.requests.map(rkyv::Archived::<u64>::to_native),
        })))
    }

    fn level(&self) -> Decoded<'a> {
        let report = self.root::<wire::ArchivedLevel<'_>>()?;
        Ok(Message::Level(LevelReport {
            level: code(report.level)?,
            lost: read_names(&report.lost)?,
        }))
    }

    fn clock(&self) -> Decoded<'a> {
        let clock = self.fixed::<wire::ArchivedClock>()?;
        Ok(Message::Clock(ClockReading {
            host_ms: clock.host_ms.to_native(),
            ring_ms: clock.ring_ms.to_native(),
            state: code(clock.state)?,
        }))
    }

    fn doubt(&self) -> Decoded<'a> {
        let doubt = self.root::<wire::ArchivedDoubt<'_>>()?;
        Ok(Message::Doubt(Doubt {
            cores: doubt.cores,
            clock: code(doubt.clock)?,
            slots: doubt.slots.to_native(),
            without_room: doubt.without_room.to_native(),
            awaited: read_names(&doubt.awaited)?,
        }))
    }

    fn scan(&self) -> Decoded<'a> {
        let scan = self.root::<wire::ArchivedScan<'_>>()?;
        let (from, until) = (Rank(scan.from.to_native()), Rank(scan.until.to_native()));
        if from >= until || until > Rank::END || scan.pattern.len() > PATTERN_BYTES_MAX {
            return Err(self.malformed());
        }
        Ok(Message::Scan(Scan {
            from,
            until,
            count: scan.count.to_native(),
            pattern: scan.pattern.to_vec(),
            database: scan.database,
            kind: scan
                .kind
                .as_ref()
                .map(|it| Kind::from_byte(*it).ok_or_else(|| self.malformed()))
                .transpose()?,
        }))
    }

    fn lookup(&self) -> Decoded<'a> {
        let lookup = self.fixed::<wire::ArchivedLookup>()?;
        Ok(Message::Lookup(Lookup {
            target: Id::from_bytes(lookup.target),
            mode: code(lookup.mode)?,
        }))
    }

    fn lookup_answer(&self) -> Decoded<'a> {
        let found = self.root::<wire::ArchivedLookupAnswer<'_>>()?;
        Ok(Message::Answer(Answer::Owner(Box::new(LookupAnswer {
            owner: self.peer(&found.owner)?,
            predecessor: self.maybe(&found.predecessor)?,
            route: route(&found.route),
            path: self.peers(&found.path, PEERS_IN_MESSAGE_MAX)?,
            elapsed_us: found.elapsed_us.to_native(),
        }))))
    }

    /// Checks that the id of a peer is the one that follows from its address.
    fn peer(&self, wire: &wire::ArchivedPeer<'_>) -> Result<Peer, DecodeError> {
        match self.known {
            Some(known) => known.peer(wire, || self.verify(wire)),
            None => self.verify(wire),
        }
    }

    fn verify(&self, wire: &wire::ArchivedPeer<'_>) -> Result<Peer, DecodeError> {
        let name = NodeName::parse(&wire.name)?;
        let vnode = wire.vnode.to_native();
        let Some(peer) = Peer::derive(self.params, &name, vnode) else {
            let cap = self.params.virtual_nodes_max;
            return Err(DecodeError::VirtualNode { name, vnode, cap });
        };
        let (claimed, derived) = (Id::from_bytes(wire.id), peer.id());
        if claimed != derived {
            return Err(DecodeError::IdMapping {
                name,
                vnode,
                claimed,
                derived,
            });
        }
        Ok(peer)
    }

    fn maybe(
        &self,
        wire: &ArchivedOption<wire::ArchivedPeer<'_>>,
    ) -> Result<Option<Peer>, DecodeError> {
        wire.as_ref().map(|peer| self.peer(peer)).transpose()
    }

    fn peers(
        &self,
        wire: &ArchivedVec<wire::ArchivedPeer<'_>>,
        max: usize,
    ) -> Result<Vec<Peer>, DecodeError> {
        if wire.len() > max {
            let got = wire.len();
            return Err(DecodeError::TooManyPeers { got, max });
        }
        let mut peers = self.known.map(Decoder::take_list).unwrap_or_default();
        peers.reserve(wire.len());
        for peer in wire.iter() {
            peers.push(self.peer(peer)?);
        }
        Ok(peers)
    }

    fn path(
        &self,
        wire: &ArchivedOption<ArchivedVec<wire::ArchivedPeer<'_>>>,
    ) -> Result<Option<Vec<Peer>>, DecodeError> {
        let peers = |path| self.peers(path, PEERS_IN_MESSAGE_MAX);
        wire.as_ref().map(peers).transpose()
    }
}

#[inline]
fn request(key: [u8; 32], action: Action<&[u8]>) -> Message<'_> {
    Message::Request(Request::new(Key::from_bytes(key), action))
}

#[inline]
fn bounded(value: &[u8], max: usize) -> Result<&[u8], DecodeError> {
    match value.len() {
        got if got > max => Err(DecodeError::ValueLength { got }),
        _ => Ok(value),
    }
}

#[inline]
fn route(wire: &wire::ArchivedRoute) -> Route {
    Route {
        rpcs: wire.rpcs,
        timeouts: wire.timeouts,
        cached: wire.cached != 0,
    }
}

const fn version(stamp: u64, source: u64) -> Version {
    Version { stamp, source }
}

fn code<C: Code>(byte: u8) -> Result<C, DecodeError> {
    C::from_byte(byte).ok_or(DecodeError::Code {
        what: C::WHAT,
        got: byte,
    })
}

/// Reads names that are separated by spaces, up to their limit.
pub(super) fn read_names<C: FromIterator<NodeName>>(wire: &str) -> Result<C, DecodeError> {
    let names = wire.split_terminator(' ').take(PEERS_IN_MESSAGE_MAX);
    Ok(names.map(NodeName::parse).collect::<Result<_, _>>()?)
}

fn zone(wire: &str) -> Result<Zone, DecodeError> {
    let name = text("zone", wire, ZONE_BYTES_MAX)?;
    let wrong = || DecodeError::ZoneName {
        name: name.to_owned(),
    };
    Zone::parse(name).ok_or_else(wrong)
}

fn text<'t>(what: &'static str, text: &'t str, max: usize) -> Result<&'t str, DecodeError> {
    match text.len() {
        got if got > max => Err(DecodeError::TextLength { what, got, max }),
        _ => Ok(text),
    }
}

fn reason(wire: &str) -> Result<String, DecodeError> {
    text("reason", wire, REASON_BYTES_MAX).map(str::to_owned)
}
