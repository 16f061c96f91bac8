//! A mutual-TLS connection as a state machine: it takes bytes, gives frames and uses no socket.
//!
//! After the TLS handshake each side sends one Hello. The acceptor sends its own only after it has
//! checked the dialler's certificate and Hello. The dialler is ready only when that Hello arrives:
//! in TLS 1.3 its handshake ends before the acceptor has checked its certificate. A blank node sends
//! a second Hello when it has [got a founding](crate::founding_id).
//!
//! After every `receive`, call `poll_frame` until it returns `None`, then send the bytes of
//! `transmit`. After an error call `transmit` once more, so that the peer learns the reason, then
//! close. Shut the socket down for writing and read it to its end before dropping it: otherwise the
//! kernel may discard these last bytes.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

pub mod chunks;
mod config;
mod error;
mod hello;
mod inbox;
mod intake;
mod records;

use std::fmt;
use std::sync::Arc;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;

pub use config::LinkConfig;
pub use error::LinkError;
pub(crate) use error::tls_reason;

use crate::codec;
use crate::features;
use crate::founding_id::{FoundingId, Meet, Told};
use crate::frame::{Frame, VERSION_OFFSET};
use crate::identity::CertIdentity;
use crate::limits::REASON_BYTES_MAX;
use crate::message::{Hello, Message, Refuse, RequestId, Role};
use crate::peer::NodeName;
use inbox::Inbox;
use records::{Connection, RECORD_BYTES, Records};

/// One connection. The first lines of this module explain how to drive it.
pub struct Link {
    config: Arc<LinkConfig>,
    tls: Records,
    side: Side,
    /// The features that only the Hello of this link has.
    features: u64,
    /// The host's founding, if this side is a running node.
    meet: Option<Meet>,
    /// Whether the last Hello of this side, and that of the peer, came from a blank node.
    was_blank: bool,
    is_peer_blank: bool,
    stage: Stage,
    /// The identity in the peer's certificate; set at the end of the handshake.
    certified: Option<CertIdentity>,
    peer: Option<(PeerIdentity, Hello)>,
    inbox: Inbox,
    assembly: chunks::Assembly,
    /// Plaintext frames. `transmit` encrypts them in as few TLS records as possible.
    outbox: Vec<u8>,
    /// Bytes of ciphertext received before the link was ready.
    handshake_bytes: usize,
    we_closed: bool,
}

impl Link {
    /// Starts a link to the node `to`. With `None` any node of the ring is accepted.
    pub fn dial(config: &Arc<LinkConfig>, to: Option<&NodeName>) -> Result<Self, LinkError> {
        let host = match to {
            Some(name) => server_name(name)?,
            // TLS never sends an IP address as server name, so any address will do.
            None => ServerName::from(std::net::IpAddr::from([0; 4])),
        };
        let tls = UnbufferedClientConnection::new(config.tls.client.clone(), host)?;
        let side = Side::Dialled(to.cloned());
        Ok(Self::new(config, Connection::Client(tls), side))
    }

    /// Starts the accepting side of a link.
    #[must_use]
    pub fn accept(config: &Arc<LinkConfig>) -> Self {
        let tls = UnbufferedServerConnection::new(config.tls.server.clone());
        // This fails only for an invalid fragment size, and none is configured.
        let tls = tls.expect("the server configuration is valid");
        Self::new(config, Connection::Server(tls), Side::Accepted)
    }

    /// Names a shard in the Hello: the one that dials, or the one that a client wants, modulo the number of shards.
    #[must_use]
    pub fn with_shard(self, shard: u8) -> Self {
        Self {
            features: features::of_dialler(shard),
            ..self
        }
    }

    /// Tells the founding of this host to a node, and refuses a node of another one.
    #[must_use]
    pub fn with_founding(self, meet: Meet) -> Self {
        let meet = Some(meet);
        Self { meet, ..self }
    }

    /// Invites the client that has dialled to open a link to each shard.
    #[must_use]
    pub fn with_shard_links(self) -> Self {
        Self {
            features: features::SHARD_LINKS,
            ..self
        }
    }

    /// Tells the client that has dialled that the ring has never had data of format 1.
    #[must_use]
    pub fn without_format_1(self) -> Self {
        let features = self.features | features::NO_FORMAT_1;
        Self { features, ..self }
    }

    fn new(config: &Arc<LinkConfig>, tls: Connection, side: Side) -> Self {
        Self {
            config: config.clone(),
            tls: Records::new(tls),
            side,
            features: 0,
            meet: None,
            was_blank: false,
            is_peer_blank: false,
            stage: Stage::Handshake,
            certified: None,
            peer: None,
            inbox: Inbox::default(),
            assembly: chunks::Assembly::default(),
            outbox: Vec::new(),
            handshake_bytes: 0,
            we_closed: false,
        }
    }

