//! Passes each frame of a peer or native client to the shard that it concerns, where `requests` decodes it.
//! If a peer breaks the rules, its link is closed with the reason.
//!
//! Some functions are never inlined. Otherwise the tuned build makes one function of a megabyte out
//! of all this, and needs up to half an hour to compile it.

mod answers;
mod greeting;
mod requests;

use std::convert::Infallible;

use proto::chord::Misbehaviour;
use proto::codec::{self, kind};
use proto::frame::{Frame, Header, RELAYED};
use proto::message::level::Format;
use proto::message::{Message, ReplyTo, Request, Role};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use smallvec::SmallVec;
use thiserror::Error;

use super::Core;
use super::inbound::{self, Home};
use super::mail::Mail;
use crate::ids::Origin;
use crate::request::AHEAD_MAX;

/// A message that its sender may not send (the peer's fault).
#[derive(Debug, Error)]
pub enum BrokenRule {
    /// The frame's body is not a valid message of its kind.
    #[error(transparent)]
    Decode(#[from] codec::DecodeError),
    /// The sender has no right to send this message.
    #[error(transparent)]
    Misbehaviour(#[from] Misbehaviour),
}

/// The sender of a frame, and where the answer goes.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) reply: ReplyTo,
    pub(super) name: &'a NodeName,
    pub(super) role: Role,
}

impl Sender<'_> {
    /// Whether the sender is a node that cannot reach the owner.
    fn relays(&self, header: &Header) -> bool {
        self.role == Role::Node && header.flags & RELAYED != 0
    }
}

impl Core {
    /// Handles frames from a link that this shard accepted, and returns their number. `from` and
    /// `role` are those in the sender's certificate. The link has checked that this role may send
    /// frames of these kinds.
    pub fn handle_frames<'a>(
        &mut self,
        link: u64,
        from: &NodeName,
        role: Role,
        frames: impl IntoIterator<Item = Frame<'a>>,
        now: Now,
    ) -> usize {
        self.now = now;
        if role == Role::Node && !Origin::of(link).is_tunnel() {
            self.peers.handle_requests(from);
        }
        let shard = self.config.thread;
        let sender = |header: &Header| Sender {
            reply: ReplyTo {
                shard,
                link,
                request: header.request,
            },
            name: from,
            role,
        };
        let serve = |core: &mut Self, requests: &mut [(Header, Request<&[u8]>)]| {
            let Ok(()) = core.handle_batch(
                requests,
                |(_, it)| &it.key,
                |core, (header, request), located| {
                    request.slot = located.slot;
                    core.take_sent(&sender(header), header, request, located.probe());
                    Ok::<_, Infallible>(())
                },
            );
        };
        let (mut requests, mut count) = (SmallVec::<[_; AHEAD_MAX]>::new(), 0);
        for Frame { header, body, .. } in frames {
            count += 1;
            if kind::is_on_key(header.kind)
                && let Ok(Message::Request(request)) =
                    codec::decode(&self.config.params, &header, body)
            {
                requests.push((header, request));
            } else {
                serve(self, &mut requests);
                requests.clear();
                self.route_frame(&sender(&header), header, body);
            }
        }
        serve(self, &mut requests);
        self.counters.frames_in += count as u64;
        count
    }

    /// Handles a frame that is no request on a key, or passes it to the shard that it concerns.
    pub(super) fn route_frame(&mut self, sender: &Sender<'_>, header: Header, body: &[u8]) {
        if header.kind == kind::LEVEL {
            self.note_level(&header, body);
        }
        let Some(home) = self.home(&header) else {
            return self.take_frame(sender, &header, body);
        };
        let mail = Mail::Frame {
            reply: sender.reply,
            from: sender.name.clone(),
            role: sender.role,
            header,
            body: body.to_vec(),
        };
        self.outbox.mail(home, mail);
    }

    /// Takes over a peer's level before the next frames, which may have names. Shard 0 answers.
    #[cold]
    fn note_level(&mut self, header: &Header, body: &[u8]) {
        if let Ok(Message::Level(report)) = codec::decode(&self.config.params, header, body) {
            self.steer_formats(|it| it.tell(Format::Names, |it| it.handle_level(report.level)));
        }
    }

    /// The shard that handles a request, if it is another one.
    fn home(&self, header: &Header) -> Option<u8> {
        let id = header.request;
        let named = u8::try_from(id.instance()).unwrap_or(0);
        let home = match inbound::rules(header.kind).home {
            Home::Any => return None,
            Home::Ring => 0,
            Home::Asker => id.shard(),
            Home::Named => Some(named).filter(|it| *it < self.config.shards)?,
            Home::Thread => named,
            Home::Slot => Slot::new(id.instance()).shard(self.config.shards),
        };
        (home != self.config.thread && self.running.contains(home)).then_some(home)
    }
}
