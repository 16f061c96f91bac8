//! Collects the effects of a turn. All frames for one link, and all mail for one shard, become one
//! effect, so that a turn encrypts and sends only once for each connection.

pub mod effect;
pub mod mail;

use std::collections::VecDeque;
use std::mem;

use hashbrown::HashTable;
use proto::codec;
use proto::codec::batch;

use proto::message::{Answer, Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use redis_commands::outcome::invalid;
use redis_commands::reply::WRONG_TYPE;

use self::effect::{Effect, RoomEvent};
use self::mail::{Mail, Parcel, Place};
use crate::operators::AdminAnswer;
use crate::request::{Asker, Ticket};

/// The outputs of one turn, by their destinations. They leave in the order of the fields.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    thread: u8,
    /// Levels to store, which overtake the outputs that may still grow, and the outputs of the failure
    /// detector, which take no other path.
    pub(crate) first: VecDeque<Effect>,
    sends: VecDeque<(NodeName, Vec<u8>)>,
    replies: VecDeque<Replies>,
    /// The place of each link in `replies`, which also counts those that were taken out.
    places: HashTable<(Link, usize)>,
    replies_taken: usize,
    /// The mail for each shard. The parcel of this shard has the answers for its own servers.
    parcels: Vec<Option<Parcel>>,
    /// For each shard, the number of the last parcel that has left with a place.
    parcels_sent: Vec<u64>,
    /// The requests in all parcels that have left.
    pub(crate) mailed_requests: u64,
    /// The shards that have a parcel.
    addressees: VecDeque<u8>,
    others: VecDeque<Effect>,
    /// The shell polls these apart from the effects.
    pub(crate) room_events: VecDeque<RoomEvent>,
}

/// The shard that holds a link, and the number of the link there.
type Link = (u8, u64);

/// The frames for one link. If another shard holds the link, that one only passes them on.
#[derive(Debug)]
struct Replies {
    link: Link,
    frames: Vec<u8>,
    /// The place of the last frame, if that is a batch which takes further answers.
    batch: Option<usize>,
}

impl Outbox {
    pub(crate) fn new(thread: u8) -> Self {
        Self {
            thread,
            parcels: (0..=u8::MAX).map(|_| None).collect(),
            parcels_sent: vec![0; 256],
            ..Self::default()
        }
    }

    /// Sends a message to a peer over this shard's own link.
    pub(crate) fn send(&mut self, to: &NodeName, request: RequestId, message: &Message<'_>) {
        codec::encode(self.frames_to(to), request, message);
    }

    /// Sends whole frames to a peer. They are not copied.
    pub(crate) fn send_frame(&mut self, to: NodeName, frames: Vec<u8>) {
        self.sends.push_back((to, frames));
    }

    pub(crate) fn has_frames_to(&self, to: &NodeName) -> bool {
        self.sends.iter().any(|it| it.0 == *to)
    }

    /// The frames of this turn for a peer.
    pub(crate) fn frames_to(&mut self, to: &NodeName) -> &mut Vec<u8> {
        let place = self.sends.iter().rposition(|it| it.0 == *to);
        let place = place.unwrap_or_else(|| {
            self.send_frame(to.clone(), Vec::with_capacity(FRAMES_ROOM_BYTES));
            self.sends.len() - 1
        });
        &mut self.sends[place].1
    }

    /// Answers a client or another node's gateway. If the request came to another shard, the answer
    /// goes through that shard's mailbox.
    #[inline(always)]
    pub(crate) fn answer(&mut self, asker: Asker, answer: &Answer<&[u8]>) {
        match asker {
            Asker::Front { thread, ticket } => self.parcel(thread).answers.add(ticket, answer),
            Asker::Gateway(reply) if asker.is_batched() => self.answer_in_batch(reply, answer),
            Asker::Client(reply) | Asker::Gateway(reply) => self.answer_link(asker, reply, answer),
        }
    }

