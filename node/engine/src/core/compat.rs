//! The released entry points of a core: its setters, and its effects and mail in their released form.

use proto::codec::{self, kind};
use proto::doubt::DoubtRules;
use proto::frame::{Frame, Header};
use proto::kademlia::KademliaConfig;
use proto::key::Key;
use proto::message::level::FormatLevel;
use proto::message::scan::Tally;
use proto::message::{Answer, Message, ReplyTo, Request, RequestId, Role};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use redis_commands::lua::Stopwatch;
use storage::store::Eviction;
use storage::wal::recovery::FoundFile;

use super::Core;
use super::effect::Effect;
use super::frames::format_of;
use super::mail::{Fence, Mail, Parcel};
use crate::cluster::formats::Format;
use crate::compat::mail as released;
use crate::compat::output::Output;
use crate::owner::{LocalRead, Located, Prepared};
use crate::request::{Asker, check_name};

impl Core {
    /// Notes the setting `replication` of a host that this core has dialled.
    pub fn handle_replication(&mut self, host: &NodeName, replication: u8, now: Now) {
        self.note_copies_wanted(host, replication, now);
    }

    /// Whether this core serves a key now.
    #[must_use]
    pub fn serves(&self, key: &Key) -> bool {
        self.owner.is_serving(&mut Request::<()>::get(*key))
    }

    /// Like [`Core::recover_with`], for a log that is not encrypted.
    pub fn recover(&mut self, files: &[FoundFile], now: Now) {
        self.recover_with(files, None, now);
    }

    /// The first pass over the keys that a turn reads or writes: see [`crate::owner::Owner::prepare`].
    #[inline]
    #[must_use]
    pub fn prepare(&self, key: &Key) -> Prepared {
        self.owner.prepare(key)
    }

