//! TLS for clients of Redis and HTTP. They need not belong to the ring, and check the server's
//! certificate as they do on other servers.
//!
//! A [`Session`] takes and gives bytes and uses no socket. Until it is ready, send the bytes of
//! `transmit` after every `receive`, also after an error: they tell the client the reason. After
//! that, `send` returns them together with the next answer.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

use std::io::{self, BufRead as _, Write};
use std::sync::Arc;

use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{CertificateError, ServerConfig, ServerConnection};

use crate::identity::{self, IdentityError};
use crate::tls::{self, Chain, Expiry, LinkPems, Trust};

/// The certificate that clients see, and the CAs of their own certificates.
#[derive(Clone, Debug)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    expiry: Expiry,
    trust: Option<Arc<Trust>>,
}

impl ServerTls {
    /// Checks the files. Without CA certificates, clients need no certificate.
    pub fn new(pems: &LinkPems) -> Result<Self, IdentityError> {
        let provider = Arc::new(tls::provider());
        let chain = identity::certificates(tls::CERTIFICATE, &pems.cert_chain)?;
        let expiry = Expiry::first_of(&chain)?;
        let key = tls::certified_key(&provider, &chain, &pems.key)?;
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| tls::unusable(tls::CERTIFICATE, &error))?;
        let trust = (!pems.ca_certs.is_empty())
            .then(|| Trust::new(&pems.ca_certs, true))
            .transpose()?;
        let config = match trust.clone() {
            Some(trust) => config.with_client_cert_verifier(trust),
            None => config.with_no_client_auth(),
        };
        let mut config = config.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        // A session that is resumed would use a client's certificate without checking it again.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self {
            config: Arc::new(config),
            expiry,
            trust,
        })
    }

    /// The certificates that clients may show, if they need one.
    #[must_use]
    pub fn trust(&self) -> Option<&Trust> {
        self.trust.as_deref()
    }

    /// The configuration for other users of rustls.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// When the first certificate of the chain expires.
    #[must_use]
    pub const fn expiry(&self) -> Expiry {
        self.expiry
    }
}

/// The TLS session of one client.
#[derive(Debug)]
pub struct Session {
    tls: ServerConnection,
    /// Bytes received before the session was ready.
    handshake_bytes: usize,
    has_ended: bool,
}

/// Why a session has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SessionError {
    /// The client does not speak TLS.
    #[error("the client does not speak TLS")]
    Plaintext,
    /// TLS refuses the client, or the client refuses the server.
    #[error("{0}")]
    Tls(String),
}

impl Session {
    /// The session of a new client.
    #[must_use]
    pub fn new(tls: &ServerTls) -> Self {
        let session = ServerConnection::new(tls.config());
        // This fails only for an invalid fragment size, and none is configured.
        let mut session = session.expect("the configuration is valid");
        // The caller limits its answers, so the queue stays short.
        session.set_buffer_limit(None);
        Self {
            tls: session,
            handshake_bytes: 0,
            has_ended: false,
        }
    }

    /// Takes bytes from the socket, and appends the decrypted ones to `plaintext`.
    pub fn receive(
        &mut self,
        mut ciphertext: &[u8],
        plaintext: &mut Vec<u8>,
    ) -> Result<(), SessionError> {
        if !self.is_ready() {
            if self.handshake_bytes == 0 && ciphertext.first().is_some_and(|it| !begins_tls(*it)) {
                return Err(SessionError::Plaintext);
            }
            self.handshake_bytes = self.handshake_bytes.saturating_add(ciphertext.len());
            if self.handshake_bytes > HANDSHAKE_BYTES_MAX {
                return Err(SessionError::Tls(
                    "its TLS handshake is too long".to_owned(),
                ));
            }
        }
        while !ciphertext.is_empty() && !self.has_ended {
            let read = self.tls.read_tls(&mut ciphertext);
            read.map_err(|error| SessionError::Tls(error.to_string()))?;
            let processed = self.tls.process_new_packets();
            let mut reader = self.tls.reader();
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                let length = chunk.len();
                plaintext.extend_from_slice(chunk);
                reader.consume(length);
            }
            let state = processed.map_err(|error| SessionError::Tls(reason(&error)))?;
            self.has_ended = state.peer_has_closed();
        }
        Ok(())
    }

    /// Frees the memory that long records have needed.
    pub fn shrink(&mut self) {
        // rustls shrinks its buffer only before a read.
        let _ = self.tls.read_tls(&mut NothingYet);
    }

    /// Whether the client has said that it sends nothing more.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// The certificates that the client has shown.
    #[must_use]
    pub fn chain(&self) -> Chain {
        self.tls.peer_certificates().unwrap_or_default().to_vec()
    }

    /// Whether the handshake is finished.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.tls.is_handshaking()
    }

    /// Encrypts `plaintext`, and keeps the result until it is transmitted.
    pub fn seal(&mut self, plaintext: &[u8]) {
        // Without a buffer limit writing to memory cannot fail.
        let _ = self.tls.writer().write_all(plaintext);
    }

    /// Offers the bytes for the client to `send`, which returns how many it has taken. Returns whether it
    /// has taken all.
    pub fn offer(&mut self, send: impl FnMut(&[u8]) -> usize) -> bool {
        let mut sink = Sink(send);
        while self.tls.wants_write() && matches!(self.tls.write_tls(&mut sink), Ok(1..)) {}
        !self.tls.wants_write()
    }

    /// Appends the message that nothing more is sent to `out`.
    pub fn close(&mut self, out: &mut Vec<u8>) {
        self.tls.send_close_notify();
        self.transmit(out);
    }

    /// Appends all bytes for the client to `out`.
    pub fn transmit(&mut self, out: &mut Vec<u8>) {
        while self.tls.wants_write() {
            // Writing to memory cannot fail.
            if self.tls.write_tls(out).is_err() {
                break;
            }
        }
    }
}

