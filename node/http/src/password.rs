//! The password that all programs take from the environment.

use std::env;
use std::os::unix::ffi::OsStringExt as _;

use hyper::header::HeaderValue;

/// The password is not a flag, because other users and reports see the command line.
pub const VARIABLE: &str = "CHORDITE_PASSWORD";

/// The password in [`VARIABLE`], unless that is empty. A line end is no part of it: Kubernetes
/// keeps the one of the file from which a secret was made.
#[must_use]
pub fn from_environment() -> Option<Vec<u8>> {
    let mut password = env::var_os(VARIABLE)?.into_vec();
    let last = password.iter().rposition(|it| !b"\r\n".contains(it))?;
    password.truncate(last + 1);
    Some(password)
}

/// A password that fits into the header `Authorization`. `Debug` does not show it.
#[derive(Clone, Debug)]
pub struct Bearer(pub(crate) HeaderValue);

#[derive(Debug, thiserror::Error)]
#[error("{VARIABLE} has several lines or a control character: set it to the password alone")]
pub struct Unfit;

impl Bearer {
    /// Returns `None` if the password has a control character other than a tab.
    #[must_use]
    pub fn new(password: &[u8]) -> Option<Self> {
        let mut value = HeaderValue::from_bytes(&[b"Bearer ", password].concat()).ok()?;
        value.set_sensitive(true);
        Some(Self(value))
    }

    pub fn from_environment() -> Result<Option<Self>, Unfit> {
        let password = from_environment();
        password.map(|it| Self::new(&it).ok_or(Unfit)).transpose()
    }
}
