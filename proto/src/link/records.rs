//! The TLS records of a link, through the unbuffered API of rustls. They are decrypted in the buffer
//! that has received them, and encrypted into the buffer that is sent.

use std::ops::Deref;

use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{CommonState, Error};

use super::inbox::Inbox;

pub(super) struct Records {
    connection: Connection,
    /// The received part of a record or of a handshake message. rustls keeps offsets into these bytes,
    /// so every call has to show them again.
    partial: Vec<u8>,
    /// The bytes for the peer.
    pub(super) sealed: Vec<u8>,
    pub(super) has_peer_closed: bool,
    has_failed: bool,
}

pub(super) enum Connection {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

enum Task<'a> {
    Open(&'a mut Inbox),
    Seal(&'a [u8]),
    Close,
}

impl Records {
    pub(super) fn new(connection: Connection) -> Self {
        let mut records = Self {
            connection,
            partial: Vec::new(),
            sealed: Vec::new(),
            has_peer_closed: false,
            has_failed: false,
        };
        // This takes the first message of a client.
        records.seal(&[]);
        records
    }

    /// Adds the plaintext of all whole records to `inbox`, and overwrites `received`.
    pub(super) fn open(&mut self, received: &mut [u8], inbox: &mut Inbox) -> Result<(), Error> {
        if !self.partial.is_empty() {
            return self.open_copy(received, inbox);
        }
        let rest = self.run(received, Task::Open(inbox))?;
        self.partial.extend_from_slice(rest);
        Ok(())
    }

    pub(super) fn open_copy(&mut self, received: &[u8], inbox: &mut Inbox) -> Result<(), Error> {
        self.partial.extend_from_slice(received);
        self.resume(Task::Open(inbox))
    }

    /// Drops the plaintext during the handshake, and after an error.
    pub(super) fn seal(&mut self, plaintext: &[u8]) {
        // Only received bytes cause errors, and `open` has seen all of them.
        let _ = self.resume(Task::Seal(plaintext));
    }

    pub(super) fn close(&mut self) {
        let _ = self.resume(Task::Close);
    }

    fn resume(&mut self, task: Task<'_>) -> Result<(), Error> {
        let mut bytes = std::mem::take(&mut self.partial);
        let rest = self.run(&mut bytes, task)?.len();
        bytes.drain(..bytes.len().saturating_sub(rest));
        if rest > 0 {
            self.partial = bytes;
        }
        Ok(())
    }

    /// Returns the received bytes that rustls still needs.
    fn run<'a>(&mut self, mut bytes: &'a mut [u8], mut task: Task<'_>) -> Result<&'a [u8], Error> {
        let mut result = Ok(());
        // After an error, rustls may be asked only for its alert.
        while !self.has_failed || self.wants_write() {
            let out = &mut self.sealed;
            let (used, step) = match &mut self.connection {
                Connection::Client(it) => task.step(it.process_tls_records(bytes), out),
                Connection::Server(it) => task.step(it.process_tls_records(bytes), out),
            };
            bytes = bytes.get_mut(used..).unwrap_or_default();
            match step {
                Ok(Step::Again) => {}
                Ok(Step::PeerClosed) => self.has_peer_closed = true,
                Ok(Step::Done) => break,
                Err(error) => (self.has_failed, result) = (true, Err(error)),
            }
        }
        if result.is_ok() && bytes.len() > PARTIAL_BYTES_MAX && !self.has_peer_closed {
            (self.has_failed, result) = (true, Err(Error::PeerSentOversizedRecord));
        }
        result.map(|()| &*bytes)
    }
}

impl Deref for Records {
    type Target = CommonState;

    fn deref(&self) -> &CommonState {
        match &self.connection {
            Connection::Client(it) => it,
            Connection::Server(it) => it,
        }
    }
}

enum Step {
    Again,
    PeerClosed,
    Done,
}

impl Task<'_> {
    /// Acts on a state of rustls. Also returns the number of received bytes that are used up.
    fn step<Side>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Side>,
        out: &mut Vec<u8>,
    ) -> (usize, Result<Step, Error>) {
        let mut used = status.discard;
        let step = status.state.and_then(|state| {
            match (state, self) {
                (ConnectionState::ReadTraffic(mut traffic), Self::Open(inbox)) => {
                    while let Some(record) = traffic.next_record().transpose()? {
                        inbox.extend(record.payload);
                        used = used.saturating_add(record.discard);
                    }
                }
                (ConnectionState::EncodeTlsData(mut data), _) => append(out, 0, |room| {
                    data.encode(room).map_err(|error| match error {
                        EncodeError::InsufficientSize(it) => EncryptError::InsufficientSize(it),
                        EncodeError::AlreadyEncoded => EncryptError::EncryptExhausted,
                    })
                })?,
                (ConnectionState::TransmitTlsData(data), _) => data.done(),
                (ConnectionState::PeerClosed, _) => return Ok(Step::PeerClosed),
                (ConnectionState::WriteTraffic(traffic), task) => {
                    return task.write(traffic, out).map(|()| Step::Done);
                }
                _ => return Ok(Step::Done),
            }
            Ok(Step::Again)
        });
        (used, step)
    }

    fn write<Side>(&self, mut to: WriteTraffic<'_, Side>, out: &mut Vec<u8>) -> Result<(), Error> {
        match self {
            Self::Open(_) => Ok(()),
            Self::Close => append(out, 0, |room| to.queue_close_notify(room)),
            // The short record comes first, so that the others begin anywhere within a page. On AMD's
            // Zen 3, a long copy from the start of a page to just behind a record's header is slow.
            Self::Seal(plaintext) => plaintext.rchunks(RECORD_BYTES).rev().try_for_each(|it| {
                let bytes = it.len().saturating_add(OVERHEAD_BYTES);
                append(out, bytes, |room| to.encrypt(it, room))
            }),
        }
    }
}

/// Gives `write` room for so many `bytes` at the end of `out`, and more if it asks for that.
fn append(
    out: &mut Vec<u8>,
    mut bytes: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>,
) -> Result<(), Error> {
    let start = out.len();
    loop {
        out.resize(start.saturating_add(bytes), 0);
        let written = write(out.get_mut(start..).unwrap_or_default());
        out.truncate(start.saturating_add(*written.as_ref().unwrap_or(&0)));
        match written {
            Ok(_) => return Ok(()),
            Err(EncryptError::InsufficientSize(it)) => bytes = it.required_size,
            Err(EncryptError::EncryptExhausted) => return Err(Error::EncryptError),
        }
    }
}

/// The most plaintext in a record.
pub(super) const RECORD_BYTES: usize = 16 * 1024;
/// The header, the content type and the tag of a record.
const OVERHEAD_BYTES: usize = 22;
/// The longest handshake message, with the headers of its records.
const PARTIAL_BYTES_MAX: usize = 64 * 1024;
