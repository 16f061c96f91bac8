//! The released entry points of the owner that a core no longer calls.

use proto::key::Key;
use proto::message::copies::{Ask, Reply};
use proto::message::{Answer, ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use replication::message::{Request, Response};
use replication::{Effect, ReplicaOutput};
use storage::wal::recovery::FoundFile;

use crate::owner::{LocalRead, Located, Owner, Prepared};
use crate::request::{Asker, Terms};

impl Owner {
    /// The next answer that had to wait, and where it goes.
    pub fn poll_answer(&mut self, now: Now) -> Option<(Asker, Answer<&[u8]>)> {
        self.pass_answer(now, |asker, answer| (asker, answer))
    }

    /// The key of the next read that has waited here, and has to be asked again, perhaps of another host.
    pub fn poll_displaced(&mut self) -> Option<(Terms, Key)> {
        self.displaced.pop_back().map(|(terms, it)| (terms, it.key))
    }

    /// Call this at the time given by [`Owner::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Now) {
        for host in self.run_timers(now) {
            self.steer_copies(|it, shard| it.handle_stalled(&host, shard, now));
        }
    }

    /// Handles a request of another host about the copies of a slot.
    pub fn handle_ask(&mut self, from: &NodeName, to: ReplyTo, ask: Ask, now: Now) {
        let request = Request::from_wire(to.request.sequence(), ask, None);
        self.handle_copy_request(from, to, request, now);
    }

    /// The fast path of a read. It succeeds if this core has the key's slot, no write of the key
    /// waits for the disk, and reads need no confirmation. `prepared` is the result of
    /// [`Owner::prepare`] in the same turn.
    #[inline]
    pub fn read_local(&mut self, prepared: Prepared, key: &Key, now: Now) -> LocalRead<'_> {
        self.read_located(
            &Located {
                prepared,
                slot: None,
            },
            key,
            None,
            now,
        )
    }

    /// Handles the answer of another host.
    pub fn handle_reply(&mut self, from: &NodeName, request: RequestId, reply: Reply, now: Now) {
        let (exchange, response) = Response::from_wire(request.sequence(), reply, None);
        self.handle_copy_response(from, Slot::new(request.instance()), exchange, response, now);
    }

    /// The next message to another host about copies.
    pub fn poll_message(&mut self, now: Now) -> Option<ReplicaOutput> {
        self.pass_log_news(now);
        self.poll_copy_output().map(|it| Effect::of(it).output)
    }

    /// Begins to read the log, if the configuration asks for one. `files` are the files in the
    /// folder of this core's shard.
    pub fn recover(&mut self, files: &[FoundFile]) {
        self.recover_with(files, None);
    }

    /// Whether this core has the newest record of the key in memory. If not, the disk has it at
    /// this moment, and a change has to be tried again.
    pub fn can_change(&mut self, request: &proto::message::Request<&[u8]>, now: Now) -> bool {
        self.can_run(request, self.shard().prepare(&request.key), now)
    }
}
