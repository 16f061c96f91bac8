//! The client side of Chordite's own protocol: requests with ids over mutual TLS. The answers tell
//! the path to the owner.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::codec;
use proto::features;
use proto::frame::Frame;
use proto::link::{Link, LinkConfig};
use proto::message::{
    self, Action, Change, Condition, Edit, Expiry, Failed, FailureCode, Lookup, LookupMode,
    Message, RequestId,
};
use proto::peer::{Peer, RingParams};
use proto::slot::Slot;
use proto::tls::LinkPems;
use reporting::RingMode;

use crate::plan::{Plan, Target};
use crate::protocol::dialect::{
    Answer, Body, Dialect, Fault, OnAnswer, Promises, Setup, SetupError,
};
use crate::protocol::error_kind::ErrorKind;
use crate::protocol::homes::{Call, HostOfSlots};
use crate::workload::dataset::Dataset;
use crate::workload::{Kind, Request};

type MemberOfSlots = (Peer, Vec<Slot>);

struct Native {
    setup: NativeSetup,
    link: Link,
    /// The ring's parameters from the node's hello; known once the link is ready.
    params: Option<RingParams>,
    value: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct NativeSetup {
    data: Arc<Dataset>,
    link: Arc<LinkConfig>,
    ttl_s: u32,
}

impl NativeSetup {
    pub(crate) fn new(
        identity: &Path,
        plan: &Plan,
        data: &Arc<Dataset>,
    ) -> Result<Self, SetupError> {
        Ok(Self {
            data: data.clone(),
            link: link_config(identity)?,
            ttl_s: plan.data.ttl_s.into(),
        })
    }

    /// Looks up the owner of the first slot, then that of the first slot after its own ones, and so
    /// on. Also returns the parameters of the ring.
    pub(crate) fn walk(
        &self,
        target: &Target,
        mut call: Call,
    ) -> Result<(RingParams, Vec<MemberOfSlots>), Fault> {
        let mut node = Native::greet(self, target, &mut call)?;
        let mut members = Vec::new();
        let mut slots = Slot::all().peekable();
        while let Some(first) = slots.peek().map(|slot| slot.position()) {
            let lookup = Message::Lookup(Lookup {
                target: first,
                mode: LookupMode::Cached,
            });
            codec::encode(node.link.outbox(), RequestId(0), &lookup);
            let mut owner = None;
            while owner.is_none() {
                node.exchange(&mut call, &mut |answer| match answer.body {
                    Body::Owner(_, found) => {
                        owner = Some(found.clone());
                        Ok(())
                    }
                    Body::Failed(_, why) => Err(Fault::Link(why.to_owned())),
                    _ => Err(Fault::violation("an answer that does not fit a lookup")),
                })?;
            }
            let owner = owner.expect("the loop has ended");
            // The positions after the last member belong to the first one.
            let is_own = |slot: &Slot| owner.id() < first || slot.position() <= owner.id();
            let own = Vec::from_iter(std::iter::from_fn(|| slots.next_if(is_own)));
            members.push((owner, own));
        }
        Ok((node.params.expect("the link is ready"), members))
    }
}

impl Setup for NativeSetup {
    fn open(&self, target: &Target) -> Result<Box<dyn Dialect>, Fault> {
        Ok(Box::new(Native::open(self, target)?))
    }

    fn open_at(&self, target: &Target, shard: u8) -> Result<Box<dyn Dialect>, Fault> {
        let mut node = Native::open(self, target)?;
        node.link = node.link.with_shard(shard);
        Ok(Box::new(node))
    }

    fn shards(&self, target: &Target) -> Result<Option<u8>, Fault> {
        Ok(Native::features(self, target, Call::dial(target)?)?.and_then(features::offered_shards))
    }

    fn hosts(&self, target: &Target, call: Call) -> Result<Vec<HostOfSlots>, Fault> {
        let mut hosts = BTreeMap::<String, Vec<Slot>>::new();
        for (owner, slots) in self.walk(target, call)?.1 {
            let of_host = hosts.entry(owner.name().to_string()).or_default();
            of_host.extend(slots);
        }
        Ok(hosts.into_iter().collect())
    }

    fn tells_mode(&self) -> bool {
        true
    }

    fn mode(&self, target: &Target, call: Call) -> Result<Promises, Fault> {
        let features = Native::features(self, target, call)?;
        Ok(Promises {
            denies_eviction: false,
            mode: features.map(RingMode::from_features),
            kept_for: features
                .is_some_and(features::evicts_all_keys)
                .then_some(Duration::ZERO),
        })
    }
}

impl Dialect for Native {
    fn is_ready(&self) -> bool {
        self.params.is_some()
    }

    fn ask(&mut self, id: u64, request: &Request, _out: &mut Vec<u8>) -> bool {
        let key = self.setup.data.key(request.key);
        let message = match request.kind {
            Kind::Put => {
                self.value.clear();
                let (index, sequence) = (request.key, request.sequence);
                self.setup
                    .data
                    .value(&mut self.value, index, sequence, request.bytes);
                Message::Request(message::Request::put(key, self.setup.ttl_s, &self.value))
            }
            Kind::Lookup(mode) => Message::Lookup(Lookup {
                target: key.position(),
                mode,
            }),
            Kind::Incr => unreachable!("a checked plan has INCR only over RESP"),
            Kind::Get | Kind::Echo => Message::Request(message::Request::get(key)),
        };
        codec::encode(self.link.outbox(), RequestId(id), &message);
        true
    }