    fn answer_link(&mut self, asker: Asker, reply: ReplyTo, answer: &Answer<&[u8]>) {
        if asker.is_client() && answer.is_hash() {
            return self.answer_link(asker, reply, &Answer::Failed(invalid(WRONG_TYPE.into())));
        }
        if reply.shard == self.thread {
            return codec::encode_answer(self.frames_on(reply), reply.request, answer);
        }
        let parcel = self.parcel(reply.shard);
        let answer = answer.clone().map(|value| parcel.values.add(value));
        parcel.mail.push(Mail::Answer { asker, answer });
    }

    fn answer_in_batch(&mut self, reply: ReplyTo, answer: &Answer<&[u8]>) {
        let it = self.replies((reply.shard, reply.link));
        let begin = || batch::begin(&mut it.frames, RequestId::default());
        let (start, at) = (*it.batch.get_or_insert_with(begin), it.frames.len());
        codec::encode_answer(&mut it.frames, reply.request, answer);
        let end = it.frames.len();
        if end - start >= batch::BYTES_FULL {
            // A long answer stays outside, behind the batch.
            let is_long = end - at > batch::BYTES_FULL;
            batch::close(&mut it.frames[..if is_long { at } else { end }], start);
            it.batch = None;
        }
    }

    pub(crate) fn answer_admin(&mut self, ticket: Ticket, answer: AdminAnswer) {
        self.push(Effect::Admin { ticket, answer });
    }

    /// Answers a peer, on this shard's link or through the mailbox of the shard that holds it.
    pub(crate) fn reply(&mut self, reply: ReplyTo, message: &Message<'_>) {
        codec::encode(self.frames_on(reply), reply.request, message);
    }

    /// Answers a peer with whole frames.
    pub(crate) fn reply_frame(&mut self, reply: ReplyTo, frames: Vec<u8>) {
        self.relay((reply.shard, reply.link), frames);
    }

    /// Adds whole frames to those for a link. The first ones are not copied.
    pub(crate) fn relay(&mut self, link: Link, frames: Vec<u8>) {
        match self.replies(link).whole_frames() {
            out if out.is_empty() => *out = frames,
            out => out.extend_from_slice(&frames),
        }
    }

    /// The frames of this turn for the link from which a request came.
    pub(crate) fn frames_on(&mut self, reply: ReplyTo) -> &mut Vec<u8> {
        self.replies((reply.shard, reply.link)).whole_frames()
    }

    /// Closes the link from which a request came.
    pub(crate) fn close(&mut self, shard: u8, link: u64, reason: String) {
        if shard == self.thread {
            self.push(Effect::Close { link, reason });
        } else {
            self.mail(shard, Mail::Close { link, reason });
        }
    }

    /// Passes an event to the shell that has its client.
    pub(crate) fn tell_room(&mut self, event: RoomEvent) {
        match event.asker().thread() {
            own if own == self.thread => self.room_events.push_back(event),
            other => self.mail(other, Mail::Room(event)),
        }
    }

    pub(crate) fn mail(&mut self, to: u8, mail: Mail) {
        self.parcel(to).mail.push(mail);
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.others.push_back(effect);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let frames = self.sends.len() + self.replies.len();
        self.first.len() + frames + self.addressees.len() + self.others.len() == 0
    }

    /// Takes out the next effect, apart from those in `first`.
    pub(crate) fn pop(&mut self) -> Option<Effect> {
        if let Some((to, frames)) = self.sends.pop_front() {
            return Some(Effect::Send { to, frames });
        }
        while let Some(mut it) = self.replies.pop_front() {
            self.replies_taken += 1;
            if let Ok(entry) = self.places.find_entry(hash(it.link), |of| of.0 == it.link) {
                entry.remove();
            }
            let ((shard, link), frames) = (it.link, mem::take(it.whole_frames()));
            if shard == self.thread {
                return Some(Effect::Reply { link, frames });
            }
            self.mail(shard, Mail::Reply { link, frames });
        }
        let Some(to) = self.addressees.pop_front() else {
            return self.others.pop_front();
        };
        let parcel = self.parcels[usize::from(to)].take()?;
        if to == self.thread {
            assert!(parcel.mail.is_empty(), "no thread mails to itself");
            return Some(Effect::Answers(parcel.answers));
        }
        Some(self.post(to, parcel))
    }

