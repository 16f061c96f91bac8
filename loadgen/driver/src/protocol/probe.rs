//! Asks a node whether it serves, on a link of its own.
//!
//! A request of the load cannot tell that, because it may be waiting for another host. A ping waits for none.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proto::codec;
use proto::id::Id;
use proto::link::{Link, LinkConfig};
use proto::message::{Answer, FailureCode, Lookup, LookupMode, Message, RequestId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::dialect::SetupError;
use super::native::link_config;
use crate::plan::Target;

pub struct Probe {
    config: Arc<LinkConfig>,
    target: Target,
    /// The id of one of the node's own members, which it finds without asking others.
    member: Id,
    line: Option<Line>,
    /// The shortest time that a ping has taken.
    round_trip: Option<Duration>,
}

/// The reaction of a node to a probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sign {
    Serves,
    /// It runs, but takes no requests, as while it starts or stops.
    Refuses,
    Silent,
    /// Its host answers, but has no such process.
    Closed,
}

struct Line {
    stream: TcpStream,
    link: Link,
    awaits_pong: bool,
    awaits_lookup: bool,
    /// Whether the node has taken the last lookup, once one has been answered.
    is_member: Option<bool>,
}

impl Probe {
    pub fn new(identity: &Path, name: &str, member: Id) -> Result<Self, SetupError> {
        Ok(Self {
            config: link_config(identity)?,
            target: Target::parse(name, true)?,
            member,
            line: None,
            round_trip: None,
        })
    }

    /// The usual time for the next probe, unless that needs a handshake.
    pub fn usual_time(&self) -> Option<Duration> {
        self.round_trip.filter(|_| self.line.is_some())
    }

    pub async fn ask(&mut self) -> Sign {
        loop {
            let was_linked = self.line.is_some();
            // The kernel's pauses between retransmissions double, so an old link would show a return late.
            let limit = if was_linked {
                SILENCE_MAX
            } else {
                HANDSHAKE_MAX
            };
            let asked = timeout(limit, self.exchange()).await;
            return match asked
                .map_err(io::Error::from)
                .flatten()
                .map_err(|it| it.kind())
            {
                Ok(sign) => sign,
                Err(io::ErrorKind::TimedOut) => Sign::Silent,
                // A node may close a link and live on.
                Err(_) if was_linked => continue,
                Err(io::ErrorKind::ConnectionRefused) => Sign::Closed,
                Err(_) => Sign::Silent,
            };
        }
    }

    /// Returns when the link has ended. The wait may be cancelled.
    pub async fn await_end(&mut self) {
        let Some(line) = &mut self.line else {
            return std::future::pending().await;
        };
        while line.receive().await.is_ok() {}
        self.line = None;
    }

    async fn exchange(&mut self) -> io::Result<Sign> {
        let mut line = match self.line.take() {
            Some(line) => line,
            None => self.dial().await?,
        };
        let began = Instant::now();
        let sign = line.ask(self.member).await?;
        self.round_trip = Some(
            began
                .elapsed()
                .min(self.round_trip.unwrap_or(Duration::MAX)),
        );
        self.line = Some(line);
        Ok(sign)
    }

    async fn dial(&self) -> io::Result<Line> {
        // The kernel would repeat a lost dial only after a second.
        let limit = self
            .round_trip
            .map_or(SILENCE_MAX, |it| DIAL_SLACK + 2 * it);
        let stream = timeout(limit, TcpStream::connect(self.target.address)).await??;
        stream.set_nodelay(true)?;
        let link = Link::dial(&self.config, self.target.node.as_ref()).map_err(io::Error::other)?;
        Ok(Line {
            stream,
            link,
            awaits_pong: false,
            awaits_lookup: false,
            is_member: None,
        })
    }
}

impl Line {
    async fn ask(&mut self, target: Id) -> io::Result<Sign> {
        if !std::mem::replace(&mut self.awaits_lookup, true) {
            let lookup = Message::Lookup(Lookup {
                target,
                mode: LookupMode::Cached,
            });
            codec::encode(self.link.outbox(), RequestId(0), &lookup);
        }
        codec::encode(self.link.outbox(), RequestId(1), &Message::Ping);
        self.awaits_pong = true;
        while self.awaits_pong {
            let mut out = Vec::new();
            self.link.transmit(&mut out);
            self.stream.write_all(&out).await?;
            self.receive().await?;
        }
        Ok(if self.is_member == Some(true) {
            Sign::Serves
        } else {
            Sign::Refuses
        })
    }

    async fn receive(&mut self) -> io::Result<()> {
        let mut bytes = [0; 2_048];
        let count @ 1.. = self.stream.read(&mut bytes).await? else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        self.link
            .receive(&bytes[..count])
            .map_err(io::Error::other)?;
        let Some(params) = self.link.peer_hello().map(|it| it.params.clone()) else {
            return Ok(());
        };
        while let Some(frame) = self.link.poll_frame() {
            match codec::decode(&params, frame.header.kind, frame.body).map_err(io::Error::other)? {
                Message::Answer(answer) => {
                    self.awaits_lookup = false;
                    self.is_member = Some(
                        !matches!(answer, Answer::Failed(it) if it.code == FailureCode::NotMember),
                    );
                }
                Message::Pong => self.awaits_pong = false,
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
        Ok(())
    }
}

/// The node would log a link that just breaks.
impl Drop for Line {
    fn drop(&mut self) {
        let mut out = Vec::new();
        self.link.close();
        self.link.transmit(&mut out);
        let _ = self.stream.try_write(&out);
    }
}

const SILENCE_MAX: Duration = Duration::from_secs(1);
const HANDSHAKE_MAX: Duration = Duration::from_secs(4);
const DIAL_SLACK: Duration = Duration::from_millis(100);
