//! The commands that the help lists under "Move and recover data".

pub(crate) mod accept_loss;
pub(crate) mod backup;
pub(crate) mod load;
pub(crate) mod wal;
