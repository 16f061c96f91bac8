//! The Chordite node: `engine` decides and does no I/O; `runtime` carries out its decisions.

pub mod backup;
pub mod ca;
pub mod config;
pub mod data;
pub mod exit;
pub mod random;
pub mod runtime;
pub mod signed;
pub mod trust;
pub mod utc;
pub mod whole_file;

pub use engine;
