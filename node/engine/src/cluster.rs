//! The machines that know the other hosts: whether they are up, which of them are remembered, their
//! clocks, and the formats that all of them can read.

pub mod clock;
pub mod format_levels;
pub(crate) mod formats;
pub mod peers;
pub mod roster;