    /// Takes bytes from the socket. After an error, frames that arrived before it can still be
    /// polled, but the link sends nothing except the reason.
    pub fn receive(&mut self, ciphertext: &[u8]) -> Result<(), LinkError> {
        self.begin_intake(ciphertext)?;
        // Short pieces keep the copy short.
        ciphertext
            .chunks(RECORD_BYTES)
            .try_for_each(|piece| self.take_in(|tls, inbox| tls.open_copy(piece, inbox)))
    }

    /// Like `receive`, but overwrites the bytes, which saves a copy.
    pub fn receive_in_place(&mut self, ciphertext: &mut [u8]) -> Result<(), LinkError> {
        self.begin_intake(ciphertext)?;
        self.take_in(|tls, inbox| tls.open(ciphertext, inbox))
    }

    /// The socket has reached its end. This is an error unless the peer has closed the link before.
    pub fn receive_end(&mut self) -> Result<(), LinkError> {
        let error = match &self.stage {
            Stage::Failed(error) => error.clone(),
            Stage::Handshake | Stage::AwaitHello => LinkError::ClosedEarly,
            Stage::Ready
                if self.tls.has_peer_closed
                    && self.inbox.is_between_frames()
                    && self.assembly.is_empty() =>
            {
                return Ok(());
            }
            Stage::Ready => LinkError::BrokenOff,
        };
        self.fail(error.clone());
        Err(error)
    }

    /// The next whole frame, once both Hellos are verified. The next call of `receive` frees its
    /// space.
    #[inline]
    pub fn poll_frame(&mut self) -> Option<Frame<'_>> {
        self.poll_frames().next()
    }

    /// Like `poll_frame`, for callers that hold several frames at once.
    #[inline]
    pub fn poll_frames(&mut self) -> impl Iterator<Item = Frame<'_>> {
        self.inbox.poll_frames(self.config.version)
    }

    /// The frames that `poll_frame` will return.
    pub fn received(&self) -> impl Iterator<Item = Frame<'_>> {
        self.inbox.frames()
    }

    /// Queues whole frames, which `transmit` sends once the link is ready. They are dropped after
    /// an error and after `refuse` or `close`.
    #[inline]
    pub fn write_frames(&mut self, frames: &[u8]) {
        if self.is_open() {
            self.outbox.extend_from_slice(frames);
        }
    }

    /// Like `write_frames`, for callers that collect many frames themselves. These are encrypted at
    /// once if possible, which saves a copy.
    fn seal_frames(&mut self, frames: &[u8]) {
        if self.is_ready() && self.is_open() && self.outbox.is_empty() {
            self.seal(frames);
        } else {
            self.write_frames(frames);
        }
    }

    /// Like `write_frames`, for callers that encode directly into the link:
    /// `codec::encode(link.outbox(), …)`.
    #[inline]
    pub fn outbox(&mut self) -> &mut Vec<u8> {
        if !self.is_open() {
            self.outbox.clear();
        }
        &mut self.outbox
    }

    /// Encrypts the queued frames and appends all bytes for the peer to `out`.
    pub fn transmit(&mut self, out: &mut Vec<u8>) {
        self.transmit_frames(&[], out);
    }

    /// Like `seal_frames` and `transmit`, but encrypts straight into `out`.
    pub fn transmit_frames(&mut self, frames: &[u8], out: &mut Vec<u8>) {
        out.append(&mut self.tls.sealed);
        self.tls.sealed = std::mem::take(out);
        if self.has_frames() {
            self.seal_outbox();
        }
        if !frames.is_empty() {
            self.seal_frames(frames);
        }
        *out = std::mem::take(&mut self.tls.sealed);
    }

    /// Frees the memory that past frames have needed.
    pub fn shrink(&mut self) {
        if self.inbox.len() == 0 {
            self.inbox = Inbox::default();
        }
        self.outbox.shrink_to_fit();
    }

    /// The identity of the peer; set as soon as the link is ready.
    #[must_use]
    pub fn peer(&self) -> Option<&PeerIdentity> {
        self.peer.as_ref().map(|(identity, _)| identity)
    }

    /// The public key of the peer, as a SubjectPublicKeyInfo.
    #[must_use]
    pub fn peer_key(&self) -> Option<&[u8]> {
        crate::work::public_key(self.tls.peer_certificates()?.first()?)
    }

    /// Whether the peer has shown a certificate that `config` accepts as well.
    #[must_use]
    pub fn is_trusted_by(&self, config: &LinkConfig) -> bool {
        config
            .trust()
            .accepts(self.tls.peer_certificates().unwrap_or_default())
    }

    /// The Hello of the peer; set as soon as the link is ready. It tells a client the ring's
    /// parameters.
    #[must_use]
    pub fn peer_hello(&self) -> Option<&Hello> {
        self.peer.as_ref().map(|(_, hello)| hello)
    }

    /// Whether both Hellos are exchanged and the link has not failed since.
    #[inline]
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready)
    }

    /// The error, if the link has failed or was refused. Call `transmit` once more, then close the
    /// socket.
    #[must_use]
    pub const fn failure(&self) -> Option<&LinkError> {
        match &self.stage {
            Stage::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// Whether the peer has announced that it sends no more.
    #[must_use]
    pub const fn peer_has_closed(&self) -> bool {
        self.tls.has_peer_closed
    }

    /// Whether a part of a long frame has arrived.
    #[must_use]
    pub const fn has_chunks(&self) -> bool {
        !self.assembly.is_empty()
    }

    /// Refuses the peer: sends the queued frames, then a Refuse with this reason, and ends the
    /// link.
    pub fn refuse(&mut self, reason: &str) {
        if self.is_open() {
            let reason = reason.to_owned();
            self.fail(LinkError::RefusedByUs { reason });
        }
    }

    /// Sends the queued frames, then announces that this side sends no more.
    pub fn close(&mut self) {
        if self.has_frames() {
            self.seal_outbox();
        }
        self.we_closed = true;
        self.tls.close();
    }

    /// Whether there are queued frames that may be sent now.
    const fn has_frames(&self) -> bool {
        self.is_ready() && !self.we_closed && !self.outbox.is_empty()
    }

    const fn is_open(&self) -> bool {
        !self.we_closed && !matches!(self.stage, Stage::Failed(_))
    }

    /// Ends the link and queues the reason for the peer.
    fn fail(&mut self, error: LinkError) {
        if self.has_frames() {
            self.seal_outbox();
        }
        self.outbox = Vec::new();
        if let LinkError::Plaintext { .. } = error {
            if let Side::Accepted = self.side {
                self.tls.sealed.extend_from_slice(PLAINTEXT_ANSWER);
            }
        } else if !self.tls.is_handshaking() && !self.we_closed {
            if let Some(reason) = error.refusal() {
                self.send_control(RequestId::default(), &Message::Refuse(Refuse { reason }));
            }
            self.tls.close();
        }
        self.stage = Stage::Failed(error);
    }

    fn send_hello(&mut self) {
        let (mut hello, founding) = (self.config.hello.clone(), self.own_founding());
        hello.features |= self.features;
        self.was_blank = false;
        self.send_control(FoundingId::request_id(founding), &Message::Hello(hello));
        self.was_blank = founding.is_none() && self.meet.is_some();
    }

    fn own_founding(&self) -> Option<FoundingId> {
        self.meet.as_ref()?(Told::Blank).ok()?
    }

    fn send_control(&mut self, id: RequestId, message: &Message<'_>) {
        let mut frame = Vec::new();
        codec::encode(&mut frame, id, message);
        if let Some(version) = frame.get_mut(VERSION_OFFSET) {
            *version = self.config.version;
        }
        self.seal(&frame);
    }

    fn seal(&mut self, frames: &[u8]) {
        // The frames may let the peer join this host's ring, so its founding comes first.
        if self.was_blank && self.is_ready() && self.own_founding().is_some() {
            self.send_hello();
        }
        if chunks::is_long(frames.len()) {
            seal_chunked(&mut self.tls, frames);
        } else {
            self.tls.seal(frames);
        }
    }

    fn seal_outbox(&mut self) {
        let frames = std::mem::take(&mut self.outbox);
        self.seal(&frames);
        self.outbox = frames;
        self.outbox.clear();
        self.outbox.shrink_to(OUTBOX_BYTES_KEPT);
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link")
            .field("side", &self.side)
            .field("stage", &self.stage)
            .field("peer", &self.peer())
            .finish_non_exhaustive()
    }
}

/// The identity of a peer, as in its certificate and its Hello.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerIdentity {
    /// The name it advertises.
    pub name: NodeName,
    /// The role, which decides what the peer may send.
    pub role: Role,
}

