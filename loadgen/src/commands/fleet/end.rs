//! The ways in which a node ends.

use clap::ValueEnum;

/// How nodes end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum End {
    /// At once, as in a crash
    Kill,
    /// After handing over their values
    Stop,
    /// For good; another node without any data comes in its place
    Leave,
    /// Not at all: the process stands still
    Pause,
}

impl End {
    /// The orders to `chordite dev` that end a node and let it come back.
    pub(crate) const fn orders(self) -> [&'static str; 2] {
        match self {
            Self::Kill => ["kill", "start"],
            Self::Stop => ["stop", "start"],
            Self::Leave => ["leave", "start"],
            Self::Pause => ["pause", "resume"],
        }
    }
}
