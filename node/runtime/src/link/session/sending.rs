//! The sending side of a link. Frames wait in a queue, and a writer task sends them after the turn.

use std::time::Duration;

use engine::broker::BACKLOG_BYTES_MAX;
use proto::codec;
use proto::limits::FRAME_BODY_BYTES_MAX;

use super::{PeerLink, Side};
use crate::count::bump;
use crate::io::socket::Writer;
use crate::limits::{LINGER_DEADLINE, LINK_OUTPUT_BYTES_MAX, LINK_USER_TIMEOUT};
use crate::link::Links;
use crate::link::end::LinkEnd;
use crate::shell::Shell;
use crate::shell::long_answers::Recipient as _;

impl PeerLink {
    /// Queues whole frames. If more than `limit` bytes are queued, the link has to make progress:
    /// if no send was finished lately, the peer counts as stuck and the link ends. A link that is
    /// not up yet drops the frames instead.
    pub(crate) fn send(&self, links: &Links, frames: Vec<u8>, limit: usize) {
        let (now, queued) = (links.shell.now().mono, self.queue.borrow().bytes());
        if let Some(spare) = links.spare.filter(|_| !self.is_pinned()) {
            let mut frames = codec::frames(&frames).flatten();
            self.is_pinned
                .set(frames.any(|it| spare.pins(it.header.kind)));
        }
        if queued == 0 {
            self.progress.set(now);
            self.writer.notify();
        }
        let moves = self.is_up() && now.saturating_sub(self.progress.get()) <= LINK_USER_TIMEOUT;
        if moves || queued + frames.len().min(FRAME_BODY_BYTES_MAX) <= limit {
            self.queue.borrow_mut().push(frames);
        } else if self.is_up() {
            self.set_end(LinkEnd::Stuck);
            self.cut();
        }
    }

    /// The bytes of the queued messages for subscribers, if they are too many.
    pub(crate) fn congestion(&self) -> Option<usize> {
        Some(self.queue.borrow().push_bytes()).filter(|it| *it > BACKLOG_BYTES_MAX)
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.is_pinned.get()
    }

    /// The time of the last send, if all requests have been answered or given up since.
    pub(crate) fn idle_since(&self, now: Duration) -> Option<Duration> {
        let is_idle = self.is_up() && !self.is_ending() && self.is_flushed() && !self.is_pinned();
        Some(self.progress.get()).filter(|last| is_idle && *last + IDLE_AFTER <= now)
    }

    /// Sends answers, one frame for each request.
    pub(crate) fn answer(&self, links: &Links, frames: Vec<u8>) {
        if self.is_of_client() {
            self.usage.note_answers(codec::frames(&frames).count());
        }
        self.send(links, frames, LINK_OUTPUT_BYTES_MAX);
        if self.is_of_client() {
            self.refresh();
        }
    }

    /// Encrypts the next chunk into an empty buffer.
    fn seal(&self, links: &Links, mut out: Vec<u8>) -> Vec<u8> {
        let (mut machine, mut queue) = (self.machine.borrow_mut(), self.queue.borrow_mut());
        if self.is_up()
            && let Some(chunk) = queue.pop()
        {
            machine.transmit_frames(&chunk, &mut out);
            if links.is_congested.get() {
                // The broker learns of the room at the end of a turn.
                links.shell.turn.notify();
            }
        }
        if self.is_ending() && queue.bytes() == 0 && machine.failure().is_none() {
            machine.close();
        }
        machine.transmit(&mut out);
        if self.is_of_client() {
            if out.is_empty()
                && (self.usage.is_shrunk.get() || !links.shell.admission.buffers.is_plentiful())
            {
                out = Vec::new();
            }
            drop(queue);
            self.usage.sealed_bytes.set(out.capacity());
            self.refresh();
            links.shell.admission.ready.note_room();
        }
        if !out.is_empty() {
            self.count_sent(links, out.len());
        }
        out
    }

    /// Counts bytes that are about to be sent. A reader that waits for room may go on.
    fn count_sent(&self, links: &Links, bytes: usize) {
        if self.is_paused.replace(false) {
            self.account.reader.notify();
        }
        bump(&links.counts.bytes_out, bytes as u64);
        if matches!(self.side, Side::Dialled(_)) {
            self.sent.borrow_mut().add(bytes, links.shell.read_clock());
        }
    }
}

/// The writer task of a link.
pub(super) async fn write_frames(links: &Links, link: &PeerLink, writer: &mut Writer) {
    let (shell, mut out) = (&links.shell, Vec::new());
    loop {
        if link.home.get().is_some() {
            return;
        }
        out = link.seal(links, out);
        if out.is_empty() {
            if link.is_ending() {
                break;
            }
            link.writer.notified().await;
            continue;
        }
        link.is_sending.set(true);
        let (result, emptied) = writer.send(out, || {}).await;
        link.is_sending.set(false);
        out = emptied;
        if let Err(error) = result {
            link.set_end(LinkEnd::Broken(error.to_string()));
            link.cut();
            break;
        }
        link.progress.set(shell.read_clock());
    }
    finish(shell, link);
}

/// Closes the sending side, and gives the peer a moment to read the reason.
fn finish(shell: &Shell, link: &PeerLink) {
    if let Some(watchdog) = &*link.watchdog.borrow() {
        watchdog.closer().finish();
        shell
            .deadlines
            .arm(watchdog, shell.now().mono + LINGER_DEADLINE);
    }
}

/// Longer than a lookup or a gateway waits for one peer.
const IDLE_AFTER: Duration = Duration::from_secs(5);
