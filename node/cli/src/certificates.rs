//! The commands that the help lists under "Keys and certificates".

pub(crate) mod ca;
pub(crate) mod keygen;
