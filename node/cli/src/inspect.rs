//! The commands that the help lists under "Look at a ring".

pub(crate) mod doctor;
pub(crate) mod lookup;
pub(crate) mod ready;
pub(crate) mod ring;
pub(crate) mod status;
pub(crate) mod top;
