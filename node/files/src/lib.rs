//! The files that an operator gives to a node: its settings, certificates and keys.
//!
//! [`config`] merges the file, the environment and the flags, and checks the result. [`ca`] issues
//! certificates, and [`trust`] loads them. Every error names the file and has an [`exit`] code.
//! [`killed`] lets a start wait for an earlier process that still has its files open.
//!
//! This code runs at a start, at a reload and in commands. Loops over records are in `chordite-data`.

pub mod ca;
pub mod config;
pub mod disk;
pub mod exit;
pub mod killed;
pub mod random;
pub mod signed;
pub mod trust;
pub mod utc;
pub mod whole_file;
