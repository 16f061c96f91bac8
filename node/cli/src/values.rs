//! The commands that the help lists under "Read and write values".

pub(crate) mod access;
pub(crate) mod client;
mod collection;
pub(crate) mod key;
pub(crate) mod keys;
pub(crate) mod private;
pub(crate) mod shell;
pub(crate) mod signing;
