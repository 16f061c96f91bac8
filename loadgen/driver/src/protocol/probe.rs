//! Asks a node whether it serves, and whether it finds the other nodes, on links of its own.
//!
//! A request of the load cannot tell that, because it may be waiting for another host. A ping waits for none.
//! With it goes a lookup of one of the node's own members, which the node finds without asking others. Its answer
//! names that member's predecessor, and so tells of nodes that have joined.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proto::codec;
use proto::id::Id;
use proto::link::{Link, LinkConfig};
use proto::message::{Answer, FailureCode, Lookup, LookupMode, Message, RequestId};
use proto::peer::Peer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::dialect::SetupError;
use super::native::link_config;
use crate::plan::Target;
use crate::plan::owners::Reach;

pub struct Probe {
    config: Arc<LinkConfig>,
    target: Target,
    line: Option<Line>,
    news: News,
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

/// The things that the node has told besides its signs.
#[derive(Default)]
pub struct News {
    /// The members that its answers have named, until the caller takes them.
    pub named: Vec<Peer>,
    /// The number of its latest lookups that have found the member which was asked for.
    pub found_in_a_row: usize,
    /// Whether it has closed the last link in good order, which a killed node cannot do.
    pub has_said_goodbye: bool,
}

/// The reaction of a node's host to a dial. The kernel answers it even while the node stands still.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Knock {
    Answered,
    Unanswered,
    /// This machine has no way to the host's network.
    NoRoute,
}

struct Wire {
    stream: TcpStream,
    link: Link,
}

/// A link that lasts from one probe to the next.
struct Line {
    wire: Wire,
    awaits_pong: bool,
    /// The member whose lookup has no answer yet.
    awaited: Option<Id>,
    /// Whether the node has taken the last lookup, once one has been answered.
    is_member: Option<bool>,
}

impl Probe {
    pub fn new(identity: &Path, name: &str) -> Result<Self, SetupError> {
        Ok(Self {
            config: link_config(identity)?,
            target: Target::parse(name, true)?,
            line: None,
            news: News::default(),
            round_trip: None,
        })
    }

    pub const fn target(&self) -> &Target {
        &self.target
    }

    pub const fn news(&mut self) -> &mut News {
        &mut self.news
    }

    /// Dials the host when the future is awaited, which may be while a probe waits.
    pub fn knock(&self) -> impl Future<Output = Knock> + use<> {
        let (address, limit) = (self.target.address, self.dial_limit());
        async move {
            match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(_)) => Knock::Answered,
                Ok(Err(error)) => match error.kind() {
                    io::ErrorKind::ConnectionRefused => Knock::Answered,
                    io::ErrorKind::NetworkUnreachable | io::ErrorKind::NetworkDown => {
                        Knock::NoRoute
                    }
                    _ => Knock::Unanswered,
                },
                Err(_) => Knock::Unanswered,
            }
        }
    }

    /// A probe of the same node, with another link.
    #[must_use]
    pub fn twin(&self) -> Self {
        Self {
            config: Arc::clone(&self.config),
            target: self.target.clone(),
            line: None,
            news: News::default(),
            round_trip: None,
        }
    }

    /// Has the node look up these `members`, one of each living node. A lookup without the cache finds its member only
    /// if that member answers.
    pub async fn reach(&self, members: &[Id]) -> Reach {
        let count = async { self.dial().await?.reach(members).await };
        let reach = timeout(SILENCE_MAX, count).await;
        reach.ok().and_then(Result::ok).unwrap_or(Reach::Unknown)
    }

    /// The usual time for the next probe, unless that needs a handshake.
    pub fn usual_time(&self) -> Option<Duration> {
        self.round_trip.filter(|_| self.line.is_some())
    }

    /// `member` has to be one of the node's own.
    pub async fn ask(&mut self, member: Id) -> Sign {
        loop {
            let was_linked = self.line.is_some();
            // The kernel's pauses between retransmissions double, so an old link would show a return late.
            let limit = if was_linked {
                SILENCE_MAX
            } else {
                HANDSHAKE_MAX
            };
            let asked = timeout(limit, self.exchange(member)).await;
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
        while line.receive(&mut self.news).await.is_ok() {}
        self.line = None;
    }

    async fn exchange(&mut self, member: Id) -> io::Result<Sign> {
        let mut line = match self.line.take() {
            Some(line) => line,
            None => Line {
                wire: self.dial().await?,
                awaits_pong: false,
                awaited: None,
                is_member: None,
            },
        };
        let began = Instant::now();
        let sign = line.ask(member, &mut self.news).await?;
        self.news.has_said_goodbye = false;
        self.round_trip = Some(
            began
                .elapsed()
                .min(self.round_trip.unwrap_or(Duration::MAX)),
        );
        self.line = Some(line);
        Ok(sign)
    }

    /// The kernel would repeat a lost dial only after a second.
    fn dial_limit(&self) -> Duration {
        self.round_trip
            .map_or(SILENCE_MAX, |it| DIAL_SLACK + 2 * it)
    }

    async fn dial(&self) -> io::Result<Wire> {
        let stream = timeout(self.dial_limit(), TcpStream::connect(self.target.address)).await??;
        stream.set_nodelay(true)?;
        let link = Link::dial(&self.config, self.target.node.as_ref()).map_err(io::Error::other)?;
        Ok(Wire { stream, link })
    }
}