    #[inline(never)]
    fn post(&mut self, to: u8, mut parcel: Parcel) -> Effect {
        if !parcel.mail.iter().all(Mail::is_answer) {
            let sent = &mut self.parcels_sent[usize::from(to)];
            *sent += 1;
            parcel.place = Some(Place {
                from: self.thread,
                number: *sent,
            });
            let request_batches = parcel.mail.iter().filter_map(Mail::as_request_batch);
            self.mailed_requests += request_batches.map(|it| it.len as u64).sum::<u64>();
        }
        Effect::Mail { to, parcel }
    }

    /// The replies of this turn for a link. Most answers go to the link that was named last.
    #[inline]
    fn replies(&mut self, link: Link) -> &mut Replies {
        let place = match self.replies.back() {
            Some(last) if last.link == link => self.replies.len() - 1,
            _ => self.place_of(link),
        };
        &mut self.replies[place]
    }

    #[inline(never)]
    fn place_of(&mut self, link: Link) -> usize {
        let begin = || {
            self.replies.push_back(Replies {
                link,
                frames: Vec::with_capacity(FRAMES_ROOM_BYTES),
                batch: None,
            });
            (link, self.replies_taken + self.replies.len() - 1)
        };
        let entry = self
            .places
            .entry(hash(link), |it| it.0 == link, |it| hash(it.0));
        entry.or_insert_with(begin).get().1 - self.replies_taken
    }

    #[inline]
    pub(crate) fn parcel(&mut self, to: u8) -> &mut Parcel {
        self.parcels[usize::from(to)].get_or_insert_with(|| {
            self.addressees.push_back(to);
            Parcel::default()
        })
    }
}

impl Replies {
    /// Ends the open batch, so that other frames can follow.
    fn whole_frames(&mut self) -> &mut Vec<u8> {
        if let Some(start) = self.batch.take() {
            batch::close(&mut self.frames, start);
        }
        &mut self.frames
    }
}

