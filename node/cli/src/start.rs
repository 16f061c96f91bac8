//! The commands that the help lists under "Start a ring".

pub(crate) mod bundle;
pub(crate) mod deploy;
pub(crate) mod dev;
pub(crate) mod found;
pub(crate) mod init;
pub(crate) mod install;
mod preset;
pub(crate) mod serve;