    /// The fast path of a read, after the key was prepared: see [`crate::owner::Owner::read_local`].
    #[inline]
    pub fn read_local(&mut self, prepared: Prepared, key: &Key, now: Now) -> LocalRead<'_> {
        self.read_located(
            &Located {
                prepared,
                slot: None,
            },
            key,
            now,
        )
    }

    /// Routes by buckets instead of fingers. Call this before any input.
    pub fn use_kademlia(&mut self, config: KademliaConfig) {
        self.choose_routing(Some(config), false);
    }

    /// Chooses fingers or contacts by their round trips. Call this before any input, and after
    /// [`Core::use_kademlia`].
    pub fn use_proximity(&mut self) {
        self.choose_routing(None, true);
    }

    /// Makes the core a cache. Call this before any input.
    pub fn set_eviction(&mut self, policy: Eviction) {
        self.owner.set_eviction(policy);
    }

    /// Limits programs by their processor time instead of by their steps.
    pub fn set_stopwatch(&mut self, stopwatch: Stopwatch) {
        self.owner.programs.stopwatch = Some(stopwatch);
    }

    /// Sets the level for format 3 that an earlier process has stored. Call this before any input.
    pub fn restore_level(&mut self, level: FormatLevel) {
        self.restore(Format::Names, level);
    }

    /// Sets the stored level for format 4. Call this before any input.
    pub fn restore_rank_level(&mut self, level: FormatLevel) {
        self.restore(Format::Ranks, level);
    }

    /// Sets the stored level for format 5. Call this before any input.
    pub fn restore_delta_level(&mut self, level: FormatLevel) {
        self.restore(Format::Deltas, level);
    }

    /// An earlier process has stored `FormatLevel::Founding`, whichever level came later. Call this
    /// before any input.
    pub fn restore_founder(&mut self) {
        self.owner.handle_level(FormatLevel::Founding, self.now);
    }

    /// Any host can be a peer. Call this after [`Core::restore_level`], and before
    /// [`Core::set_doubt_rules`] and any input.
    pub const fn set_open(&mut self, is_open: bool) {
        self.choose_open(is_open);
    }

    /// Replaces [`DoubtRules::standard`]. Call this before any input.
    pub fn set_doubt_rules(&mut self, rules: DoubtRules) {
        self.choose_doubt_rules(rules);
    }

    /// Lets commands that can only read skip the confirmation by a majority.
    pub fn set_local_reads(&mut self, is_local: bool) {
        self.owner.reads_locally = is_local;
    }

    /// The log may lack writes that this host has acknowledged, so its copies count for no majority
    /// until they are mirrored. Call this before any input, at each start until
    /// [`Core::has_distrusted`] is true.
    pub fn distrust_copies(&mut self) {
        self.owner.memberships.distrusts = true;
    }

    /// Whether copies have ranks: the ring writes format 4.
    #[must_use]
    pub const fn has_ranks(&self) -> bool {
        self.capabilities.has_ranks
    }

    /// The next effect. Call this until it returns `None` at the end of a turn: the records that
    /// the turn has appended to the log then become one batch.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.poll_effect().map(|it| self.to_output(it))
    }

    /// The next effect in the middle of a turn: like [`Core::poll_output`], but the log's batch
    /// stays open.
    pub fn poll_decided(&mut self) -> Option<Output> {
        self.poll_decided_effect().map(|it| self.to_output(it))
    }

    /// Handles the mail of another core's turn.
    pub fn handle_mail(&mut self, parcel: released::Parcel, now: Now) {
        let parcel =
            self.take_released_parcel(parcel, |it, to, answer| it.outbox.answer(to, answer), now);
        self.handle_parcel(parcel, now);
    }

    /// Handles mail that another core's mailbox had no room for. Refuses requests, and drops
    /// frames, as a broken link would. Returns other mail, which must not be lost: a client
    /// waits for an answer.
    pub fn handle_undelivered(
        &mut self,
        parcel: released::Parcel,
        now: Now,
    ) -> Option<released::Parcel> {
        let parcel = self.take_released_parcel(parcel, Self::pass_answer, now);
        let kept = self.handle_returned_parcel(parcel, now)?;
        Some(self.to_released_parcel(kept))
    }

    fn to_output(&self, effect: Effect) -> Output {
        match effect {
            Effect::Send { to, frames } => Output::Send { to, frames },
            Effect::EndIfStuck { peer, silence } => Output::EndIfStuck { peer, silence },
            Effect::Reply { link, frames } => Output::Reply { link, frames },
            Effect::Answers(answers) => Output::Answers(answers),
            Effect::Later(ticket) => Output::Later(ticket),
            Effect::Push(push) => Output::Push(push),
            Effect::Admin { ticket, answer } => Output::Admin { ticket, answer },
            Effect::Mail { to, parcel } => Output::Mail {
                to,
                parcel: self.to_released_parcel(parcel),
            },
            Effect::Disk(job) => Output::Disk(job),
            Effect::Level(level) => Output::Level(level),
            Effect::Close { link, reason } => Output::Close { link, reason },
        }
    }

    fn to_released_parcel(&self, parcel: Parcel) -> released::Parcel {
        let mut old = released::Parcel {
            from: self.config.core,
            answers: parcel.answers,
            ..released::Parcel::default()
        };
        for mut mail in parcel.mail {
            // The released mail cannot tell this. The other cores then claim and serve early, and wait for a
            // forgotten host, as in that release.
            if matches!(
                mail,
                Mail::Joiners(_) | Mail::Voted | Mail::Seconded | Mail::Gone(_)
            ) {
                continue;
            }
            if let Mail::Answer { answer, .. } = &mut mail {
                *answer = answer
                    .clone()
                    .map(|it| old.values.add(parcel.values.get(it)));
            }
            let Mail::RequestBatch(request_batch) = mail else {
                old.mail.push(self.to_released_mail(mail));
                continue;
            };
            for entry in request_batch.entries(&parcel.values) {
                let request = entry.request().expect("this core has encoded it");
                let terms = request_batch.terms.with_id(entry.id);
                // A read that has waited already keeps its deadline, so its terms travel with it.
                if let Asker::Front { ticket, .. } = terms.asker
                    && entry.kind == kind::GET
                    && terms.since == self.now.mono
                {
                    old.reads.push((ticket, entry.key, entry.slot));
                    continue;
                }
                old.mail.push(released::Mail::Request {
                    terms,
                    request: request.map_all(|it| old.values.add(it)),
                });
            }
        }
        old
    }

    /// `refuse` answers the requests that no request batch can hold.
    fn take_released_parcel(
        &mut self,
        old: released::Parcel,
        refuse: fn(&mut Self, Asker, &Answer<&[u8]>),
        now: Now,
    ) -> Parcel {
        self.now = now;
        let (core, mut parcel) = (old.from, Parcel::default());
        (parcel.values.0, parcel.answers) = (old.values.0.clone(), old.answers);
        for mail in old.mail {
            if let released::Mail::Request { terms, request } = mail {
                let request = request.map_all(|it| old.values.get(it));
                match check_name(&request) {
                    Ok(()) => parcel.add_request(&terms, &request),
                    Err(failed) => refuse(self, terms.asker, &terms.settle(Answer::Failed(failed))),
                }
            } else {
                parcel.mail.extend(self.to_mail(mail));
            }
        }
        for (ticket, key, _) in old.reads {
            let terms = self.terms(Asker::Front { core, ticket });
            parcel.add_request(&terms, &Request::get(key));
        }
        parcel
    }

    #[rustfmt::skip]
    fn to_released_mail(&self, mail: Mail) -> released::Mail {
        use released::Mail as Old;
        let (mut frame, id) = (Vec::new(), RequestId::default());
        match mail {
            Mail::Frame { reply, from, role, header, body } => return Old::Frame { reply, from, role, header, body },
            Mail::Reply { link, frames } => return Old::Reply { link, frames },
            Mail::RequestBatch(_) => unreachable!("the parcel has its entries"),
            Mail::Answer { asker, answer } => return Old::Answer { asker, answer },
            Mail::Later(ticket) => return Old::Later(ticket),
            Mail::Push(push) => return Old::Push(push),
            Mail::Missed(to, span, slots) => return Old::Missed(to, span, slots),
            Mail::Forwarder(host) => return Old::Ward(host),
            Mail::Leaving(host) => return Old::Leaving(host),
            Mail::Level(Format::Names, level) => return Old::Level(level),
            Mail::Clock(verdict) => return Old::Clock(verdict),
            Mail::Scan(id, scan) => return Old::Scan(id, scan),
            Mail::Page(id, page) => return Old::Page(id, page),
            Mail::View(view) => return Old::View(view),
            Mail::Close { link, reason } => return Old::Close { link, reason },
            Mail::Level(format, level) => frame = codec::encode_level(format.kind(), id, level),
            Mail::Joiners(_) | Mail::Voted | Mail::Seconded | Mail::Gone(_) => unreachable!("the parcel leaves it out"),
            Mail::Room(_) | Mail::Grant(..) => unreachable!("a released shell offers no room"),
            Mail::Rumour(rumour) => frame = codec::encode_rumour(id, &rumour),
            Mail::LookupEnd(message) => codec::encode(&mut frame, id, &message),
            Mail::Fence(core, fence) => {
                let request = RequestId::of(core, 0, fence.slot.number(), fence.number);
                Header { kind: FENCE, flags: 0, request, body_len: 0 }.write(&mut frame);
            }
        }
        let Ok(Some(Frame { header, body, .. })) = Frame::split(&frame) else {
            unreachable!("this core has encoded a frame");
        };
        let reply = ReplyTo { core: self.config.core, link: NO_LINK, request: header.request };
        Old::Frame { reply, from: self.config.name.clone(), role: Role::Node, header, body: body.to_vec() }
    }

    #[rustfmt::skip]
    fn to_mail(&self, mail: released::Mail) -> Option<Mail> {
        use released::Mail as Old;
        Some(match mail {
            Old::Frame { reply, header, body, .. } if reply.link == NO_LINK => self.own_frame(&header, &body)?,
            Old::Frame { reply, from, role, header, body } => Mail::Frame { reply, from, role, header, body },
            Old::Reply { link, frames } => Mail::Reply { link, frames },
            Old::Request { .. } => unreachable!("the parcel has its value"),
            Old::Answer { asker, answer } => Mail::Answer { asker, answer },
            Old::Later(ticket) => Mail::Later(ticket),
            Old::Push(push) => Mail::Push(push),
            Old::Missed(to, span, slots) => Mail::Missed(to, span, slots),
            Old::Ward(host) => Mail::Forwarder(host),
            Old::Leaving(host) => Mail::Leaving(host),
            Old::Level(level) => Mail::Level(Format::Names, level),
            Old::Clock(verdict) => Mail::Clock(verdict),
            Old::Scan(id, scan) => Mail::Scan(id, scan),
            Old::Page(id, page) => Mail::Page(id, page),
            Old::View(view) => Mail::View(view),
            Old::Close { link, reason } => Mail::Close { link, reason },
        })
    }

    /// The mail in a frame that this node has sent to itself.
    fn own_frame(&self, header: &Header, body: &[u8]) -> Option<Mail> {
        Some(match header.kind {
            FENCE => {
                let id = header.request;
                let (slot, number) = (Slot::new(id.instance()), id.sequence());
                Mail::Fence(id.core(), Fence { slot, number })
            }
            kind::RANK_LEVEL | kind::DELTA_LEVEL => {
                Mail::Level(format_of(header.kind), codec::decode_rank_level(body).ok()?)
            }
            kind::RUMOUR => Mail::Rumour(codec::decode_rumour(body).ok()?),
            kind => match codec::decode(&self.config.params, kind, body).ok()? {
                Message::Found(it) => Mail::LookupEnd(Box::new(Message::Found(it))),
                Message::LookupFailed(it) => Mail::LookupEnd(Box::new(Message::LookupFailed(it))),
                _ => return None,
            },
        })
    }

    /// The values of a slot that this core serves. Copies do not count.
    #[must_use]
    pub fn tally(&self, slot: Slot) -> Option<Tally> {
        self.owner
            .answers_for(slot)
            .then(|| self.shard().store().tally(slot))
    }
}

