//! Counts the commands of Redis clients and their times, and keeps the slow ones. A command's time
//! is that for which it has waited, so one that is answered within its turn has none.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proto::key::Key;
use proto::time::Now;

use crate::count::bump;

#[derive(Debug)]
pub(crate) struct Figures {
    /// Calls and microseconds, by the number of the command.
    pub(crate) commands: [[Cell<u64>; 2]; 256],
    /// The newest one comes last.
    pub(crate) slow: RefCell<VecDeque<Slow>>,
    slow_us: Cell<u32>,
    now_us: Cell<u32>,
    wall_ms: Cell<u64>,
}

/// An entry of SLOWLOG. It has no values.
#[derive(Clone, Debug)]
pub(crate) struct Slow {
    pub(crate) id: u64,
    pub(crate) wall_ms: u64,
    pub(crate) us: u32,
    pub(crate) command: u8,
    pub(crate) key: Key,
    pub(crate) from: SocketAddr,
    pub(crate) name: Vec<u8>,
}

/// A client, and its last command.
#[derive(Debug)]
pub(crate) struct Meter {
    pub(super) figures: Rc<Figures>,
    pub(super) from: SocketAddr,
    pub(super) name: Vec<u8>,
    pub(super) command: u8,
}

/// A command, and when it began.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Start(u8, u32);

impl Figures {
    pub(super) fn new(slow: Duration) -> Self {
        Self {
            commands: std::array::from_fn(|_| Default::default()),
            slow: RefCell::default(),
            slow_us: Cell::new(slow.as_micros() as u32),
            now_us: Cell::default(),
            wall_ms: Cell::default(),
        }
    }

    pub(super) fn set_slow(&self, slow: Duration) {
        self.slow_us.set(slow.as_micros() as u32);
    }

    pub(super) fn set_time(&self, now: Now) {
        self.now_us.set(now.mono.as_micros() as u32);
        self.wall_ms.set(now.wall_ms);
    }
}

impl Meter {
    /// Counts the last command. `has_ended` is asked only if all commands are slow.
    pub(super) fn count(&self, key: &Key, has_ended: impl FnOnce() -> bool) {
        bump(&self.figures.commands[usize::from(self.command)][0], 1);
        if self.figures.slow_us.get() == 0 && has_ended() {
            self.keep(self.command, 0, key);
        }
    }

    pub(super) fn start(&self) -> Start {
        Start(self.command, self.figures.now_us.get())
    }

    pub(super) fn end(&self, Start(command, since_us): Start, key: &Key) {
        let us = self
            .figures
            .now_us
            .get()
            .wrapping_sub(since_us)
            .cast_signed()
            .max(0)
            .cast_unsigned();
        bump(&self.figures.commands[usize::from(command)][1], us.into());
        if us >= self.figures.slow_us.get() {
            self.keep(command, us, key);
        }
    }

    #[cold]
    fn keep(&self, command: u8, us: u32, key: &Key) {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let mut slow = self.figures.slow.borrow_mut();
        if slow.len() == SLOW_MAX {
            slow.pop_front();
        }
        slow.push_back(Slow {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            wall_ms: self.figures.wall_ms.get(),
            us,
            command,
            key: *key,
            from: self.from,
            name: self.name.clone(),
        });
    }
}

pub(crate) const SLOW_MAX: usize = 128;
