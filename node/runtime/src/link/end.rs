//! The reasons why a link ends, and the log line about it.

use proto::frame::FrameError;
use proto::link::LinkError;

use super::Links;
use super::session::PeerLink;
use crate::count::bump;
use crate::shell::Shell;

/// Why a link ended.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LinkEnd {
    #[error("the peer closed it")]
    Closed,
    /// TLS, the Hello exchange or the framing failed; the text says by whose fault.
    #[error(transparent)]
    Failed(LinkError),
    #[error("the connection broke: {0}")]
    Broken(String),
    /// The peer has another `minority` than this blank node, which can join it after this change.
    #[error("{0}; to join that ring, {1}")]
    OtherMode(LinkError, &'static str),
    /// This node ended it and told the peer this reason.
    #[error("refused by this node: {0}")]
    Refused(String),
    #[error("the peer did not finish the handshake in time")]
    Stalled,
    #[error("ca_cert has changed, and the peer has shown no certificate that it trusts")]
    Untrusted,
    #[error("closed while idle or during its handshake, to make room for others")]
    Displaced,
    #[error("the peer does not read what is sent to it")]
    Stuck,
    #[error("the network does not deliver what is sent")]
    Undelivered,
    #[error("the peer cannot be reached: {0}")]
    Unreachable(String),
    /// This node has closed it, because it has too many links. No request waits for it.
    #[error("it was idle")]
    Idle,
    #[error("this node stops")]
    Stopped,
}

impl LinkEnd {
    /// Adds the remedy for a blank node that has dialled a ring of the other mode.
    pub(super) fn with_remedy(self, shell: &Shell) -> Self {
        if let Self::Failed(error) = &self
            && let Some(remedy) = shell.other_mode.remedy(error)
            && shell.founding.is_blank()
        {
            return Self::OtherMode(error.clone(), remedy);
        }
        self
    }

    /// Whether the peer runs and may be a member of this node's ring, but their settings, versions
    /// or certificates do not fit together.
    pub(super) const fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::OtherMode(..)
                | Self::Failed(
                    LinkError::Refused { .. }
                        | LinkError::Certificate { .. }
                        | LinkError::Work(_)
                        | LinkError::OtherRouting { .. }
                        | LinkError::OtherParams { .. }
                        | LinkError::OtherMinority { .. }
                        | LinkError::OtherFounding(_)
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
    let (count, kind, what) = match link.is_up() {
        true => (&counts.broken, "broken", "link ended"),
        false => (&counts.refused, "refused", "no link"),
    };
    bump(count, 1);
    if links.closing.is_open() {
        return;
    }
    let now = shell.now().mono;
    if let Some(left_out) = shell
        .log_limit
        .borrow_mut()
        .pass(kind, &link.log_key(), now)
    {
        tracing::warn!(left_out, "{what} {peer}: {end}");
    }
}