    fn expire(&mut self, id: u64, key: u64, ttl_s: u16, _out: &mut Vec<u8>) {
        let expiry = Expiry::After(u64::from(ttl_s) * 1_000);
        let change = Change {
            edit: Edit::Keep,
            ..Change::put(Condition::Always, expiry, &[][..])
        };
        let request = message::Request::new(self.setup.data.key(key), Action::Change(change));
        codec::encode(
            self.link.outbox(),
            RequestId(id),
            &Message::Request(request),
        );
    }

    fn flush(&mut self, out: &mut Vec<u8>) -> bool {
        self.link.transmit(out);
        false
    }

    fn receive(&mut self, bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault> {
        if bytes.is_empty() {
            return Ok(0);
        }
        let taken = self.link.receive(bytes);
        if self.params.is_none() {
            self.params = self.link.peer_hello().map(|hello| hello.params.clone());
        }
        if let Some(params) = &self.params {
            while let Some(frame) = self.link.poll_frame() {
                answer(params, &frame, each)?;
            }
        }
        taken.map_err(|error| Fault::Link(error.to_string()))?;
        Ok(bytes.len())
    }

    fn close(&mut self) {
        self.link.close();
    }
}

impl Native {
    fn open(setup: &NativeSetup, target: &Target) -> Result<Self, Fault> {
        let link = Link::dial(&setup.link, target.node.as_ref());
        let link = link.map_err(|error| Fault::Link(error.to_string()))?;
        Ok(Self {
            setup: setup.clone(),
            link,
            params: None,
            value: Vec::new(),
        })
    }

    /// Sets up a link over `call`.
    fn greet(setup: &NativeSetup, target: &Target, call: &mut Call) -> Result<Self, Fault> {
        let mut node = Self::open(setup, target)?;
        while !node.is_ready() {
            node.exchange(call, &mut |_| Ok(()))?;
        }
        Ok(node)
    }

    /// The features in the Hello of a target.
    fn features(
        setup: &NativeSetup,
        target: &Target,
        mut call: Call,
    ) -> Result<Option<u64>, Fault> {
        let mut node = Self::greet(setup, target, &mut call)?;
        let features = node.link.peer_hello().map(|it| it.features);
        call.end(&mut node);
        Ok(features)
    }

    /// Sends what is queued, waits for an answer, and passes on what has arrived.
    fn exchange(&mut self, call: &mut Call, each: OnAnswer<'_>) -> Result<(), Fault> {
        call.converse(self, Vec::new(), &mut Vec::new(), each)
    }
}

fn answer(params: &RingParams, frame: &Frame<'_>, each: OnAnswer<'_>) -> Result<(), Fault> {
    let id = Some(frame.header.request.0);
    let message = codec::decode(params, &frame.header, frame.body)
        .map_err(|error| Fault::Violation(error.to_string()))?;
    let Message::Answer(answer) = &message else {
        let what = "a message that answers no request of a client";
        return Err(Fault::violation(what));
    };
    let body = match answer {
        message::Answer::Value(value) => Body::Value {
            key: None,
            value: value.value,
            route: Some(value.route),
        },
        message::Answer::Absent(route) => Body::Absent {
            key: None,
            route: Some(*route),
        },
        message::Answer::Stored(stored) => Body::Stored(Some(stored.route)),
        message::Answer::Changed(changed) => Body::Stored(Some(changed.route)),
        message::Answer::Owner(found) => Body::Owner(found.route, &found.owner),
        message::Answer::Failed(Failed { code, reason }) => Body::Failed(kind(*code), reason),
    };
    let stamp = match answer {
        message::Answer::Value(value) => Some(value.version.stamp),
        message::Answer::Stored(stored) => Some(stored.version.stamp),
        _ => None,
    };
    each(Answer { id, stamp, body })
}

const fn kind(code: FailureCode) -> ErrorKind {
    match code {
        FailureCode::Invalid => ErrorKind::Invalid,
        FailureCode::Forbidden => ErrorKind::Forbidden,
        FailureCode::MemoryFull => ErrorKind::MemoryFull,
        FailureCode::Overloaded => ErrorKind::Overloaded,
        FailureCode::NoRoute => ErrorKind::NoRoute,
        FailureCode::NotMember => ErrorKind::NotMember,
        FailureCode::Unknown => ErrorKind::Unknown,
        FailureCode::StorageFull => ErrorKind::StorageFull,
        FailureCode::StorageFailed => ErrorKind::StorageFailed,
        FailureCode::TooFewHosts => ErrorKind::TooFewHosts,
    }
}

pub(super) fn link_config(identity: &Path) -> Result<Arc<LinkConfig>, SetupError> {
    let read = |name: &str| {
        let path = identity.join(name);
        let pem = input::text(&path).map(String::into_bytes);
        pem.map_err(|error| SetupError(format!("{}: {error}", path.display())))
    };
    let pems = LinkPems {
        key: read("key.pem")?,
        cert_chain: read("cert.pem")?,
        ca_certs: vec![read("ca.pem")?],
    };
    let config = LinkConfig::for_client(&pems);
    config.map_err(|error| SetupError(format!("{}: {error}", identity.display())))
}
