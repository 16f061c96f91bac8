//! The machines that know the other hosts: whether they are up, which of them are remembered, their
//! clocks, and the formats that all of them can read.

pub mod clock;
pub(crate) mod formats;
pub mod levels;
pub mod peers;
pub mod roster;
