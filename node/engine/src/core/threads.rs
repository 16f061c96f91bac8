//! Starts the engines of spare threads, and mails news to the threads that need it.

use proto::message::level::Format;
use proto::message::peers::{Finding, Rumour};
use proto::slot::Slot;
use proto::time::Now;

use super::Core;
use super::mail::Mail;
use crate::latency::Histogram;
use crate::threads::RingHistory;

impl Core {
    /// Whether this engine's thread has no shard.
    #[inline]
    #[must_use]
    pub const fn is_spare(&self) -> bool {
        self.config.is_spare()
    }

    /// The number of threads that this one knows to run.
    #[inline]
    #[must_use]
    pub const fn threads_running(&self) -> u8 {
        self.running.count()
    }

    /// Mails the next spare thread the formats, the time and the ring, and tells the other threads of it. That thread has to
    /// handle this mail before its first request.
    pub fn add_thread(&mut self, now: Now) {
        assert_eq!(self.config.thread, 0, "only shard 0 knows the ring");
        self.now = now;
        let (new, running) = (self.running.count(), self.running.and_next());
        self.mail_threads(|| Mail::Running(running));
        self.running = running;
        let level = |format| Some(Mail::Level(format, self.level(format)?));
        let mut news = Vec::from_iter(Format::ALL.into_iter().filter_map(level));
        news.extend(self.clock.mailed().map(Mail::Clock));
        let gone = self.roster().map(|it| it.remembered().gone.keys());
        news.extend(gone.map(|hosts| Mail::Gone(hosts.cloned().collect())));
        news.push(Mail::View(self.view.clone()));
        news.extend(self.probations.iter().map(|(host, end)| {
            Mail::Rumour(Rumour {
                host: host.clone(),
                finding: Finding::OnProbation(end.saturating_sub(now.mono)),
            })
        }));
        news.push(Mail::History(RingHistory {
            changed_at: self.ring_changed_at,
            slots_lost_at: self.slots_lost_at,
        }));
        for mail in news {
            self.outbox.mail(new, mail);
        }
    }

    /// Whether a connection without requests in progress may move to another thread. It may not while a write of this
    /// thread's clients can still take effect, because the next thread would not hold later requests back.
    #[must_use]
    pub fn may_release_clients(&self, now: Now) -> bool {
        self.gateway.stragglers_until <= now.mono
    }

    /// Takes the sum of the requests that the spare threads have counted. Other hosts ask only the shards for theirs.
    pub fn note_spare_requests(&mut self, requests: &Histogram) {
        self.spare_requests = *requests;
    }

    pub(super) fn take_history(&mut self, history: RingHistory) {
        (self.ring_changed_at, self.slots_lost_at) = (history.changed_at, history.slots_lost_at);
    }

    /// Dials the replicas of a slot, so that the next reads can ask them for votes. A shard has these links for its writes.
    #[cold]
    pub(super) fn link_replicas(&mut self, slot: Slot) {
        for host in self.owner.replica().places().replicas(slot).iter() {
            self.peers.link(host, self.now.mono);
        }
        self.drain_peers();
    }

    /// Mails news about slots to the other shards.
    pub(super) fn mail_shards(&mut self, mail: impl Fn() -> Mail) {
        self.mail_below(self.config.shards, mail);
    }

    /// Mails news that gateways need to all other threads.
    pub(super) fn mail_threads(&mut self, mail: impl Fn() -> Mail) {
        self.mail_below(self.running.count(), mail);
    }

    fn mail_below(&mut self, end: u8, mail: impl Fn() -> Mail) {
        for thread in (0..end).filter(|it| *it != self.config.thread) {
            self.outbox.mail(thread, mail());
        }
    }
}
