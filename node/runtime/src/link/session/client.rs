//! Keeps the link of a native client within the limits that all clients of a shard share.

use std::cell::Cell;
use std::time::Duration;

use super::PeerLink;
use crate::admission::account::Account;
use crate::admission::fair_queue::Need;
use crate::admission::loan::Debt;
use crate::io::receive_buffer::ReceiveBuffer;
use crate::io::socket::Interrupt;
use crate::limits::{
    BYTES_PER_REQUEST, FRAME_DEADLINE, LINK_FRAMES_PER_BATCH, MEMORY_ALLOWANCE, RECEIVE_BYTES_MAX,
};
use crate::shell::Shell;
use crate::shell::long_answers::Recipient;

#[derive(Default)]
pub(super) struct Usage {
    /// The requests in progress, and their bytes.
    requests: Cell<usize>,
    request_bytes: Cell<usize>,
    /// The bytes received since the last whole request.
    received_bytes: Cell<usize>,
    pub(super) sealed_bytes: Cell<usize>,
    /// Whether the client has been idle since it gave its buffers back.
    pub(super) is_shrunk: Cell<bool>,
    interrupt: Interrupt,
}

impl Usage {
    /// Each answer frees the bytes of an average request.
    pub(super) fn note_answers(&self, count: usize) {
        let before = self.requests.get();
        let left = before.saturating_sub(count);
        self.requests.set(left);
        self.request_bytes.update(|it| it / before.max(1) * left);
    }
}

impl PeerLink {
    /// How many frames may be passed to the shard now.
    pub(super) fn frames_allowed(&self, shell: &Shell, called: Option<Need>) -> usize {
        if !self.is_of_client() {
            return LINK_FRAMES_PER_BATCH;
        }
        LINK_FRAMES_PER_BATCH
            .min(self.account.requests_allowed(&shell.admission, called) / FRAME_LOAD)
    }

    pub(super) async fn client_turn(&self, shell: &Shell) -> Option<Need> {
        let has_frames = self.machine.borrow().received().next().is_some();
        let need = match has_frames && self.frames_allowed(shell, None) == 0 {
            true => Need::Requests,
            false => shell.admission.ready.is_turn_over().then_some(Need::Time)?,
        };
        if has_frames {
            self.set_deadline(shell, false);
        }
        self.account
            .wait(&shell.admission, need, || self.is_ending())
            .await;
        Some(need)
    }

    /// Since when a native client has been silent without a request in progress. A long one has a deadline.
    pub(crate) fn resting_since(&self) -> Option<Duration> {
        let is_resting = self.is_of_client()
            && !self.is_ending()
            && self.usage.requests.get() == 0
            && self.usage.received_bytes.get() <= MEMORY_ALLOWANCE
            && self.is_flushed()
            && self.machine.borrow().received().next().is_none();
        is_resting.then(|| self.heard_at.get().max(self.progress.get()))
    }

    /// Gives the buffers back, if a native client has been idle `since` that time. Returns whether it did.
    pub(crate) fn shrink_if_idle(&self, since: Duration) -> bool {
        let is_idle =
            !self.usage.is_shrunk.get() && self.resting_since().is_some_and(|it| it <= since);
        if is_idle {
            self.usage.is_shrunk.set(true);
            self.machine.borrow_mut().shrink();
            // The reader and the writer have buffers of their own.
            self.usage.interrupt.raise();
            self.writer.notify();
        }
        is_idle
    }

    /// Answers on a link have no order, so the time of the last send stands for the oldest request.
    pub(crate) fn park_if_stalled(&self) -> bool {
        self.account
            .park_if_stalled(|| self.progress.get().as_micros() as u64)
    }

    /// The interrupt for the next receive into `buffer`, if that may have to be freed.
    pub(super) fn interrupt(&self, buffer: &ReceiveBuffer) -> Option<&Interrupt> {
        (buffer.has_spare() && self.is_of_client()).then_some(&self.usage.interrupt)
    }

    pub(super) fn note_received(&self, bytes: usize, now: Duration) {
        self.heard_at.set(now);
        self.usage.is_shrunk.set(false);
        self.usage.received_bytes.update(|it| it + bytes);
        self.account.backlog.set(self.usage.received_bytes.get());
    }

    /// The shard has got so many requests, with so many bytes.
    pub(super) fn note_requests(&self, shell: &Shell, count: usize, bytes: usize) {
        self.usage.requests.update(|it| it + count);
        self.usage.request_bytes.update(|it| it + bytes);
        if count > 0 && self.usage.received_bytes.take() > MEMORY_ALLOWANCE {
            self.set_deadline(shell, false);
            self.account.end_request();
        }
        if bytes > RECEIVE_BYTES_MAX {
            // A link frees its requests at the next receive, which reports a failure again.
            let _ = self.machine.borrow_mut().receive(&[]);
            shell.admission.buffers.end_stall();
        }
        self.refresh();
    }

    /// Waits for the memory to receive more of a long request. The client has a deadline for each part, and
    /// one for all the rest while others wait for its overdraft.
    pub(super) async fn await_memory(&self, shell: &Shell) {
        if self.usage.received_bytes.get() <= MEMORY_ALLOWANCE {
            return;
        }
        if !self.account.is_on_credit() {
            self.set_deadline(shell, false);
        }
        if shell.admission.spare_bytes() < RECEIVE_BYTES_MAX {
            let need = Need::Buffer(RECEIVE_BYTES_MAX);
            self.account
                .wait(&shell.admission, need, || self.is_ending())
                .await;
        }
        self.set_deadline(shell, true);
    }

    fn set_deadline(&self, shell: &Shell, is_running: bool) {
        match self
            .watchdog
            .borrow()
            .as_ref()
            .filter(|_| !self.is_ending())
        {
            Some(watchdog) if !is_running => watchdog.disarm(),
            Some(watchdog) if !watchdog.is_armed() => {
                shell
                    .deadlines
                    .arm(watchdog, shell.now().mono + FRAME_DEADLINE);
            }
            _ => {}
        }
    }
}

impl Recipient for PeerLink {
    fn account(&self) -> &Account {
        &self.account
    }

    fn refresh(&self) {
        let (usage, queued) = (&self.usage, self.queue.borrow().bytes());
        let (received, held) = (usage.received_bytes.get(), usage.request_bytes.get());
        self.account
            .set_load(usage.requests.get() * FRAME_LOAD + held / BYTES_PER_REQUEST);
        let bytes = received + held + queued + usage.sealed_bytes.get();
        self.account.set_memory(bytes, || Debt {
            held: queued + held,
            ..Debt::default()
        });
    }

    fn has_ended(&self) -> bool {
        self.is_ending()
    }

    fn is_behind(&self, _: &Shell) -> bool {
        self.is_flooded()
    }
}

/// The load of a native client's request, where a request of the DHT API has a load of 1.
const FRAME_LOAD: usize = 2;