/// The side of the connection that this link is; a dialler with the node it expects, if any.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Side {
    Dialled(Option<NodeName>),
    Accepted,
}

#[derive(Debug)]
enum Stage {
    Handshake,
    AwaitHello,
    Ready,
    Failed(LinkError),
}

/// Encrypts each long frame in chunks, and all other bytes as they are.
#[cold]
fn seal_chunked(tls: &mut Records, mut frames: &[u8]) {
    while let Ok(Some(Frame { mut bytes, .. })) = Frame::split(frames) {
        frames = frames.get(bytes.len()..).unwrap_or_default();
        if chunks::is_long(bytes.len()) {
            while let Some(chunk) = chunks::take(&mut bytes) {
                tls.seal(&chunk);
            }
        }
        tls.seal(bytes);
    }
    tls.seal(frames);
}

fn server_name(name: &NodeName) -> Result<ServerName<'static>, LinkError> {
    ServerName::try_from(name.host().to_owned())
        .map_err(|_| LinkError::Undiallable { name: name.clone() })
}

const OUTBOX_BYTES_KEPT: usize = 64 * 1024;
const PLAINTEXT_ANSWER: &[u8] =
    b"chordite: plaintext is refused, this port speaks chordite/1 over mutual TLS 1.3 only\r\n";
const _: () = assert!(PLAINTEXT_ANSWER.len() <= REASON_BYTES_MAX);

#[cfg(test)]
pub(crate) mod tests;
