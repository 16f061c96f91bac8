//! The two directions of a client's connection, with or without TLS.

use std::cell::RefCell;
use std::io;
use std::net::TcpStream;
use std::rc::{Rc, Weak};

use proto::server_tls::{ServerTls, Session, SessionError};

use crate::io::receive_buffer::ReceiveBuffer;
use crate::io::socket::{self, Interrupt, Reader, Writer};

/// The direction from a client to the node.
pub(super) struct Incoming {
    socket: Reader,
    tls: Option<Decryption>,
}

/// The TLS session of a client, and the bytes on their way through it.
pub(super) struct Decryption {
    session: Rc<RefCell<Session>>,
    received: ReceiveBuffer,
    /// Decrypted bytes for which the caller had no room yet.
    plaintext: Vec<u8>,
    /// Whether the last bytes were only a part of a TLS record.
    is_partial: bool,
}

/// A [`Decryption`] on its way to another thread.
pub(super) struct MovedTls {
    session: Session,
    received: ReceiveBuffer,
    plaintext: Vec<u8>,
    is_partial: bool,
}

/// The direction from the node to a client.
pub(super) struct Outgoing {
    socket: Writer,
    tls: Option<Rc<RefCell<Session>>>,
}

pub(super) enum Failure {
    Gone,
    Refused(SessionError),
}

/// The connection after the handshake; `tls` is its result. Without it, TLS is not used.
pub(super) fn open(
    reader: Reader,
    writer: Writer,
    tls: Option<Decryption>,
) -> (Incoming, Outgoing) {
    let session = tls.as_ref().map(|tls| Rc::clone(&tls.session));
    let incoming = Incoming {
        socket: reader,
        tls,
    };
    let outgoing = Outgoing {
        socket: writer,
        tls: session,
    };
    (incoming, outgoing)
}

/// Takes a connection off this thread, and leaves it open.
pub(super) fn detach(
    incoming: Incoming,
    outgoing: Outgoing,
) -> io::Result<(TcpStream, Option<MovedTls>)> {
    drop(outgoing.tls);
    let tls = incoming.tls.map(|tls| MovedTls {
        session: (Rc::into_inner(tls.session).map(RefCell::into_inner))
            .expect("only the two directions keep the session"),
        received: tls.received,
        plaintext: tls.plaintext,
        is_partial: tls.is_partial,
    });
    Ok((socket::detach(incoming.socket, outgoing.socket)?, tls))
}

impl MovedTls {
    pub(super) fn unpack(self) -> Decryption {
        Decryption {
            session: Rc::new(RefCell::new(self.session)),
            received: self.received,
            plaintext: self.plaintext,
            is_partial: self.is_partial,
        }
    }
}

/// Carries out the TLS handshake with a client. Each step of it is costly, and waits for its
/// `turn`, which returns false if the connection has ended. A client without TLS gets
/// `plain_answer`.
pub(super) async fn shake_hands(
    reader: &mut Reader,
    writer: &mut Writer,
    tls: &ServerTls,
    plain_answer: &[u8],
    turn: impl AsyncFn() -> bool,
) -> Result<Decryption, Failure> {
    let session = Rc::new(RefCell::new(Session::new(tls)));
    let mut decryption = Decryption {
        session: Rc::clone(&session),
        received: ReceiveBuffer::default(),
        plaintext: Vec::new(),
        is_partial: false,
    };
    while !session.borrow().is_ready() {
        let received = reader.receive(&mut decryption.received, None).await;
        if !matches!(received, Ok(1..)) || !turn().await {
            return Err(Failure::Gone);
        }
        let decrypted = decryption.decrypt();
        let mut out = Vec::new();
        session.borrow_mut().transmit(&mut out);
        if decrypted == Err(SessionError::Plaintext) {
            out.extend_from_slice(plain_answer);
        }
        let (sent, _) = writer.send(out, || {}).await;
        decrypted.map_err(Failure::Refused)?;
        sent.map_err(|_| Failure::Gone)?;
    }
    Ok(decryption)
}

impl Decryption {
    pub(super) fn chain(&self) -> proto::tls::Chain {
        self.session.borrow().chain()
    }

    pub(super) fn session(&self) -> Weak<RefCell<Session>> {
        Rc::downgrade(&self.session)
    }

    fn decrypt(&mut self) -> Result<(), SessionError> {
        let (received, before) = (self.received.unread(), self.plaintext.len());
        let mut session = self.session.borrow_mut();
        let decrypted = session.receive(received, &mut self.plaintext);
        self.received.consume(received.len());
        self.is_partial = self.plaintext.len() == before;
        decrypted
    }
}

impl Incoming {
    /// Receives once, and moves what is decrypted into the free part of `buffer`. This may be
    /// nothing yet. Returns the number of received bytes; 0 means that the client sends no more.
    pub(super) async fn receive(
        &mut self,
        buffer: &mut ReceiveBuffer,
        interrupt: Option<&Interrupt>,
    ) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.receive(buffer, interrupt).await;
        };
        if !tls.plaintext.is_empty() {
            return Ok(buffer.take_from(&mut tls.plaintext));
        }
        if tls.session.borrow().has_ended() {
            return Ok(0);
        }
        let count = self.socket.receive(&mut tls.received, interrupt).await?;
        tls.decrypt().map_err(io::Error::other)?;
        buffer.take_from(&mut tls.plaintext);
        Ok(count)
    }

    /// Whether [`Incoming::release`] would free much.
    pub(super) fn has_spare(&self) -> bool {
        self.tls
            .as_ref()
            .is_some_and(|tls| tls.received.has_spare())
    }

    /// Frees the memory that TLS has needed for long requests.
    pub(super) fn release(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.received.release();
            tls.plaintext.shrink_to_fit();
            tls.session.borrow_mut().shrink();
        }
    }

    /// Whether the client has sent only a part of a TLS record.
    pub(super) fn is_partial(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_partial)
    }

    /// The memory that TLS needs for the next receive, in bytes; `None` without TLS.
    pub(super) fn tls_bytes(&self) -> Option<usize> {
        let tls = self.tls.as_ref()?;
        Some(tls.received.next_capacity() + tls.plaintext.capacity() + SESSION_BYTES)
    }
}

impl Outgoing {
    /// Sends all of `bytes` and returns an empty buffer, like [`Writer::send`].
    pub(super) async fn send(
        &mut self,
        mut bytes: Vec<u8>,
        taken: impl Fn(),
    ) -> (io::Result<()>, Vec<u8>) {
        if let Some(session) = &self.tls {
            let (mut session, length) = (session.borrow_mut(), bytes.len());
            session.seal(&bytes);
            bytes.clear();
            bytes.reserve_exact(length + length / 64 + RECORD_BYTES);
            session.transmit(&mut bytes);
        }
        self.socket.send(bytes, taken).await
    }

    /// Tells the client that nothing more is sent.
    pub(super) async fn finish(&mut self) {
        if let Some(session) = &self.tls {
            let mut out = Vec::new();
            session.borrow_mut().close(&mut out);
            // The client may have gone already.
            let _ = self.socket.send(out, || {}).await;
        }
    }
}

/// The memory of an idle TLS session, as measured with 5,000 connections.
pub(super) const SESSION_BYTES: usize = 8 * 1024;

/// Room for the header and the tag of a TLS record, of which there is one for each 16 KiB.
const RECORD_BYTES: usize = 64;
