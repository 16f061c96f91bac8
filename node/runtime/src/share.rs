//! Limits that all connections of a core share, such as requests in progress and memory of buffers.
//! When a limit is reached, each connection keeps a small allowance of its own. The node does not
//! read a connection that wants more, until others have given something back.

use std::cell::Cell;
use std::rc::Rc;

use files::config::Config;

use super::limits::REQUESTS_PER_SLICE;

/// One core's part of `requests_max`. It has room for a request of any size.
pub(crate) fn requests_of_core(config: &Config) -> usize {
    (config.requests_max / usize::from(config.shards)).max(REQUESTS_PER_SLICE)
}

pub(crate) struct Share {
    max: Cell<usize>,
    allowance: usize,
    taken: Cell<usize>,
    /// How much connections have given back since [`Share::begin_round`].
    returned: Cell<usize>,
}

/// The part of one connection in a [`Share`]; dropping it gives the part back.
pub(crate) struct Part {
    share: Rc<Share>,
    held: Cell<usize>,
}

impl Share {
    /// A limit of `max`; a connection may always hold up to `allowance`.
    pub(crate) fn new(max: usize, allowance: usize) -> Rc<Self> {
        let taken = Cell::default();
        Rc::new(Self {
            max: Cell::new(max),
            allowance,
            taken,
            returned: Cell::default(),
        })
    }

    pub(crate) fn free(&self) -> usize {
        self.max().saturating_sub(self.taken.get())
    }

    /// Begins to count what connections give back.
    pub(crate) fn begin_round(&self) {
        self.returned.set(0);
    }

    /// Whether connections have given back the whole share since then, even if they have taken it
    /// again at once.
    pub(crate) fn is_round_over(&self) -> bool {
        self.returned.get() >= self.max().max(self.taken())
    }

    pub(crate) fn max(&self) -> usize {
        self.max.get()
    }

    /// Changes the limit. If connections hold more than that, they give it back over time.
    pub(crate) fn set_max(&self, max: usize) {
        self.max.set(max);
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken.get()
    }

    /// Whether connections hold more than the limit: because of their allowances, or of messages
    /// that were larger than what was left.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.taken.get() > self.max()
    }
}

impl Part {
    /// A connection that holds nothing yet.
    pub(crate) fn of(share: &Rc<Share>) -> Self {
        Self {
            share: Rc::clone(share),
            held: Cell::default(),
        }
    }

    pub(crate) fn set(&self, held: usize) {
        let (
            Share {
                taken, returned, ..
            },
            before,
        ) = (&*self.share, self.held.replace(held));
        taken.set(taken.get() - before + held);
        returned.set(returned.get().saturating_add(before.saturating_sub(held)));
    }

    pub(crate) fn held(&self) -> usize {
        self.held.get()
    }

    /// How much more the connection may take now.
    pub(crate) fn room(&self) -> usize {
        self.share.free().max(self.allowance_left())
    }

    /// How much is free for all connections.
    pub(crate) fn free(&self) -> usize {
        self.share.free()
    }

    /// Whether nothing is free for the connection when it holds this much.
    pub(crate) fn is_used_up(&self, held: usize) -> bool {
        held >= self.share.allowance && held >= self.held.get() + self.share.free()
    }

    /// How much more it may take when nothing is free.
    pub(crate) fn allowance_left(&self) -> usize {
        self.share.allowance.saturating_sub(self.held.get())
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_share_leaves_each_connection_its_allowance() {
        let share = Share::new(10, 2);
        let (greedy, calm) = (Part::of(&share), Part::of(&share));
        assert_eq!(greedy.room(), 10);
        greedy.set(10);
        assert_eq!((greedy.room(), calm.room()), (0, 2));
        calm.set(1);
        assert_eq!(calm.room(), 1);
        assert!(share.is_overdrawn() && share.free() == 0);
    }

    #[test]
    fn a_round_ends_although_the_share_stays_full() {
        let share = Share::new(4, 2);
        let parts = [(); 3].map(|()| Part::of(&share));
        parts.iter().for_each(|part| part.set(2));
        for part in &parts {
            assert!(!share.is_round_over());
            part.set(0);
            assert_eq!(share.free(), 0);
            part.set(2);
        }
        assert!(share.is_round_over());
    }

    #[test]
    fn what_an_ended_connection_held_is_free() {
        let share = Share::new(10, 2);
        let parts = [3, 4].map(|held| {
            let part = Part::of(&share);
            part.set(held);
            part
        });
        assert_eq!(share.free(), 3);
        drop(parts);
        assert_eq!(share.free(), 10);
    }
}
