//! Joins the messages about the copies of slots into runs, and takes the runs of other hosts apart
//! (`proto/src/message/run.rs`).
//!
//! A message joins only the last run for its receiver, and all runs leave before the next frame of a stream. So each
//! host gets its messages in the order in which replication has made them.

use proto::codec;
use proto::message::copies::{NO_EXCHANGE, Request, Response};
use proto::message::run::{Run, SlotMessage};
use proto::message::{Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use replication::Output;

use super::Core;
use super::frames::Sender;
use crate::ids::{TAG_COPIES, TAG_RUNS};

/// The last run for each receiver.
struct OpenRuns<To, M>(Vec<(To, Run<M>)>);

impl Core {
    /// Sends this output of replication and the next ones, up to one that is no message about a slot.
    #[cold]
    pub(super) fn send_in_runs(&mut self, first: Output) {
        let (mut requests, mut responses) = (OpenRuns(Vec::new()), OpenRuns(Vec::new()));
        let mut next = Some(first);
        let other = loop {
            match next {
                Some(Output::Request {
                    to,
                    slot,
                    exchange,
                    mut request,
                }) => {
                    let takes_runs = self.peers.takes_runs(&to);
                    let tag = match request.numbers().is_some() && takes_runs != Some(false) {
                        true => TAG_RUNS,
                        false => TAG_COPIES,
                    };
                    let exchange = exchange.unwrap_or(NO_EXCHANGE);
                    let id = RequestId::of(self.config.thread, tag, slot.number(), exchange);
                    // Claims go on asking a dead host, and a run is dropped faster than its messages.
                    let may_join = takes_runs.unwrap_or_else(|| self.peers.lacks_path(&to));
                    let ended = requests.add(to, id, request, may_join);
                    ended.into_iter().for_each(|it| self.send_requests(it));
                }
                Some(Output::Response { to, response }) => {
                    let may_join = to.request.tag() == TAG_RUNS;
                    let ended = responses.add((to.shard, to.link), to.request, response, may_join);
                    ended.into_iter().for_each(|it| self.send_responses(it));
                }
                other => break other,
            }
            next = self.owner.poll_copy_output();
        };
        requests.0.into_iter().for_each(|it| self.send_requests(it));
        (responses.0.into_iter()).for_each(|it| self.send_responses(it));
        if let Some(other) = other {
            self.send_about_copies(other);
        }
    }

    /// Handles the requests of a run. The sender may have other shards than this host, so each slot finds its own.
    pub(super) fn take_run(&mut self, sender: &Sender<'_>, run: &Run<Box<Request>>) {
        for (id, request) in run.messages() {
            let mut sender = *sender;
            sender.reply.request = id;
            if Slot::new(id.instance()).shard(self.config.shards) == self.config.thread {
                self.admit_copy_request(&sender, *request, size_of::<Request>());
            } else {
                let bytes = codec::frame(id, &Message::Copies(request));
                for frame in codec::frames(&bytes).flatten() {
                    self.route_frame(&sender, frame.header, frame.body);
                }
            }
        }
    }

    fn send_requests(&mut self, (to, run): (NodeName, Run<Box<Request>>)) {
        let id = run.id();
        let message = match run.into_single() {
            Ok(request) => self.capabilities.fit(Message::Copies(request)),
            Err(run) => Message::Run(Box::new(run)),
        };
        self.owner.replica.count_message();
        self.outbox.send(&to, id, &message);
    }

    fn send_responses(&mut self, ((shard, link), run): ((u8, u64), Run<Response>)) {
        let request = run.id();
        let message = match run.into_single() {
            Ok(response) => self.capabilities.fit(Message::CopiesResponse(response)),
            Err(run) => Message::RunAnswers(Box::new(run)),
        };
        self.owner.replica.count_message();
        let to = ReplyTo {
            shard,
            link,
            request,
        };
        self.outbox.reply(to, &message);
    }
}

impl<To: PartialEq, M: SlotMessage> OpenRuns<To, M> {
    /// Adds a message. If it begins a new run, returns the run before it, which has to leave now.
    fn add(&mut self, to: To, id: RequestId, message: M, may_join: bool) -> Option<(To, Run<M>)> {
        let Some((_, run)) = self.0.iter_mut().find(|it| it.0 == to) else {
            self.0.push((to, Run::new(id, message)));
            return None;
        };
        // The answer to a question about the host is read by its frame's id, so it must not begin a longer run.
        let message = match may_join && run.id().tag() == id.tag() {
            true => run.join(id, message).err()?,
            false => message,
        };
        Some((to, std::mem::replace(run, Run::new(id, message))))
    }
}
