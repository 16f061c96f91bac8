//! The reasons why a link ends, and the log line about it.

use std::fmt;

use proto::frame::FrameError;
use proto::link::LinkError;

use super::Links;
use super::session::PeerLink;
use crate::count::bump;

/// Why a link ended.
#[derive(Clone, Debug)]
pub(crate) enum LinkEnd {
    /// The peer closed it.
    Closed,
    /// TLS, the Hello exchange or the framing failed; the text says by whose fault.
    Failed(LinkError),
    /// The connection broke.
    Broken(String),
    /// This node ended it and told the peer this reason.
    Refused(String),
    /// The peer did not finish the handshake in time.
    Stalled,
    /// The CAs or their revocation lists have changed.
    Untrusted,
    /// This node closed it before the handshake was finished, to make room for other links.
    Displaced,
    /// The peer does not read what is sent to it.
    Stuck,
    /// The network does not deliver what is sent to the peer.
    Undelivered,
    /// The peer could not be dialled.
    Unreachable(String),
    /// This node has closed it, because it has too many links. No request waits for it.
    Idle,
    /// This node stops.
    Stopped,
}

impl LinkEnd {
    /// Whether the peer runs and may be a member of this node's ring, but their settings, versions
    /// or certificates do not fit together.
    pub(super) const fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Failed(
                LinkError::Refused { .. }
                    | LinkError::Certificate { .. }
                    | LinkError::Work(_)
                    | LinkError::OtherRouting { .. }
                    | LinkError::OtherParams { .. }
                    | LinkError::OtherMinority { .. }
                    | LinkError::Frame(FrameError::Version { .. })
            )
        )
    }
}

/// Counts a link that ended by an error, and logs one line about it.
pub(super) fn report(links: &Links, link: &PeerLink, end: &LinkEnd) {
    let (shell, counts) = (&links.shell, &links.counts);
    let peer = link.to_string();
    if matches!(end, LinkEnd::Stopped | LinkEnd::Closed) && link.is_up() {
        return tracing::debug!(peer, %end, "link ended");
    }
    bump(
        if link.is_up() {
            &counts.broken
        } else {
            &counts.refused
        },
        1,
    );
    if links.closing.is_open() {
        return;
    }
    let now = shell.now().mono;
    let kind = if link.is_up() { "broken" } else { "refused" };
    if let Some(left_out) = shell
        .log_limit
        .borrow_mut()
        .pass(kind, &link.log_key(), now)
    {
        let what = if link.is_up() {
            "link ended"
        } else {
            "no link"
        };
        tracing::warn!(left_out, "{what} {peer}: {end}");
    }
}

impl fmt::Display for LinkEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the peer closed it"),
            Self::Failed(error) => error.fmt(f),
            Self::Broken(error) => write!(f, "the connection broke: {error}"),
            Self::Refused(reason) => write!(f, "refused by this node: {reason}"),
            Self::Untrusted => f.write_str(
                "ca_cert has changed, and the peer has shown no certificate that it trusts",
            ),
            Self::Stalled => f.write_str("the peer did not finish the handshake in time"),
            Self::Displaced => f.write_str("closed during its handshake, to make room for others"),
            Self::Stuck => f.write_str("the peer does not read what is sent to it"),
            Self::Undelivered => f.write_str("the network does not deliver what is sent"),
            Self::Unreachable(reason) => write!(f, "the peer cannot be reached: {reason}"),
            Self::Idle => f.write_str("it was idle"),
            Self::Stopped => f.write_str("this node stops"),
        }
    }
}
