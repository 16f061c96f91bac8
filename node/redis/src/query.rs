//! The fast path of a command that only reads short values. It runs the same code as in a program, but without
//! clocks and without a commit. It gives up instead of failing, and its caller then runs the command as a program.

use smallvec::SmallVec;
use storage::patched::Patched;

use super::call::{self, Mode};
use super::program::only_command;
use super::view::View;

/// One command, which may not write.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    /// The session of its client.
    pub mode: Mode,
    /// Its words, the name first.
    pub words: &'a [&'a [u8]],
}

/// The words of a command. Most commands need no allocation.
pub type Words<'a> = SmallVec<[&'a [u8]; 16]>;

/// The figures of a query that has succeeded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Reads of absent and of present keys.
    pub reads: [u64; 2],
    /// Whether any key had no value, also one that is not counted as a read.
    pub has_missed: bool,
    /// Its work, in which each byte of a value is a step.
    pub steps: usize,
}

impl<'a> Query<'a> {
    /// The command of an encoded program that has nothing else. `words` has to be empty.
    #[inline]
    #[must_use]
    pub fn decode<'p>(program: &'p [u8], words: &'a mut Words<'p>) -> Option<Self> {
        // No query could pay for the words of a longer one.
        let (mode, packed) = only_command(program).filter(|_| program.len() <= STEPS_MAX)?;
        packed.for_each(|word| words.push(word));
        Some(Self { mode, words })
    }

    /// Runs the command against a view from [`View::for_query`]. Its reply replaces the content of `out`.
    /// Returns `None` for an error, for too much work, and for a long collection that has no index.
    #[inline]
    pub fn run(&self, view: &mut View<'_>, out: &mut Vec<u8>) -> Option<Cost> {
        assert!(view.is_query, "the view bounds the work");
        let mode = Mode {
            may_write: false,
            ..self.mode
        };
        // The words are paid for first, because the command may have any number of them.
        let is_done = view.budget.spend(call::steps_of(self.words)).is_ok()
            && call::run(self.words, mode, view, out).is_ok()
            && !view.has_listed;
        view.abandon();
        is_done.then(|| Cost {
            reads: view.reads,
            has_missed: view.has_missed,
            steps: view.budget.steps(),
        })
    }
}

/// The work of a query for a key with this value. No command needs more than a few passes over it.
#[inline]
pub(super) fn steps_of_key(value: Option<Patched<'_>>) -> usize {
    KEY_STEPS + value.map_or(0, |it| it.len())
}

/// The most work of a query: some tens of microseconds, and values of about 30 KiB.
pub const STEPS_MAX: usize = 32 * 1024;
/// The most bytes of its reply.
pub(super) const REPLY_BYTES_MAX: usize = 16 * 1024;
/// Its work for a key, besides the bytes of the value.
const KEY_STEPS: usize = 64;
