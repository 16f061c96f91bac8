//! Lets the replicas of a busy shard take turns (docs/design/replication.md#staggered-frames).
//!
//! A write needs only a majority, so the frame for one replica can wait for the next write. That frame then has
//! the records of two turns, and costs its replica one wake, one write to the disk and one acknowledgement.

use std::time::Duration;

use super::route::PeerId;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stagger {
    /// Whether frames may wait. The caller then has to run the timers, or the last write would never reach all
    /// replicas.
    pub(crate) is_on: bool,
    /// Whether a write has joined the open frames since the last flush or end of a turn.
    pub(super) has_writes: bool,
    /// The peer whose frames wait, or will wait at the end of this turn, and until when.
    pub(super) waiting: Option<(PeerId, Duration)>,
}

impl Stagger {
    /// Chooses the peer that waits, at the first write of a turn. `oldest` tells when the oldest write was sent that a
    /// target has yet to acknowledge.
    pub(super) fn begin(
        &mut self,
        targets: &[PeerId],
        oldest: impl Fn(PeerId) -> Option<Duration>,
        now: Duration,
    ) {
        let former = self.waiting.take().map(|(peer, _)| peer);
        // Only a write in flight promises a next one. If a replica is slow, the others must not wait.
        let is_busy = |peer: &PeerId| oldest(*peer).is_some_and(|it| now < it + WAIT_MAX);
        if targets.iter().all(is_busy) {
            // The peer that has just waited does not wait again, because its deadline would move on with every turn.
            let next = targets.iter().find(|it| Some(**it) != former);
            self.waiting = next.map(|peer| (*peer, now + WAIT_MAX));
        }
    }
}

/// A shorter timer would wake a busy shard nearly as often as the frames that it saves.
const WAIT_MAX: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: [PeerId; 2] = [PeerId(4), PeerId(7)];

    /// The peer that waits, if the oldest writes without an acknowledgement have these ages.
    fn choose(stagger: &mut Stagger, ages: [Option<Duration>; 2]) -> Option<u32> {
        let now = Duration::from_secs(1);
        let oldest = |peer| ages[usize::from(peer == TARGETS[1])].map(|age| now - age);
        stagger.begin(&TARGETS, oldest, now);
        stagger.waiting.map(|(peer, _)| peer.0)
    }

    #[test]
    fn replicas_take_turns_only_while_all_are_busy_and_none_is_slow() {
        let (young, stagger) = (Some(WAIT_MAX / 2), &mut Stagger::default());
        assert_eq!(
            [(); 3].map(|()| choose(stagger, [young; 2])),
            [Some(4), Some(7), Some(4)]
        );
        assert_eq!(choose(stagger, [young, None]), None);
        assert_eq!(choose(stagger, [young, Some(WAIT_MAX)]), None);
    }
}
