//! Handles the bytes that a link receives: refuses plaintext and long handshakes, exchanges the
//! Hellos, and checks whether the peer may send each message. The header of a frame decides, before
//! its body has arrived.

use super::{Inbox, Link, LinkError, PeerIdentity, Records, Side, Stage, hello};
use crate::codec::{self, kind};
use crate::founding_id::Told;
use crate::frame::{FrameError, Header};
use crate::limits::{
    FRAME_BODY_BYTES_MAX, HANDSHAKE_BYTES_MAX, HELLO_BYTES_MAX, frame_body_bytes_max,
};
use crate::message::{Hello, Message, Refuse, RequestId, Role};

impl Link {
    /// Call this once for the bytes of each receive.
    pub(super) fn begin_intake(&mut self, ciphertext: &[u8]) -> Result<(), LinkError> {
        self.inbox.compact();
        match &self.stage {
            Stage::Ready => Ok(()),
            Stage::Failed(error) => Err(error.clone()),
            Stage::Handshake | Stage::AwaitHello => self
                .check_start(ciphertext)
                .inspect_err(|error| self.fail(error.clone())),
        }
    }

    /// Lets `open` decrypt records, and checks the frames in them.
    pub(super) fn take_in(
        &mut self,
        open: impl FnOnce(&mut Records, &mut Inbox) -> Result<(), rustls::Error>,
    ) -> Result<(), LinkError> {
        if self.tls.has_peer_closed {
            return Ok(());
        }
        let opened = open(&mut self.tls, &mut self.inbox);
        self.take_plaintext(opened)
            .inspect_err(|error| self.fail(error.clone()))
    }

    /// Reads the plaintext before it reports an error of TLS, because a Refuse may have the reason.
    fn take_plaintext(&mut self, opened: Result<(), rustls::Error>) -> Result<(), LinkError> {
        if matches!(self.stage, Stage::Handshake) && !self.tls.is_handshaking() {
            self.handshake_done()?;
        }
        self.take_frames()?;
        opened?;
        if self.tls.has_peer_closed && !self.is_ready() {
            return Err(LinkError::ClosedEarly);
        }
        Ok(())
    }

    /// Refuses plaintext and handshakes above the limit before rustls sees the bytes.
    fn check_start(&mut self, ciphertext: &[u8]) -> Result<(), LinkError> {
        if let (0, Some(first)) = (self.handshake_bytes, ciphertext.first()) {
            let plaintext = match self.side {
                Side::Accepted => *first != TLS_HANDSHAKE,
                Side::Dialled(_) => *first != TLS_HANDSHAKE && *first != TLS_ALERT,
            };
            if plaintext {
                return Err(LinkError::Plaintext { first: *first });
            }
        }
        self.handshake_bytes = self.handshake_bytes.saturating_add(ciphertext.len());
        if self.handshake_bytes > HANDSHAKE_BYTES_MAX {
            return Err(LinkError::HandshakeTooLong);
        }
        Ok(())
    }

    /// TLS has verified the peer's certificate: checks the identity in it. A dialler then sends its
    /// Hello, because it speaks first.
    fn handshake_done(&mut self) -> Result<(), LinkError> {
        let certified = hello::certified(
            &self.tls,
            &self.side,
            &self.config.hello,
            self.config.difficulty(),
        )?;
        self.certified = Some(certified);
        self.stage = Stage::AwaitHello;
        if let Side::Dialled(_) = self.side {
            self.send_hello();
        }
        Ok(())
    }

    /// Checks the header of each frame as soon as it arrives. Hello and Refuse are handled here.
    fn take_frames(&mut self) -> Result<(), LinkError> {
        while let Some(header) = self.inbox.next_header(self.config.version)? {
            self.check_wire(&header)?;
            let Some(frame) = self.inbox.next_frame(header) else {
                return Ok(());
            };
            if header.kind == kind::CHUNK {
                self.take_chunk(header)?;
                continue;
            }
            if !matches!(header.kind, kind::HELLO | kind::REFUSE) {
                self.inbox.pass(header);
                continue;
            }
            let message = codec::decode(&self.config.hello.params, &header, frame.body)?;
            match message {
                Message::Hello(hello) => {
                    // Frames may wait before a second Hello, so it is cut out from among them.
                    self.inbox.replace(header, Vec::new());
                    match self.is_ready() {
                        true => drop(self.take_founding(&hello, header.request)?),
                        false => self.take_hello(hello, header.request)?,
                    }
                }
                Message::Refuse(Refuse { reason }) => return Err(LinkError::Refused { reason }),
                _ => return Err(LinkError::Unexpected { kind: header.kind }),
            }
        }
        Ok(())
    }

