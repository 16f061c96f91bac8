//! The ways to break the rules of the ring, each with the sentence that both sides log. Silence,
//! delays and outdated answers are not among them, because honest nodes cause them as well.

use thiserror::Error;

use crate::peer::{NodeName, Peer};

/// A message that its sender was not allowed to send. Its link is closed with this reason.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Misbehaviour {
    /// The message is in the name of a member that does not belong to the sender.
    #[error("{from} sent a {kind} in the name of {claimed}, a member of another node")]
    Impersonation {
        /// The sender, as named in its certificate.
        from: NodeName,
        /// Kind of the message.
        kind: &'static str,
        /// The member in whose name the message is.
        claimed: Box<Peer>,
    },
    /// The answer is from another member than the one asked.
    #[error("{from} answered as {got}, but {asked} was asked")]
    WrongMember {
        /// The sender, as named in its certificate.
        from: NodeName,
        /// The member that was asked.
        asked: Box<Peer>,
        /// The member named in the answer.
        got: Box<Peer>,
    },
    /// The answer is from another node than the one asked.
    #[error("{from} answered a request that was sent to {asked}")]
    WrongNode {
        /// The sender, as named in its certificate.
        from: NodeName,
        /// The node that was asked.
        asked: NodeName,
    },
    /// The sender claims to own a position, but its own arc does not contain it.
    #[error("{from} claims a position outside of its own arc")]
    WrongArc {
        /// The sender, as named in its certificate.
        from: NodeName,
    },
    /// The message is not a request of the ring, or not an answer to the request.
    #[error("{from} sent an unexpected message: {what}")]
    Unexpected {
        /// The sender, as named in its certificate.
        from: NodeName,
        /// The messages that were expected.
        what: &'static str,
    },
}

/// Refuses a message of kind `kind` if `claimed`, in whose name it is, does not belong to the
/// sender `from`.
pub(super) fn speaks_for(
    from: &NodeName,
    kind: &'static str,
    claimed: &Peer,
) -> Result<(), Misbehaviour> {
    if claimed.name() == from {
        return Ok(());
    }
    Err(Misbehaviour::Impersonation {
        from: from.clone(),
        kind,
        claimed: Box::new(claimed.clone()),
    })
}

/// Refuses an answer from another node than the one asked.
pub(super) fn answers_for(from: &NodeName, asked: &NodeName) -> Result<(), Misbehaviour> {
    if from == asked {
        return Ok(());
    }
    let (from, asked) = (from.clone(), asked.clone());
    Err(Misbehaviour::WrongNode { from, asked })
}

/// Refuses an answer in the name of another member than the one asked.
pub(super) fn answers_as(got: &Peer, asked: &Peer) -> Result<(), Misbehaviour> {
    if got == asked {
        return Ok(());
    }
    Err(Misbehaviour::WrongMember {
        from: asked.name().clone(),
        asked: Box::new(asked.clone()),
        got: Box::new(got.clone()),
    })
}

pub(super) fn unexpected(from: &NodeName, what: &'static str) -> Result<(), Misbehaviour> {
    let from = from.clone();
    Err(Misbehaviour::Unexpected { from, what })
}

pub(super) const REQUEST_EXPECTED: &str = "GetNeighbours, Notify, Join or Leave was expected";
