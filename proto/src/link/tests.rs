//! Tests of two links that are connected in memory, with the bytes cut into chunks of many sizes.

pub(crate) mod authority;
mod flow;
mod foundings;
mod open_ring;
mod refusals;

use std::sync::Arc;

use super::*;
use crate::codec::kind;
use crate::copy_rules::CopyRules;
use crate::frame::PROTOCOL_VERSION;
use crate::limits::HANDSHAKE_BYTES_MAX;
use crate::peer::RingParams;
use crate::tls::{LinkPems, TlsSetup};
use authority::{Authority, Wish};

/// The configuration of a node or client of the ring `test`, with a certificate for its name.
fn config(authority: &Authority, name: &str, role: Role) -> Arc<LinkConfig> {
    let wish = Wish::new(name, role);
    LinkConfig::new(&authority.issue(&wish), hello(name, role)).unwrap()
}

fn hello(name: &str, role: Role) -> Hello {
    Hello {
        role,
        name: NodeName::parse(name).unwrap(),
        params: params(),
        copies: CopyRules::default(),
        features: crate::features::REQUIRED,
    }
}

fn params() -> RingParams {
    RingParams {
        ring: "test".into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: 65_495,
    }
}

const A: &str = "127.0.0.1:7501";
const B: &str = "127.0.0.2:7502";

/// A dialler and an acceptor; `run` carries the bytes between them.
struct Pair {
    dialler: Link,
    acceptor: Link,
}

impl Pair {
    /// `a` dials `to`, where `b` answers.
    fn new(a: &Arc<LinkConfig>, b: &Arc<LinkConfig>, to: &str) -> Self {
        let to = NodeName::parse(to).unwrap();
        Self {
            dialler: Link::dial(a, Some(&to)).unwrap(),
            acceptor: Link::accept(b),
        }
    }

    /// Carries bytes both ways in chunks of `chunk` until neither side sends any more. Returns the
    /// first error of the dialler and of the acceptor.
    fn run(&mut self, chunk: usize) -> (Option<LinkError>, Option<LinkError>) {
        let (mut first, mut second) = (None, None);
        loop {
            let forth = carry(&mut self.dialler, &mut self.acceptor, chunk, &mut second);
            let back = carry(&mut self.acceptor, &mut self.dialler, chunk, &mut first);
            if !forth && !back {
                return (first, second);
            }
        }
    }

    /// Finishes the dialler's handshake, and sends `frame` in place of its Hello.
    fn begin_with(&mut self, frame: &[u8]) {
        carry(&mut self.dialler, &mut self.acceptor, 5000, &mut None);
        self.dialler.stage = Stage::AwaitHello;
        carry(&mut self.acceptor, &mut self.dialler, 5000, &mut None);
        self.dialler.tls.seal(frame);
    }

    /// Runs the pair; both sides must become ready.
    fn ready(mut self, chunk: usize) -> Self {
        assert_eq!(self.run(chunk), (None, None));
        assert!(self.dialler.is_ready() && self.acceptor.is_ready());
        self
    }
}

fn carry(from: &mut Link, to: &mut Link, chunk: usize, error: &mut Option<LinkError>) -> bool {
    let mut bytes = Vec::new();
    from.transmit(&mut bytes);
    for (piece, number) in bytes.chunks_mut(chunk).zip(chunk..) {
        let received = match number % 3 {
            0 => to.receive(piece),
            _ => to.receive_in_place(piece),
        };
        if let Err(now) = received {
            error.get_or_insert(now);
        }
    }
    !bytes.is_empty()
}

fn frame(request: u64, message: &Message<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    codec::encode(&mut out, RequestId(request), message);
    out
}

fn polled(link: &mut Link) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| link.poll_frame().map(|frame| frame.bytes.to_vec())).collect()
}