    /// Replaces a chunk that has arrived by the frame that it completes, if any.
    #[cold]
    fn take_chunk(&mut self, header: Header) -> Result<(), LinkError> {
        let ring = match (&self.peer, self.config.hello.role) {
            (Some((_, node)), Role::Client) => &node.params,
            _ => &self.config.hello.params,
        };
        let max = frame_body_bytes_max(ring.value_max as usize);
        let chunk = self.inbox.next_frame(header);
        let whole = chunk.map(|it| self.assembly.add(&it, max)).transpose()?;
        let whole = whole.flatten().unwrap_or_default();
        let inner = Header::parse(&whole)?;
        self.inbox.replace(header, whole);
        let Some(inner) = inner else { return Ok(()) };
        if matches!(inner.kind, kind::HELLO | kind::REFUSE | kind::CHUNK) {
            return Err(LinkError::Unexpected { kind: inner.kind });
        }
        self.check_kind(&inner)?;
        self.inbox.pass(inner);
        Ok(())
    }

    /// Checks a frame that has not come in chunks. The body need not have arrived.
    fn check_wire(&self, header: &Header) -> Result<(), LinkError> {
        if header.body_len as usize > FRAME_BODY_BYTES_MAX {
            let (got, max) = (header.body_len, FRAME_BODY_BYTES_MAX);
            return Err(LinkError::Frame(FrameError::TooLong { got, max }));
        }
        if header.kind == kind::CHUNK && self.peer.is_some() {
            return Ok(());
        }
        self.check_kind(header)
    }

    /// Checks whether the peer may send this kind of message now. The body need not have arrived.
    fn check_kind(&self, header: &Header) -> Result<(), LinkError> {
        let kind = header.kind;
        match kind {
            kind::HELLO | kind::REFUSE if header.body_len as usize > HELLO_BYTES_MAX => {
                let (got, max) = (header.body_len, HELLO_BYTES_MAX);
                Err(LinkError::Frame(FrameError::TooLong { got, max }))
            }
            kind::REFUSE => Ok(()),
            kind::ACCEPT_LOSS if self.config.difficulty().is_some() => {
                Err(LinkError::RefusedByUs {
                    reason: "a member of an open ring cannot give operators' commands".into(),
                })
            }
            kind::HELLO if matches!(self.stage, Stage::AwaitHello) || self.is_peer_blank => Ok(()),
            kind::HELLO => Err(LinkError::Unexpected { kind }),
            _ => match (&self.peer, &self.side) {
                (None, _) => Err(LinkError::Unexpected { kind }),
                (Some((peer, _)), Side::Accepted) if !codec::allowed(peer.role, kind) => {
                    Err(LinkError::Forbidden { kind })
                }
                (Some(_), _) => Ok(()),
            },
        }
    }

    fn take_hello(&mut self, theirs: Hello, id: RequestId) -> Result<(), LinkError> {
        let Some(certified) = &self.certified else {
            return Err(LinkError::Unexpected { kind: kind::HELLO });
        };
        let told = Told::of(theirs.features, id);
        hello::check(&self.config.hello, &theirs, told, certified)?;
        let is_aware =
            theirs.role == Role::Node && self.take_founding(&theirs, id)? != Told::Unaware;
        if let Side::Accepted = self.side {
            self.send_hello();
        }
        // Any other peer would take a second Hello for a fault.
        self.was_blank &= is_aware;
        let identity = PeerIdentity {
            name: theirs.name.clone(),
            role: theirs.role,
        };
        self.peer = Some((identity, theirs));
        self.stage = Stage::Ready;
        Ok(())
    }

    /// Compares the founding in a node's Hello with that of this host.
    fn take_founding(&mut self, theirs: &Hello, id: RequestId) -> Result<Told, LinkError> {
        let told = Told::of(theirs.features, id);
        self.is_peer_blank = told == Told::Blank;
        if let Some(meet) = &self.meet {
            meet(told)?;
        }
        Ok(told)
    }
}

const TLS_ALERT: u8 = 0x15;
const TLS_HANDSHAKE: u8 = 0x16;