/// Mail without a released variant travels as a frame with this link. A fence has this kind.
const NO_LINK: u64 = u64::MAX;
const FENCE: u8 = u8::MAX;

#[cfg(test)]
mod tests {
    use proto::message::peers::{Finding, Rumour};
    use proto::message::{LookupFailed, LookupFailure};

    use super::*;
    use crate::testnet::{config, name};

    #[test]
    fn mail_without_a_released_variant_survives_the_released_form() {
        let core = Core::new(config(0, 0, 2, &[]));
        let (lookup, reason) = (RequestId(7), LookupFailure::HopLimit);
        for mail in [
            Mail::Level(Format::Names, FormatLevel::New),
            Mail::Level(Format::Ranks, FormatLevel::Upgraded),
            Mail::Level(Format::Deltas, FormatLevel::Compatible),
            Mail::Rumour(Rumour {
                host: name(1),
                finding: Finding::Down,
            }),
            Mail::Fence(
                1,
                Fence {
                    slot: Slot::new(300),
                    number: 9,
                },
            ),
            Mail::LookupEnd(Box::new(Message::LookupFailed(LookupFailed {
                lookup,
                reason,
            }))),
        ] {
            let before = format!("{:?}", Some(&mail));
            let after = core.to_mail(core.to_released_mail(mail));
            assert_eq!(format!("{after:?}"), before);
        }
    }
}
