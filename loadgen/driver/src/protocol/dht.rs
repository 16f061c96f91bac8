//! The client side of the DHT API, messages 650 to 653.
//!
//! A PUT has no answer. So a GET of the same key follows it on the same connection: the answer to
//! the GET completes the write and shows what is stored. With `Confirm::Turn` one such GET confirms
//! all PUTs that are sent together.

use std::sync::Arc;

use proto::dht_api::{self, Parse};
use proto::key::Key;

use crate::plan::{Confirm, Plan, Target};
use crate::protocol::dialect::{Answer, Body, Dialect, Fault, OnAnswer, Setup};
use crate::workload::dataset::Dataset;
use crate::workload::{Kind, Request};

struct Dht {
    setup: DhtSetup,
    /// The last PUT, as long as no GET confirms it.
    unconfirmed: Option<Key>,
    value: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct DhtSetup {
    data: Arc<Dataset>,
    confirm: Confirm,
    ttl_s: u16,
}

impl DhtSetup {
    pub(crate) fn new(plan: &Plan, data: &Arc<Dataset>) -> Self {
        Self {
            data: data.clone(),
            confirm: plan.confirm,
            ttl_s: plan.data.ttl_s,
        }
    }
}

impl Setup for DhtSetup {
    fn open(&self, _target: &Target) -> Result<Box<dyn Dialect>, Fault> {
        Ok(Box::new(Dht {
            setup: self.clone(),
            unconfirmed: None,
            value: Vec::new(),
        }))
    }
}

impl Dialect for Dht {
    fn is_ready(&self) -> bool {
        true
    }

    fn ask(&mut self, _id: u64, request: &Request, out: &mut Vec<u8>) -> bool {
        let key = self.setup.data.key(request.key);
        match (request.kind, self.setup.confirm) {
            (Kind::Put, Confirm::Turn) => {
                self.put(&key, request, out);
                self.unconfirmed = Some(key);
                return false;
            }
            (Kind::Put, Confirm::Each) => {
                self.put(&key, request, out);
                dht_api::encode_get(out, &key);
            }
            (Kind::Incr, _) => unreachable!("a checked plan has INCR only over RESP"),
            (Kind::Get | Kind::Lookup(_) | Kind::Echo, _) => dht_api::encode_get(out, &key),
        }
        self.unconfirmed = None;
        true
    }

    fn flush(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(key) = self.unconfirmed.take() else {
            return false;
        };
        dht_api::encode_get(out, &key);
        true
    }

    fn receive(&mut self, bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault> {
        let mut used = 0;
        loop {
            match dht_api::parse_answer(bytes.get(used..).unwrap_or_default()) {
                Parse::NeedMore => return Ok(used),
                Parse::Message { message, consumed } => {
                    used += consumed;
                    each(Answer::plain(message.into()))?;
                }
                Parse::Violation(violation) => return Err(Fault::Violation(violation.to_string())),
            }
        }
    }
}

impl Dht {
    fn put(&mut self, key: &Key, request: &Request, out: &mut Vec<u8>) {
        let Self { setup, value, .. } = self;
        value.clear();
        setup
            .data
            .value(value, request.key, request.sequence, request.bytes);
        dht_api::encode_put(out, key, setup.ttl_s, REPLICATION, value)
            .expect("value sizes of a plan are within the limit");
    }
}

impl<'a> From<dht_api::Answer<'a>> for Body<'a> {
    fn from(answer: dht_api::Answer<'a>) -> Self {
        match answer {
            dht_api::Answer::Success { key, value } => Self::Value {
                key: Some(key),
                value,
                route: None,
            },
            dht_api::Answer::Failure { key } => Self::Absent {
                key: Some(key),
                route: None,
            },
        }
    }
}

/// Nodes ignore it: every key has as many copies as its ring says.
const REPLICATION: u8 = 1;
