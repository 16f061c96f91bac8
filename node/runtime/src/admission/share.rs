//! Limits that all connections of a shard share, such as requests in progress and memory of buffers.

use std::cell::Cell;
use std::rc::Rc;

#[derive(Default)]
pub(crate) struct Share {
    max: Cell<usize>,
    taken: Cell<usize>,
}

/// The part of one connection in a [`Share`]; dropping it gives the part back.
pub(crate) struct Part {
    share: Rc<Share>,
    held: Cell<usize>,
}

impl Share {
    pub(crate) fn new(max: usize) -> Rc<Self> {
        Rc::new(Self {
            max: Cell::new(max),
            taken: Cell::default(),
        })
    }

    pub(crate) fn free(&self) -> usize {
        self.max().saturating_sub(self.taken.get())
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
        let taken = &self.share.taken;
        taken.set(taken.get() - self.held.replace(held) + held);
    }

    pub(crate) fn held(&self) -> usize {
        self.held.get()
    }

    /// Whether nothing is free for the connection when it holds this much.
    pub(crate) fn is_used_up(&self, held: usize) -> bool {
        held >= self.held.get() + self.share.free()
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
    fn what_an_ended_connection_held_is_free() {
        let share = Share::new(10);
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
