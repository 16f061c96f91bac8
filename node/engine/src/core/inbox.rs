//! Sends requests to the shards that have their keys, and handles the mail of other shards.

use proto::codec;
use proto::frame::Header;
use proto::message::copies::Response;
use proto::message::level::Format;
use proto::message::{FailureCode, Message, ReplyTo, Request};
use proto::time::Now;

use super::Core;
use super::effect::Effect;
use super::frames::Sender;
use super::inbound::{self, Fate};
use super::mail::{Mail, Parcel};
use crate::owner::admission::Refusal;
use crate::request::{Asker, Taker, Terms};
use crate::values::Values;

impl Core {
    /// Handles the mail of another shard's turn.
    pub fn handle_parcel(&mut self, parcel: Parcel, now: Now) {
        self.now = now;
        self.note_parcel(&parcel);
        let mut mail = parcel.mail.into_iter();
        while let rest @ [first, ..] = mail.as_slice() {
            // Request batches in a row are served together, so that the cache misses of several connections overlap.
            if let Mail::RequestBatch(first) = first {
                let row = rest.iter().map_while(Mail::as_request_batch);
                let row = row.take_while(|it| it.votes == first.votes);
                let request_batches = row.clone().count();
                let mut entries = &parcel.values.0[first.start..];
                let served = self.with_votes(&first.votes, |core| {
                    core.serve_request_batches(None, row, &mut entries)
                });
                served.expect("another shard has encoded the runs");
                mail.nth(request_batches - 1);
            } else if let Some(other) = mail.next() {
                self.take_mail(other, &parcel.values);
            }
        }
        let ended = parcel.answers.len();
        if ended > 0 {
            self.handed_over.0 -= ended;
            self.handed_over.1 -= ended;
            self.outbox.push(Effect::Answers(parcel.answers));
        }
    }

    pub(super) fn note_parcel(&mut self, parcel: &Parcel) {
        if let Some(place) = parcel.place {
            self.parcels_handled[usize::from(place.from)] = place.number;
        }
    }

    #[inline(always)]
    pub(super) fn mail_to_shard(
        &mut self,
        shard: u8,
        terms: &Terms,
        request: &mut Request<&[u8]>,
    ) -> Taker {
        if self.handed_over.1 >= self.config.operations_max {
            return self.refuse(Refusal::Failed(FailureCode::Overloaded), terms, request);
        }
        if terms.asker.is_client() {
            self.gateway.fences.note_mailed(request.slot());
        }
        self.handed_over.0 += usize::from(terms.asker.is_client());
        // The answer to a request of a peer's request batch does not come back as an answer.
        self.handed_over.1 += usize::from(!terms.asker.is_batched());
        self.outbox
            .parcel(shard)
            .add_request(terms, &self.owner.votes, request);
        Taker::OtherShard
    }

    pub(super) fn take_mail(&mut self, mail: Mail, values: &Values) {
        match mail {
            Mail::Fence(shard, fence) if shard == self.config.thread => {
                self.gateway.handle_fence(fence);
            }
            Mail::Fence(shard, fence) => {
                if self.gateway.may_return_fence(shard, fence, &self.owner) {
                    self.outbox.mail(shard, Mail::Fence(shard, fence));
                }
            }
            Mail::Rumour(rumour) => self.take_rumour(&self.config.name.clone(), None, rumour),
            Mail::LookupEnd(message) => match *message {
                Message::Found(found) => {
                    let taken = self.router.handle_found(&self.config.name, found, self.now);
                    self.counters.misbehaviours += u64::from(taken.is_err());
                }
                Message::LookupFailed(failed) => {
                    self.router.handle_lookup_failed(&failed, self.now);
                }
                _ => unreachable!("the router tells only the ends of lookups"),
            },
            Mail::Frame {
                reply,
                from,
                role,
                header,
                body,
            } => {
                let name = &from;
                self.take_frame(&Sender { reply, name, role }, &header, &body);
            }
            Mail::Reply { link, frames } => self.outbox.relay((self.config.thread, link), frames),
            Mail::RequestBatch(_) => unreachable!("runs are served together"),
            Mail::Answer { asker, answer } => {
                self.pass_answer(asker, &answer.map(|span| values.get(span)));
            }
            Mail::Later(ticket) => self.outbox.push(Effect::Later(ticket)),
            Mail::Room(event) => self.outbox.tell_room(event),
            Mail::Grant(demand, is_wanted) => self.handle_grant(demand, is_wanted, self.now),
            Mail::Push(push) => self.outbox.push(Effect::Push(push)),
            Mail::Leaving(host) => self.owner.handle_leaving(&host, self.now),
            Mail::Gone(hosts) => self.take_gone(hosts),
            Mail::Missed(to, span, slots) => self.owner.handle_missed(to, span, slots),
            Mail::Forwarder(host) => drop(self.owner.forwarders.insert(host)),
            Mail::Level(format, level) => {
                self.steer_formats(|it| it.tell(format, |it| it.raise(level)));
                if format == Format::Names {
                    self.owner.handle_level(level, self.now);
                }
            }
            Mail::Clock(verdict) => {
                self.steer_clock(|clock, now| clock.handle_verdict(verdict, now));
            }
            Mail::Scan(id, scan) => self.take_own_scan(id, scan),
            Mail::Page(id, page) => self
                .scans
                .handle_page(id, &self.config.name, page, self.now),
            Mail::Joiners(joiners) => self.owner.expect_joiners(&joiners, self.now),
            Mail::Voted => self.begin_seconding(),
            Mail::Seconded => self.count_seconded(),
            Mail::View(view) => self.take_view(&view),
            Mail::Running(running) => self.running = self.running.max(running),
            Mail::History(history) => self.take_history(history),
            Mail::Straggler(until) => self.gateway.expect_straggler(until),
            Mail::Close { link, reason } => self.outbox.close(self.config.thread, link, reason),
        }
    }