/// A source without bytes. rustls would take an empty read for the end of the stream.
struct NothingYet;

impl io::Read for NothingYet {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

/// Lets rustls write to a function.
struct Sink<F>(F);

impl<F: FnMut(&[u8]) -> usize> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.0(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An error of TLS as a sentence for operators.
fn reason(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "its certificate is not signed by a CA in client_ca".to_owned()
        }
        other => crate::link::tls_reason(other),
    }
}

/// Whether this is the first byte of a client that speaks TLS.
#[must_use]
pub const fn begins_tls(first: u8) -> bool {
    first == TLS_HANDSHAKE
}

const TLS_HANDSHAKE: u8 = 0x16;

/// The most bytes that a client may send until the session is ready. A chain of several
/// certificates has room.
const HANDSHAKE_BYTES_MAX: usize = 32 * 1024;

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;
    use rustls::{ClientConfig, ClientConnection};

    use super::*;
    use crate::link::tests::authority::{Authority, Wish};
    use crate::message::Role;

    /// A certificate for 127.0.0.1, and a client that trusts it.
    fn setup() -> (ServerTls, ClientConnection) {
        let authority = Authority::new();
        let mut pems = authority.issue(&Wish::new("127.0.0.1:1", Role::Node));
        pems.ca_certs.clear();
        let authorities = tls::authorities(&[authority.pem.into_bytes()]).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(tls::provider()))
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_root_certificates(tls::roots(&authorities).unwrap())
            .with_no_client_auth();
        let host = ServerName::try_from("127.0.0.1").unwrap();
        let client = ClientConnection::new(Arc::new(config), host).unwrap();
        (ServerTls::new(&pems).unwrap(), client)
    }

    /// Passes bytes between both sides until neither has more. Returns what the server has read.
    fn exchange(session: &mut Session, client: &mut ClientConnection) -> Vec<u8> {
        let mut read = Vec::new();
        loop {
            let (mut sent, mut answer) = (Vec::new(), Vec::new());
            while client.wants_write() {
                client.write_tls(&mut sent).unwrap();
            }
            // One byte at a time, as a slow network may deliver them.
            for byte in sent.chunks(1) {
                session.receive(byte, &mut read).unwrap();
            }
            session.transmit(&mut answer);
            if sent.is_empty() && answer.is_empty() {
                return read;
            }
            let mut answer = &answer[..];
            while !answer.is_empty() {
                client.read_tls(&mut answer).unwrap();
                client.process_new_packets().unwrap();
            }
        }
    }

    #[test]
    fn a_client_and_a_server_talk_until_the_client_ends_it() {
        let (tls, mut client) = setup();
        let mut session = Session::new(&tls);
        client.writer().write_all(b"PING").unwrap();
        assert_eq!(exchange(&mut session, &mut client), b"PING");
        assert!(session.is_ready() && !session.has_ended());
        let long = vec![7; 100_000];
        let mut answer = Vec::new();
        session.seal(&long);
        session.transmit(&mut answer);
        let (mut answer, mut read) = (&answer[..], 0);
        while !answer.is_empty() {
            client.read_tls(&mut answer).unwrap();
            client.process_new_packets().unwrap();
            let mut reader = client.reader();
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                let length = chunk.len();
                read += length;
                reader.consume(length);
            }
        }
        assert_eq!(read, long.len());
        client.writer().write_all(b"QUIT").unwrap();
        client.send_close_notify();
        assert_eq!(exchange(&mut session, &mut client), b"QUIT");
        assert!(session.has_ended());
    }

    #[test]
    fn a_client_without_tls_is_recognised_by_its_first_byte() {
        let mut session = Session::new(&setup().0);
        let refused = session.receive(b"PING\r\n", &mut Vec::new());
        assert_eq!(refused, Err(SessionError::Plaintext));
    }
}
