//! One table of the rules for the kinds of frames that a shard receives.

use proto::codec::kind;

#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) home: Home,
    pub(super) needs: Needs,
    pub(super) when_full: Fate,
}

/// The shard that handles a request.
#[derive(Clone, Copy)]
pub(super) enum Home {
    /// The shard that has the link.
    Any,
    /// Shard 0.
    Ring,
    /// The shard in the request id, which has begun a lookup.
    Asker,
    /// The shard whose number is the instance of the request id.
    Named,
    /// The thread that the request id names, which may be spare.
    Thread,
    /// The shard of the slot that is the instance of the request id.
    Slot,
}

/// The path that a request needs after it has waited for a link.
#[derive(Clone, Copy)]
pub(super) enum Needs {
    Nothing,
    /// This shard's own link, and no tunnel.
    Link,
    /// Such a link to a peer that takes runs. It may have restarted with version 0.4.0.
    Runs,
    /// The link on which a stream or a tunnel began. No later link may carry the request.
    SameLink,
}

/// The fate of a request if the mailbox of its shard is full.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    /// It is lost, as on a broken link.
    Lost,
    /// It waits for room.
    Waits,
    /// The sender must not believe that this node has the records.
    Refused,
    /// The shard refuses the records of a stream, in their place among the acknowledgements.
    StreamRefused,
    /// Each member of the request batch is refused.
    RequestBatchRefused,
}

#[inline]
#[rustfmt::skip]
pub(super) const fn rules(kind: u8) -> Rules {
    use Needs::{Link, Nothing, Runs, SameLink};
    use kind::*;

    let (home, needs, when_full) = match kind {
        GET_NEIGHBOURS | NOTIFY | JOIN | LEAVE  => (Home::Ring,  Nothing,  Fate::Lost),
        // One table of contacts hears all senders, so that its answers are complete.
        REPORT | FIND_NODE                      => (Home::Ring,  Nothing,  Fate::Lost),
        FOUND | LOOKUP_FAILED                   => (Home::Asker, Nothing,  Fate::Lost),
        GET_SUMMARY | GET_DOUBT | ACCEPT_LOSS   => (Home::Named, Nothing,  Fate::Lost),
        PUSH                                    => (Home::Thread, Nothing, Fate::Lost),
        REQUEST_BATCH | VOTED_BATCH             => (Home::Named, Nothing,  Fate::RequestBatchRefused),
        COPIES_ASK | LABELLED_ASK | ASK_IN_TERM => (Home::Slot,  Nothing,  Fate::Refused),
        GROUP_ASK | RANKED_ASK                  => (Home::Slot,  Nothing,  Fate::Refused),
        SCAN | EVICT                            => (Home::Slot,  Nothing,  Fate::Lost),
        LEVEL                                   => (Home::Ring,  Nothing,  Fate::Waits),
        RUMOUR                                  => (Home::Any,   Link,     Fate::Lost),
        APPEND | RANKED_APPEND                  => (Home::Slot,  SameLink, Fate::StreamRefused),
        PROBES | ROUND_PROBE                    => (Home::Slot,  SameLink, Fate::Waits),
        RUN                                     => (Home::Any,   Runs,     Fate::Lost),
        TUNNEL                                  => (Home::Any,   SameLink, Fate::Lost),
        _                                       => (Home::Any,   Nothing,  Fate::Lost),
    };
    Rules { home, needs, when_full }
}

/// Whether an answer of this kind ends the waits of clients. It is never dropped at a full mailbox.
pub(super) const fn ends_waits(kind: u8) -> bool {
    matches!(
        kind,
        kind::ACK | kind::CONFIRMED | kind::ROUND_ANSWER | kind::VOTER_ANSWER | kind::BATCH
    )
}