impl Line {
    async fn ask(&mut self, target: Id, news: &mut News) -> io::Result<Sign> {
        if self.awaited.is_none() {
            self.awaited = Some(target);
            let lookup = Message::Lookup(Lookup {
                target,
                mode: LookupMode::Cached,
            });
            codec::encode(self.wire.link.outbox(), RequestId(0), &lookup);
        }
        codec::encode(self.wire.link.outbox(), RequestId(1), &Message::Ping);
        self.awaits_pong = true;
        while self.awaits_pong {
            self.wire.flush().await?;
            self.receive(news).await?;
        }
        Ok(if self.is_member == Some(true) {
            Sign::Serves
        } else {
            Sign::Refuses
        })
    }

    async fn receive(&mut self, news: &mut News) -> io::Result<()> {
        let received = self.wire.read(|_, answer| match answer {
            Some(answer) => {
                news.note(self.awaited.take(), &answer);
                self.is_member = Some(
                    !matches!(answer, Answer::Failed(it) if it.code == FailureCode::NotMember),
                );
            }
            None => self.awaits_pong = false,
        });
        let received = received.await;
        news.has_said_goodbye |= self.wire.link.peer_has_closed();
        received
    }
}

impl Wire {
    /// Returns only when enough lookups have ended to decide.
    async fn reach(&mut self, members: &[Id]) -> io::Result<Reach> {
        for (number, target) in (0..).zip(members) {
            let lookup = Message::Lookup(Lookup {
                target: *target,
                mode: LookupMode::Recursive,
            });
            codec::encode(self.link.outbox(), RequestId(number), &lookup);
        }
        let (mut found, mut missed) = (0, 0);
        while 2 * found < members.len() {
            if 2 * missed > members.len() {
                return Ok(Reach::Minority);
            }
            self.flush().await?;
            self.read(|id, answer| match answer {
                Some(Answer::Owner(it)) if members.get(id.0 as usize) == Some(&it.owner.id()) => {
                    found += 1;
                }
                Some(Answer::Failed(it)) if it.code != FailureCode::TooFewHosts => {}
                _ => missed += 1,
            })
            .await?;
        }
        Ok(Reach::Majority)
    }

    async fn flush(&mut self) -> io::Result<()> {
        let mut out = Vec::new();
        self.link.transmit(&mut out);
        self.stream.write_all(&out).await
    }

    /// Reads once, and calls `take` for each answer. A pong is `None`.
    async fn read(
        &mut self,
        mut take: impl FnMut(RequestId, Option<Answer<&[u8]>>),
    ) -> io::Result<()> {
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
            match codec::decode(&params, &frame.header, frame.body).map_err(io::Error::other)? {
                Message::Answer(answer) => take(frame.header.request, Some(answer)),
                Message::Pong => take(frame.header.request, None),
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
        Ok(())
    }
}

impl News {
    fn note(&mut self, asked: Option<Id>, answer: &Answer<&[u8]>) {
        let streak = std::mem::take(&mut self.found_in_a_row);
        if let Answer::Owner(found) = answer {
            self.named.push(found.owner.clone());
            self.named.extend(found.predecessor.clone());
            if Some(found.owner.id()) == asked {
                self.found_in_a_row = streak + 1;
            }
        }
    }
}

/// The node would log a link that just breaks.
impl Drop for Wire {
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