    /// Handles mail that another shard's mailbox had no room for. Refuses requests, and drops
    /// frames, as a broken link would. Returns other mail, which must not be lost: a client
    /// waits for an answer.
    pub fn handle_returned_parcel(&mut self, mut parcel: Parcel, now: Now) -> Option<Parcel> {
        self.now = now;
        parcel.mail.retain_mut(|mail| match mail {
            Mail::RequestBatch(request_batch) => {
                let answer = request_batch.terms.refusal(FailureCode::Overloaded);
                for entry in request_batch.entries(&parcel.values) {
                    self.pass_answer(request_batch.terms.asker.with_id(entry.id), &answer);
                }
                false
            }
            Mail::Frame {
                reply,
                header,
                body,
                ..
            } => {
                let waits = matches!(inbound::rules(header.kind).when_full, Fate::Waits);
                let refusal = self.refuse_frame(*reply, header, body);
                refusal.map(|it| *mail = it).is_some() || waits
            }
            Mail::Reply { frames, .. } => codec::frames(frames)
                .flatten()
                .any(|it| inbound::ends_waits(it.header.kind)),
            Mail::Scan(..)
            | Mail::Page(..)
            | Mail::Push(_)
            | Mail::Fence(..)
            | Mail::Rumour(_)
            | Mail::LookupEnd(_) => false,
            Mail::Answer { .. }
            | Mail::Forwarder(_)
            | Mail::Missed(..)
            | Mail::Later(_)
            | Mail::Room(_)
            | Mail::Grant(..)
            | Mail::Leaving(_)
            | Mail::Gone(_)
            | Mail::Level(..)
            | Mail::Clock(_)
            | Mail::Joiners(_)
            | Mail::Voted
            | Mail::Seconded
            | Mail::View(_)
            | Mail::Running(_)
            | Mail::History(_)
            | Mail::Straggler(_)
            | Mail::Close { .. } => true,
        });
        (!parcel.is_empty()).then_some(parcel)
    }

    /// Refuses a frame that has not reached its shard. Returns the mail that takes its place.
    fn refuse_frame(&mut self, reply: ReplyTo, header: &Header, body: &[u8]) -> Option<Mail> {
        let failed = Message::CopiesResponse(Response::Failed);
        match inbound::rules(header.kind).when_full {
            Fate::Lost | Fate::Waits => {}
            Fate::RequestBatchRefused => {
                for entry in codec::request_batch::entries(body) {
                    self.refuse_entry(Asker::Gateway(reply).with_id(entry.id));
                }
            }
            Fate::Refused => self.outbox.reply(reply, &failed),
            Fate::StreamRefused => match codec::split_append(header.kind, body) {
                Ok((span, records)) => {
                    let slots = records.iter().map(codec::Appended::slot).collect();
                    return Some(Mail::Missed(reply, span, slots));
                }
                Err(_) => self.outbox.reply(reply, &failed),
            },
        }
        None
    }
}
