//! The commands that the help lists under "Change a ring".

pub(crate) mod forget;
pub(crate) mod leave;
pub(crate) mod reload;
pub(crate) mod upgrade;