const fn hash((shard, link): Link) -> u64 {
    (link ^ link >> 32 ^ (shard as u64) << 8).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The room that the frames for a link get in advance. A turn may answer a thousand links.
const FRAMES_ROOM_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use proto::message::{Route, Value};
    use proto::version::Version;

    use super::*;
    use crate::values::Answers;

    fn tickets(answers: &Answers) -> Vec<Ticket> {
        let mut tickets = Vec::new();
        answers.each(|ticket, _| tickets.push(ticket));
        tickets
    }

    #[test]
    fn frames_for_one_destination_leave_together() {
        let mut outbox = Outbox::new(0);
        let peer = NodeName::parse("127.0.0.1:1").expect("a name");
        let reply = ReplyTo {
            shard: 0,
            link: 7,
            request: RequestId(1),
        };
        outbox.send(&peer, RequestId(1), &Message::Ping);
        outbox.reply(reply, &Message::Pong);
        outbox.send(&peer, RequestId(2), &Message::Ping);
        let Some(Effect::Send { frames, .. }) = outbox.pop() else {
            panic!("a send is due")
        };
        let mut one = Vec::new();
        codec::encode(&mut one, RequestId(1), &Message::Ping);
        assert_eq!(frames.len(), 2 * one.len());
        outbox.send(&peer, RequestId(3), &Message::Ping);
        assert!(matches!(outbox.pop(), Some(Effect::Send { .. })));
        assert!(matches!(outbox.pop(), Some(Effect::Reply { link: 7, .. })));
        assert!(outbox.pop().is_none());
    }

    #[test]
    fn answers_to_links_of_other_shards_are_mailed() {
        let mut outbox = Outbox::new(0);
        let reply = ReplyTo {
            shard: 1,
            link: 7,
            request: RequestId(1),
        };
        outbox.reply(reply, &Message::Pong);
        let [Mail::Reply { link: 7, .. }] = &mail_to_shard_1(&mut outbox)[..] else {
            panic!("the link is that of shard 1")
        };
    }

    /// The kinds of some frames, each with the number of answers in it if it is a batch.
    fn shape(frames: &[u8]) -> Vec<(u8, usize)> {
        let frames = codec::frames(frames).map(|it| it.expect("it is whole"));
        Vec::from_iter(frames.map(|it| (it.header.kind, batch::frames(it.body).flatten().count())))
    }

    #[test]
    fn a_batch_ends_before_another_frame_before_a_long_answer_and_when_it_is_full() {
        use codec::kind::{BATCH, PONG, VALUE};
        let request = RequestId::of(0, crate::ids::TAG_MEMBER, 0, 0);
        let links = [0, 1].map(|shard| ReplyTo {
            shard,
            link: 7,
            request,
        });
        let (mut outbox, full) = (Outbox::new(0), batch::BYTES_FULL);
        for bytes in [1, 1, 0, 1, full + 1, full / 2, full / 2, 1] {
            let answer = Answer::Value(Value {
                version: Version {
                    stamp: 1,
                    source: 1,
                },
                expiry_ms: 0,
                route: Route::default(),
                value: &vec![0; bytes][..],
            });
            for reply in links {
                match bytes {
                    0 => outbox.reply(reply, &Message::Pong),
                    _ => outbox.answer(Asker::Gateway(reply), &answer),
                }
            }
        }
        let Some(Effect::Reply { link: 7, frames }) = outbox.pop() else {
            panic!("shard 0 holds the first link")
        };
        assert_eq!(
            shape(&frames),
            [
                (BATCH, 2),
                (PONG, 0),
                (BATCH, 1),
                (VALUE, 0),
                (BATCH, 2),
                (BATCH, 1)
            ]
        );
        let mail = mail_to_shard_1(&mut outbox);
        assert!(matches!(&mail[..], [Mail::Reply { frames: it, .. }] if *it == frames));
    }

    fn mail_to_shard_1(outbox: &mut Outbox) -> Vec<Mail> {
        match outbox.pop() {
            Some(Effect::Mail { to: 1, parcel }) => parcel.mail,
            other => panic!("mail to shard 1 is due: {other:?}"),
        }
    }

    #[test]
    fn an_answer_leaves_from_the_shard_that_was_asked() {
        let answer = || Answer::Absent(Route::default());
        let front = |thread| Asker::Front {
            thread,
            ticket: Ticket(5),
        };
        let mut outbox = Outbox::new(0);
        outbox.answer(front(1), &answer());
        let Some(Effect::Mail { to: 1, parcel }) = outbox.pop() else {
            panic!("shard 1 was asked")
        };
        assert_eq!(tickets(&parcel.answers), [Ticket(5)]);
        outbox.answer(front(0), &answer());
        let Some(Effect::Answers(own)) = outbox.pop() else {
            panic!("shard 0 was asked")
        };
        assert_eq!(tickets(&own), [Ticket(5)]);
    }

    #[test]
    fn the_mail_of_a_turn_leaves_together_and_in_order() {
        let mut outbox = Outbox::new(0);
        outbox.mail(1, Mail::Later(Ticket(1)));
        outbox.mail(2, Mail::Later(Ticket(2)));
        outbox.mail(1, Mail::Later(Ticket(3)));
        let [Mail::Later(Ticket(1)), Mail::Later(Ticket(3))] = mail_to_shard_1(&mut outbox)[..]
        else {
            panic!("both are for shard 1")
        };
        outbox.mail(1, Mail::Later(Ticket(4)));
        assert!(matches!(outbox.pop(), Some(Effect::Mail { to: 2, .. })));
        assert_eq!(mail_to_shard_1(&mut outbox).len(), 1);
        assert!(outbox.pop().is_none());
    }
}
