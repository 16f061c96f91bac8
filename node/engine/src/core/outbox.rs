//! Collects the effects of a turn. All frames for one link, and all mail for one core, become one
//! output, so that a turn encrypts and sends only once for each connection.

use std::collections::VecDeque;
use std::iter;

use hashbrown::HashTable;
use proto::codec;
use proto::codec::batch;

use proto::message::level::Level;
use proto::message::{Answer, Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use redis_commands::outcome::invalid;
use redis_commands::reply::WRONG_TYPE;

use super::effect::Effect;
use super::mail::{Mail, Parcel};
use crate::gateway::demands::RoomEvent;
use crate::request::Asker;
use crate::values::{Answers, Usual};

/// The outputs of one turn in the order in which their destinations were first named.
#[derive(Debug)]
pub(crate) struct Outbox {
    core: u8,
    queue: VecDeque<Effect>,
    /// Levels to store. They overtake the queue, whose outputs may still grow.
    pub(crate) levels: VecDeque<Level>,
    /// The outputs of the failure detector. They overtake the queue, and take no other path.
    pub(crate) direct: VecDeque<Effect>,
    /// The shell polls these apart from the effects.
    pub(crate) room_events: VecDeque<RoomEvent>,
    /// The number of messages about single slots since the queue was last empty.
    slot_messages: usize,
    /// The number of outputs taken out so far. The indices below count these as well.
    popped: usize,
    links: HashTable<(u64, usize)>,
    /// The indices of the outputs for peers.
    sends: VecDeque<usize>,
    /// The index of the output with the mail for each core.
    mails: [Option<usize>; 256],
    /// The index of the output with the answers for this core's own servers.
    answers: Option<usize>,
    batches: Vec<Batch>,
    usual: UsualLengths,
}

/// Answers to the runs that came on one link.
#[derive(Debug)]
struct Batch {
    to: ReplyTo,
    frames: Vec<u8>,
    /// The place of the last answer.
    last_at: usize,
}

/// The usual lengths of the lists in the outputs. A list gets its room with its first item. An
/// unused list allocates nothing, because it is slow to free memory on another core.
#[derive(Debug, Default)]
struct UsualLengths {
    sends: Usual,
    replies: Usual,
    batches: Usual,
    /// Items, and bytes of their values.
    mail: [Usual; 2],
    answers: [Usual; 2],
}

impl Outbox {
    pub(crate) fn new(core: u8) -> Self {
        Self {
            core,
            queue: VecDeque::new(),
            levels: VecDeque::new(),
            direct: VecDeque::new(),
            room_events: VecDeque::new(),
            slot_messages: 0,
            popped: 0,
            links: HashTable::new(),
            sends: VecDeque::new(),
            mails: [None; 256],
            answers: None,
            batches: Vec::new(),
            usual: UsualLengths::default(),
        }
    }

    /// Sends a message to a peer over this core's own link.
    pub(crate) fn send(&mut self, to: &NodeName, request: RequestId, message: &Message<'_>) {
        codec::encode(self.frames_to(to), request, message);
    }

    /// The same for a frame that is encoded already. It joins the other messages of the turn for that peer.
    pub(crate) fn send_short(&mut self, to: &NodeName, frame: &[u8]) {
        self.frames_to(to).extend_from_slice(frame);
    }

    /// The same for whole frames, which are not copied.
    pub(crate) fn send_frame(&mut self, to: NodeName, frames: Vec<u8>) {
        let index = self.push(Effect::Send { to, frames });
        self.sends.push_back(index);
    }

    /// Answers a client or another node's gateway. If the request came to another core, the answer
    /// goes through that core's mailbox.
    #[inline(always)]
    pub(crate) fn answer(&mut self, asker: Asker, answer: &Answer<&[u8]>) {
        match asker {
            Asker::Front { core, ticket } => self.answers_for(core).add(ticket, answer),
            Asker::Gateway(reply) if asker.is_batched() => self.answer_in_batch(reply, answer),
            Asker::Client(reply) | Asker::Gateway(reply) => self.answer_link(asker, reply, answer),
        }
    }

    fn answer_link(&mut self, asker: Asker, reply: ReplyTo, answer: &Answer<&[u8]>) {
        if asker.is_client() && answer.is_hash() {
            return self.answer_link(asker, reply, &Answer::Failed(invalid(WRONG_TYPE.into())));
        }
        if reply.core == self.core {
            return codec::encode_answer(self.frames_on(reply.link), reply.request, answer);
        }
        let parcel = self.parcel_for_mail(reply.core);
        let answer = answer.clone().map(|value| parcel.values.add(value));
        parcel.mail.push(Mail::Answer { asker, answer });
    }

    /// Adds an answer to the batch for its link. If another core holds the link, that one only copies
    /// the batch.
    fn answer_in_batch(&mut self, reply: ReplyTo, answer: &Answer<&[u8]>) {
        if !self.batches.last().is_some_and(|it| it.takes(&reply)) {
            self.open_batch(reply);
        }
        let batch = self.batches.last_mut().expect("a batch is open");
        batch.last_at = batch.frames.len();
        codec::encode_answer(&mut batch.frames, reply.request, answer);
    }

    /// Makes a batch for a link the last one.
    #[inline(never)]
    fn open_batch(&mut self, to: ReplyTo) {
        if let Some(at) = self.batches.iter().position(|it| it.takes(&to)) {
            return self.batches[at..].rotate_left(1);
        }
        let mut frames = new_frames(self.usual.batches);
        let last_at = batch::begin(&mut frames, RequestId::default());
        self.batches.push(Batch {
            to,
            frames,
            last_at,
        });
    }

    #[inline(never)]
    fn close_batches(&mut self) {
        self.batches.reverse();
        while let Some(mut it) = self.batches.pop() {
            // A long answer stays outside, behind the batch.
            let is_long = it.frames.len() - it.last_at > batch::BYTES_FULL;
            let end = if is_long { it.last_at } else { it.frames.len() };
            batch::close(&mut it.frames[..end], 0);
            learn_frames(&mut self.usual.batches, &it.frames);
            self.reply_frame(it.to, it.frames);
        }
    }

    /// Answers a peer, on this core's link or through the mailbox of the core that holds it.
    pub(crate) fn reply(&mut self, reply: ReplyTo, message: &Message<'_>) {
        self.reply_with(reply, |out| codec::encode(out, reply.request, message));
    }

    /// Answers a peer with the frame that `encode` appends.
    pub(crate) fn reply_with(&mut self, reply: ReplyTo, encode: impl FnOnce(&mut Vec<u8>)) {
        if reply.core == self.core {
            return encode(self.frames_on(reply.link));
        }
        let mut frames = Vec::new();
        encode(&mut frames);
        self.reply_frame(reply, frames);
    }

    /// The same for a whole frame.
    pub(crate) fn reply_frame(&mut self, ReplyTo { core, link, .. }: ReplyTo, frames: Vec<u8>) {
        if core == self.core {
            self.relay(link, frames);
        } else {
            self.mail(core, Mail::Reply { link, frames });
        }
    }

    /// Passes on frames that another core encoded for one of this core's links.
    pub(crate) fn relay(&mut self, link: u64, frames: Vec<u8>) {
        match self.reply_on(link) {
            Some(index) => self.frames(index).extend_from_slice(&frames),
            None => drop(self.begin_reply(link, frames)),
        }
    }

    /// Closes the link from which a request came.
    pub(crate) fn close(&mut self, core: u8, link: u64, reason: String) {
        if core == self.core {
            self.push(Effect::Close { link, reason });
        } else {
            self.mail(core, Mail::Close { link, reason });
        }
    }

    pub(crate) fn mail(&mut self, to: u8, mail: Mail) {
        self.parcel(to).mail.push(mail);
    }

    /// The parcel for a core, with room for as many requests and answers as usual.
    #[inline]
    pub(super) fn parcel_for_mail(&mut self, to: u8) -> &mut Parcel {
        let ([items, bytes], parcel) = (self.usual.mail, self.parcel(to));
        if parcel.mail.is_empty() {
            items.give_room(&mut parcel.mail);
            bytes.give_room(&mut parcel.values.0);
        }
        parcel
    }

    /// The answers of this turn for the servers of a core.
    #[inline(always)]
    fn answers_for(&mut self, core: u8) -> &mut Answers {
        if core == self.core {
            return self.answers();
        }
        let usual = self.usual.answers;
        let answers = &mut self.parcel(core).answers;
        answers.give_room(usual);
        answers
    }

    /// Adds an output and returns its index.
    pub(crate) fn push(&mut self, output: Effect) -> usize {
        self.queue.push_back(output);
        self.popped + self.queue.len() - 1
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
            && self.queue.is_empty()
            && self.levels.is_empty()
            && self.direct.is_empty()
    }

    pub(crate) const fn note_slot(&mut self) {
        self.slot_messages += 1;
    }

    /// Whether the outputs may have messages about slots that can share a frame.
    pub(crate) const fn has_slots(&self) -> bool {
        self.slot_messages > 1
    }

    /// Takes out the next of the outputs that overtake the queue.
    pub(crate) fn pop_first(&mut self) -> Option<Effect> {
        let level = self.levels.pop_front().map(Effect::Level);
        level.or_else(|| self.direct.pop_front())
    }

    /// Takes out the next output of the queue.
    pub(crate) fn pop(&mut self) -> Option<Effect> {
        if !self.batches.is_empty() {
            self.close_batches();
        }
        let Some(output) = self.queue.pop_front() else {
            self.slot_messages = 0;
            return None;
        };
        self.popped += 1;
        match &output {
            Effect::Send { frames, .. } => {
                self.sends.pop_front();
                learn_frames(&mut self.usual.sends, frames);
            }
            Effect::Reply { link, frames } => {
                if let Ok(entry) = self.links.find_entry(hash(*link), |it| it.0 == *link) {
                    entry.remove();
                }
                learn_frames(&mut self.usual.replies, frames);
            }
            Effect::Mail { to, parcel } => {
                self.mails[usize::from(*to)] = None;
                let lengths = [parcel.mail.len(), parcel.values.bytes()];
                learn(&mut self.usual.mail, lengths);
                learn(&mut self.usual.answers, parcel.answers.lengths());
            }
            Effect::Answers(answers) => {
                self.answers = None;
                learn(&mut self.usual.answers, answers.lengths());
            }
            _ => {}
        }
        Some(output)
    }

    pub(crate) fn has_frames_to(&self, to: &NodeName) -> bool {
        self.send_to(to).is_some()
    }

    /// The frames of this turn for a peer.
    pub(crate) fn frames_to(&mut self, to: &NodeName) -> &mut Vec<u8> {
        let index = self.send_to(to).unwrap_or_else(|| {
            self.send_frame(to.clone(), new_frames(self.usual.sends));
            self.popped + self.queue.len() - 1
        });
        self.frames(index)
    }

    fn send_to(&self, peer: &NodeName) -> Option<usize> {
        let is_it = |it: &Effect| matches!(it, Effect::Send { to, .. } if to == peer);
        let mut sends = self.sends.iter().copied();
        sends.rfind(|index| is_it(&self.queue[index - self.popped]))
    }

    fn frames_on(&mut self, link: u64) -> &mut Vec<u8> {
        let index = self.reply_on(link);
        let index = index.unwrap_or_else(|| self.begin_reply(link, new_frames(self.usual.replies)));
        self.frames(index)
    }

    fn reply_on(&self, link: u64) -> Option<usize> {
        Some(self.links.find(hash(link), |it| it.0 == link)?.1)
    }

    fn begin_reply(&mut self, link: u64, frames: Vec<u8>) -> usize {
        let entry = (link, self.push(Effect::Reply { link, frames }));
        self.links.insert_unique(hash(link), entry, |it| hash(it.0));
        entry.1
    }

    /// The mail of this turn for another core.
    #[inline(always)]
    fn parcel(&mut self, to: u8) -> &mut Parcel {
        let index = self.mails[usize::from(to)].unwrap_or_else(|| self.begin_parcel(to));
        match &mut self.queue[index - self.popped] {
            Effect::Mail { parcel, .. } => parcel,
            other => unreachable!("an output with mail was expected, not {other:?}"),
        }
    }

    #[cold]
    fn begin_parcel(&mut self, to: u8) -> usize {
        let parcel = Parcel::default();
        let index = self.push(Effect::Mail { to, parcel });
        self.mails[usize::from(to)] = Some(index);
        index
    }

    #[inline(always)]
    fn answers(&mut self) -> &mut Answers {
        let index = self.answers.unwrap_or_else(|| self.begin_answers());
        match &mut self.queue[index - self.popped] {
            Effect::Answers(answers) => answers,
            other => unreachable!("an output with answers was expected, not {other:?}"),
        }
    }

    #[cold]
    fn begin_answers(&mut self) -> usize {
        let mut answers = Answers::default();
        answers.give_room(self.usual.answers);
        let index = self.push(Effect::Answers(answers));
        *self.answers.insert(index)
    }

    fn frames(&mut self, index: usize) -> &mut Vec<u8> {
        match &mut self.queue[index - self.popped] {
            Effect::Send { frames, .. } | Effect::Reply { frames, .. } => frames,
            other => unreachable!("an output with frames was expected, not {other:?}"),
        }
    }
}

impl Batch {
    const fn takes(&self, ReplyTo { core, link, .. }: &ReplyTo) -> bool {
        self.to.link == *link && self.to.core == *core && self.frames.len() < batch::BYTES_FULL
    }
}

fn new_frames(usual: Usual) -> Vec<u8> {
    let mut frames = Vec::new();
    usual.give_room(&mut frames);
    frames
}

fn learn_frames(usual: &mut Usual, frames: &[u8]) {
    usual.learn(frames.len().min(FRAMES_ROOM_BYTES_MAX));
}

const fn hash(link: u64) -> u64 {
    (link ^ link >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Learns a number of items and the bytes of their values, unless there were no items.
fn learn(usual: &mut [Usual; 2], lengths: [usize; 2]) {
    if lengths[0] > 0 {
        iter::zip(usual, lengths).for_each(|(usual, length)| usual.learn(length));
    }
}

/// The most room for frames that a link gets in advance. One long message must not enlarge the
/// buffers of a thousand other links.
const FRAMES_ROOM_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use proto::message::Route;

    use super::*;
    use crate::request::Ticket;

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
            core: 0,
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
        assert!(matches!(outbox.pop(), Some(Effect::Reply { link: 7, .. })));
        assert!(matches!(outbox.pop(), Some(Effect::Send { .. })));
        assert!(outbox.pop().is_none());
    }

    #[test]
    fn answers_to_links_of_other_cores_are_mailed() {
        let mut outbox = Outbox::new(0);
        let reply = ReplyTo {
            core: 1,
            link: 7,
            request: RequestId(1),
        };
        outbox.reply(reply, &Message::Pong);
        let [Mail::Reply { link: 7, .. }] = &mail_to_core_1(&mut outbox)[..] else {
            panic!("the link is that of core 1")
        };
    }

    fn mail_to_core_1(outbox: &mut Outbox) -> Vec<Mail> {
        match outbox.pop() {
            Some(Effect::Mail { to: 1, parcel }) => parcel.mail,
            other => panic!("mail to core 1 is due: {other:?}"),
        }
    }

    #[test]
    fn an_answer_leaves_from_the_core_that_was_asked() {
        let answer = || Answer::Absent(Route::default());
        let front = |core| Asker::Front {
            core,
            ticket: Ticket(5),
        };
        let mut outbox = Outbox::new(0);
        outbox.answer(front(1), &answer());
        let Some(Effect::Mail { to: 1, parcel }) = outbox.pop() else {
            panic!("core 1 was asked")
        };
        assert_eq!(tickets(&parcel.answers), [Ticket(5)]);
        outbox.answer(front(0), &answer());
        let Some(Effect::Answers(own)) = outbox.pop() else {
            panic!("core 0 was asked")
        };
        assert_eq!(tickets(&own), [Ticket(5)]);
    }

    #[test]
    fn the_mail_of_a_turn_leaves_together_and_in_order() {
        let mut outbox = Outbox::new(0);
        outbox.mail(1, Mail::Later(Ticket(1)));
        outbox.mail(2, Mail::Later(Ticket(2)));
        outbox.mail(1, Mail::Later(Ticket(3)));
        let [Mail::Later(Ticket(1)), Mail::Later(Ticket(3))] = mail_to_core_1(&mut outbox)[..]
        else {
            panic!("both are for core 1")
        };
        outbox.mail(1, Mail::Later(Ticket(4)));
        assert!(matches!(outbox.pop(), Some(Effect::Mail { to: 2, .. })));
        assert_eq!(mail_to_core_1(&mut outbox).len(), 1);
        assert!(outbox.pop().is_none());
    }
}
