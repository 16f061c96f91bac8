//! The Chordite node as a library: [`engine`] decides and does no I/O, and [`runtime`] carries out
//! its decisions. This crate only gathers the crates beside it under the paths of earlier releases.

mod compat;

pub use compat::*;
