//! The errors of requests, and of the setup of a client.

use std::io;
use std::path::PathBuf;

use proto::identity::IdentityError;
use proto::message::{Failed, FailureCode};
use proto::peer::NameError;

/// A request has no result. The variant tells whether a write may have been applied.
///
/// ```
/// use chordite_client::Error;
///
/// let lost = Error::Unknown { reason: "the connection broke".into() };
/// assert!(lost.to_string().starts_with("the write may have been applied"));
/// ```
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// Nothing was changed. All errors of reads are of this kind.
    #[error("{reason}")]
    Failed {
        /// The code of the node's refusal; `None` if no node has answered.
        code: Option<FailureCode>,
        /// One sentence for people.
        reason: String,
    },
    /// The write may have been applied, or may still be.
    #[error("the write may have been applied: {reason}")]
    Unknown {
        /// One sentence for people.
        reason: String,
    },
}

impl Error {
    /// The error for a request without a usable answer.
    pub(crate) const fn unanswered(reason: String, may_be_applied: bool) -> Self {
        match may_be_applied {
            true => Self::Unknown { reason },
            false => Self::Failed { code: None, reason },
        }
    }

    pub(crate) fn refused(Failed { code, reason }: Failed, is_write: bool) -> Self {
        match code {
            FailureCode::Unknown if is_write => Self::Unknown { reason },
            _ => Self::Failed {
                code: Some(code),
                reason,
            },
        }
    }

    /// Whether another attempt is safe, and may succeed without an operator.
    pub(crate) const fn is_transient(&self) -> bool {
        use FailureCode::{NoRoute, NotMember, Overloaded, TooFewHosts, Unknown};
        matches!(
            self,
            Self::Failed {
                code: None | Some(NoRoute | NotMember | Overloaded | TooFewHosts | Unknown),
                ..
            }
        )
    }
}

/// The caller's files or names are wrong.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// A file of the identity cannot be read.
    #[error("cannot read {path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The key and the certificates do not make the identity of a client.
    #[error("the client's identity is not valid: {0}")]
    Identity(#[from] IdentityError),
    /// The name of a node is not `HOST:PORT`.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The list of nodes is empty.
    #[error("name at least one node, as HOST:PORT")]
    NoNodes,
}
