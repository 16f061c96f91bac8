//! The password that all programs take from the environment, and the rule for sending any password.

use std::env;
use std::net::{SocketAddr, UdpSocket};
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

/// The servers to which a program may send a password without TLS.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum InClear {
    /// Only those on this machine, so that the password crosses no network.
    #[default]
    ThisMachine,
    /// The user has asked for that, with a flag or with `http://`.
    Anywhere,
}

/// The caller adds the remedy, because each program has its own flags.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the password is not sent in the clear to another machine")]
pub struct Withheld;

impl InClear {
    #[must_use]
    pub const fn asked(is_asked: bool) -> Self {
        if is_asked {
            Self::Anywhere
        } else {
            Self::ThisMachine
        }
    }

    /// Call this before a password goes to `server` without TLS.
    pub fn check(self, server: SocketAddr) -> Result<(), Withheld> {
        let is_allowed = self == Self::Anywhere || is_on_this_machine(server);
        is_allowed.then_some(()).ok_or(Withheld)
    }
}

/// The route to an own address has that address as its source. Connecting a UDP socket finds the route, and sends
/// nothing. Binding would be no proof, because `ip_nonlocal_bind` allows any address.
fn is_on_this_machine(server: SocketAddr) -> bool {
    let ip = server.ip().to_canonical();
    let source = || {
        let socket = UdpSocket::bind(if server.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        })?;
        socket.connect(server).and_then(|()| socket.local_addr())
    };
    ip.is_loopback() || ip.is_unspecified() || source().is_ok_and(|it| it.ip().to_canonical() == ip)
}
