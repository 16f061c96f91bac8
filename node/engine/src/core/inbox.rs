//! Sends requests to the cores that have their keys, and handles the mail of other cores.

use std::convert::Infallible;

use proto::codec;
use proto::frame::Header;
use proto::message::copies::Reply;
use proto::message::{Action, Answer, FailureCode, Message, ReplyTo, Request};
use proto::time::Now;

use super::Core;
use super::effect::Effect;
use super::frames::Sender;
use super::inbound::{self, Fate};
use super::mail::{Mail, Parcel};
use crate::cluster::formats::Format;
use crate::owner::Located;
use crate::owner::admission::{Refusal, Source};
use crate::request::{Asker, Taker, Terms, failure};
use crate::values::Values;

impl Core {
    /// Handles the mail of another core's turn.
    #[doc(hidden)]
    pub fn handle_parcel(&mut self, mut parcel: Parcel, now: Now) {
        self.now = now;
        let has_requests = matches!(parcel.mail.first(), Some(Mail::Request { .. }));
        let mut requests = Vec::with_capacity(if has_requests { parcel.mail.len() } else { 0 });
        for mail in parcel.mail {
            if let Mail::Request { terms, request } = mail {
                requests.push((terms, request.map_all(|span| parcel.values.get(span))));
            } else {
                self.serve_all_mailed(&mut requests);
                self.take_mail(mail, &parcel.values);
            }
        }
        self.serve_all_mailed(&mut requests);
        let Ok(()) = self.locate_and_serve(
            &mut parcel.reads,
            |owner, (_, key, slot)| owner.locate_in(Some(*slot), key),
            |core, &mut (ticket, key, _), located| {
                let asker = Asker::Front {
                    core: parcel.from,
                    ticket,
                };
                core.serve_mailed(&core.terms(asker), &mut Request::get(key), located)
            },
        );
        let [ended, _] = parcel.answers.lengths();
        if ended > 0 {
            self.handed_over.0 -= ended;
            self.handed_over.1 -= ended;
            self.outbox.push(Effect::Answers(parcel.answers));
        }
    }

    #[inline(always)]
    pub(super) fn mail_to_core(
        &mut self,
        core: u8,
        terms: Terms,
        mut request: Request<&[u8]>,
    ) -> Taker {
        if self.handed_over.1 >= self.config.operations_max {
            return self.refuse(Refusal::Failed(FailureCode::Overloaded), &terms, &request);
        }
        self.counters.mailbox_hops += 1;
        if terms.asker.is_client() {
            self.gateway.fences.note_mailed(request.slot());
        }
        self.handed_over.0 += usize::from(terms.asker.is_client());
        // The answer to a request of a batch does not come back as an answer.
        self.handed_over.1 += usize::from(!terms.asker.is_batched());
        // A read that has waited already keeps its deadline, so its terms travel with it.
        let is_new = terms.since == self.now.mono;
        match (terms.asker, &request.action) {
            (Asker::Front { ticket, .. }, Action::Get) if is_new => {
                self.outbox
                    .mail_read(core, ticket, request.key, request.slot());
            }
            _ => self.outbox.mail_request(core, terms, request),
        }
        Taker::Core
    }

    fn serve_all_mailed(&mut self, requests: &mut Vec<(Terms, Request<&[u8]>)>) {
        let Ok(()) = self.locate_and_serve(
            requests,
            |owner, (_, it)| {
                owner.locate_in(Some(it.slot.unwrap_or_else(|| it.key.slot())), &it.key)
            },
            |core, (terms, request), located| core.serve_mailed(terms, request, located),
        );
        requests.clear();
    }

    #[inline(always)]
    fn serve_mailed(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        located: &Located,
    ) -> Result<(), Infallible> {
        request.slot = located.slot;
        self.admit(Source::Mail, terms, request, located.probe(), None);
        Ok(())
    }

    fn take_mail(&mut self, mail: Mail, values: &Values) {
        match mail {
            Mail::Fence(core, fence) if core == self.config.core => {
                self.gateway.handle_fence(fence);
            }
            Mail::Fence(core, fence) => {
                if self.gateway.may_return_fence(core, fence) {
                    self.outbox.mail(core, Mail::Fence(core, fence));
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
            Mail::Reply { link, frames } => {
                let first = codec::frames(&frames).flatten().next();
                if first.is_some_and(|it| !inbound::ends_waits(it.header.kind)) {
                    self.outbox.note_slot();
                }
                self.outbox.relay(link, &frames);
            }
            Mail::Request { .. } => unreachable!("requests are served in batches"),
            Mail::Answer { asker, answer } => {
                self.pass_answer(asker, answer.map(|span| values.get(span)));
            }
            Mail::Later(ticket) => drop(self.outbox.push(Effect::Later(ticket))),
            Mail::Room(event) => self.pass_room_event(event),
            Mail::Grant(demand, is_wanted) => self.handle_grant(demand, is_wanted, self.now),
            Mail::Push(push) => drop(self.outbox.push(Effect::Push(push))),
            Mail::Leaving(host) => self.owner.handle_leaving(&host, self.now),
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
            Mail::View(view) => self.take_view(&view),
            Mail::Close { link, reason } => self.outbox.close(self.config.core, link, reason),
        }
    }

    /// Handles mail that another core's mailbox had no room for. Refuses requests, and drops
    /// frames, as a broken link would. Returns other mail, which must not be lost: a client
    /// waits for an answer.
    #[doc(hidden)]
    pub fn handle_returned_parcel(&mut self, mut parcel: Parcel, now: Now) -> Option<Parcel> {
        self.now = now;
        let Parcel { mail, reads, .. } = &mut parcel;
        mail.retain_mut(|mail| match mail {
            Mail::Request { terms, .. } => {
                let answer = Answer::Failed(failure(FailureCode::Overloaded));
                self.pass_answer(terms.asker, terms.settle(answer));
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
            | Mail::Level(..)
            | Mail::Clock(_)
            | Mail::View(_)
            | Mail::Close { .. } => true,
        });
        for (ticket, ..) in reads.drain(..) {
            let answer = Answer::Failed(failure(FailureCode::Overloaded));
            self.pass_answer(self.front(ticket), answer);
        }
        (!parcel.is_empty()).then_some(parcel)
    }

    /// Refuses a frame that has not reached its core. Returns the mail that takes its place.
    fn refuse_frame(&mut self, reply: ReplyTo, header: &Header, body: &[u8]) -> Option<Mail> {
        match inbound::rules(header.kind).when_full {
            Fate::Lost | Fate::Waits => {}
            Fate::BatchRefused => self.refuse_batch(reply, body),
            Fate::Refused => self
                .outbox
                .reply(reply, &Message::CopiesReply(Reply::Failed)),
            Fate::StreamRefused => match codec::decode(&self.config.params, header.kind, body) {
                Ok(Message::Append(append)) => {
                    let slots = append.records().map(|it| it.slot).collect();
                    return Some(Mail::Missed(reply, append.span, slots));
                }
                _ => self
                    .outbox
                    .reply(reply, &Message::CopiesReply(Reply::Failed)),
            },
        }
        None
    }

    pub(super) fn mail_others(&mut self, mail: impl Fn() -> Mail) {
        for core in (0..self.config.cores).filter(|it| *it != self.config.core) {
            self.outbox.mail(core, mail());
        }
    }
}
