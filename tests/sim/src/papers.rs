//! The tables of the Chord papers, measured with this project's own state machines. Also the
//! tables, plots, gates and result folders that all simulated measurements share.
//!
//! Each experiment is a file and fills one chapter. The figures of the papers are in `published`
//! and `table3`.

pub mod arc_cache;
pub mod balance;
pub mod bases;
pub mod chapter;
pub(crate) mod coming_and_going;
pub mod failures;
mod gamma;
pub mod path_length;
pub mod published;
pub mod report;
pub mod rounds;
pub mod table;
pub mod table3;
pub mod traffic;
pub mod upkeep;
