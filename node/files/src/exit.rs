//! The exit codes of `chordite`. Scripts and service managers rely on the numbers, so a number
//! never changes its meaning.

use std::process::ExitCode;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Exit {
    Ok = 0,
    /// The key is absent (`get`, `del`), or a check found something (`ring --check`).
    Absent = 1,
    /// The command line or the configuration is wrong.
    Usage = 2,
    /// The data folder is not usable.
    Data = 3,
    /// A key or certificate is missing, wrong or refused.
    Certificates = 4,
    /// An address cannot be bound or reached, or a peer does not answer.
    Network = 5,
    /// The storage failed, or is full.
    Storage = 6,
    /// A bug in Chordite, or the system refused something that every node needs.
    Bug = 7,
    /// A value is not as its signer has stored it, or its ciphertext is damaged.
    Forged = 8,
}

impl Exit {
    pub const ALL: &[Self] = &[
        Self::Ok,
        Self::Absent,
        Self::Usage,
        Self::Data,
        Self::Certificates,
        Self::Network,
        Self::Storage,
        Self::Bug,
        Self::Forged,
    ];

    #[must_use]
    pub const fn code(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
