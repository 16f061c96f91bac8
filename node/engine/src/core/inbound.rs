//! The kinds of frames that a core receives: their decoded form, and one table of their rules.

use proto::codec::{self, Appended, DecodeError, kind};
use proto::frame::Header;
use proto::message::Message;
use proto::message::level::Level;
use proto::message::peers::{Rumour, Tunnel};
use proto::message::probe::{Confirmed, Probes};
use proto::message::report::Report;
use proto::message::round::{RoundAnswer, RoundProbe};
use proto::message::stream::Span;
use proto::peer::RingParams;
use proto::rank::Rank;

use crate::cluster::formats::Format;

pub(super) enum Inbound<'a> {
    Message(Message<'a>),
    /// A request or an answer about copies, with the rank of its sender's copy.
    Ranked(Rank, Message<'a>),
    /// The frames of requests on keys, or of their answers.
    Batch(&'a [u8]),
    Run(&'a [u8]),
    /// Messages about the copies of many slots.
    Slots(Vec<(Header, &'a [u8])>),
    Append(Span, Vec<Appended<'a>>),
    RoundProbe(RoundProbe),
    RoundAnswer(RoundAnswer),
    Probes(Probes),
    Confirmed(Confirmed),
    Report(Report),
    Rumour(Rumour),
    Tunnel(Tunnel<'a>),
    /// The level for format 4 or 5.
    Level(Format, Level),
}

impl<'a> Inbound<'a> {
    #[inline]
    pub(super) fn decode(
        params: &RingParams,
        kind: u8,
        body: &'a [u8],
    ) -> Result<Self, DecodeError> {
        Ok(match kind {
            kind::BATCH => Self::Batch(body),
            kind::RUN => Self::Run(body),
            kind::RANKED_ASK | kind::RANKED_REPLY => {
                let (rank, message) = codec::decode_ranked(params, kind, body)?;
                Self::Ranked(rank, message)
            }
            kind::APPEND | kind::RANKED_APPEND => {
                let (span, records) = codec::split_append(kind, body)?;
                Self::Append(span, records)
            }
            kind::SLOTS => Self::Slots(codec::split_slots(body)?),
            kind::ROUND_PROBE => Self::RoundProbe(codec::round::decode_probe(body)?),
            kind::ROUND_ANSWER => Self::RoundAnswer(codec::round::decode_answer(body)?),
            kind::PROBES => Self::Probes(codec::decode_probes(body)?),
            kind::CONFIRMED => Self::Confirmed(codec::decode_confirmed(body)?),
            kind::REPORT => Self::Report(codec::decode_report(body)?),
            kind::HANG_REPORT => Self::Report(codec::decode_hang_report(body)?),
            kind::RUMOUR => Self::Rumour(codec::decode_rumour(body)?),
            kind::TUNNEL => Self::Tunnel(codec::decode_tunnel(body)?),
            kind::RANK_LEVEL => Self::Level(Format::Ranks, codec::decode_rank_level(body)?),
            kind::DELTA_LEVEL => Self::Level(Format::Deltas, codec::decode_rank_level(body)?),
            _ => Self::Message(codec::decode(params, kind, body)?),
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) home: Home,
    pub(super) needs: Needs,
    pub(super) when_full: Fate,
}

/// The core that handles a request.
#[derive(Clone, Copy)]
pub(super) enum Home {
    /// The core that has the link.
    Any,
    /// Core 0.
    Ring,
    /// The core in the request id, which has begun a lookup.
    Asker,
    /// The core whose number is the instance of the request id.
    Named,
    /// The core of the slot that is the instance of the request id.
    Slot,
}

/// The feature that the receiver of a request must have. Otherwise it would close the link.
#[derive(Clone, Copy)]
pub(super) enum Needs {
    Nothing,
    Format(Format),
    /// `FEATURE_PEERS`.
    Peers,
    /// The link on which a stream or a tunnel began. No later link may carry the request.
    SameLink,
}

/// The fate of a request if the mailbox of its core is full.
#[derive(Clone, Copy)]
pub(super) enum Fate {
    /// It is lost, as on a broken link.
    Lost,
    /// It waits for room.
    Waits,
    /// The sender must not believe that this node has the records.
    Refused,
    /// The core refuses the records of a stream, in their place among the acknowledgements.
    StreamRefused,
    /// Each request in the run is refused.
    RunRefused,
}

#[inline]
#[rustfmt::skip]
pub(super) const fn rules(kind: u8) -> Rules {
    use Needs::{Nothing, Peers, SameLink};
    use kind::*;
    const FORMAT_3: Needs = Needs::Format(Format::Names);
    const FORMAT_4: Needs = Needs::Format(Format::Ranks);
    const FORMAT_5: Needs = Needs::Format(Format::Deltas);

    let (home, needs, when_full) = match kind {
        GET_NEIGHBOURS | NOTIFY | JOIN | LEAVE => (Home::Ring,   Nothing,  Fate::Lost),
        FOUND | LOOKUP_FAILED                  => (Home::Asker,  Nothing,  Fate::Lost),
        GET_SUMMARY                            => (Home::Named,  Nothing,  Fate::Lost),
        COPIES_ASK                             => (Home::Slot,   Nothing,  Fate::Refused),
        LABELLED_ASK | ASK_IN_TERM             => (Home::Slot,   FORMAT_3, Fate::Refused),
        GROUP_ASK | RANKED_ASK                 => (Home::Slot,   FORMAT_3, Fate::Refused),
        SCAN | EVICT                           => (Home::Slot,   FORMAT_3, Fate::Lost),
        RUN | BATCH                            => (Home::Named,  FORMAT_3, Fate::RunRefused),
        GET_DOUBT | ACCEPT_LOSS | PUSH         => (Home::Named,  FORMAT_3, Fate::Lost),
        // One table of contacts hears all senders, so that its answers are complete.
        REPORT | FIND_NODE                     => (Home::Ring,   FORMAT_3, Fate::Lost),
        LEVEL                                  => (Home::Ring,   FORMAT_3, Fate::Waits),
        RANK_LEVEL                             => (Home::Any,    FORMAT_4, Fate::Waits),
        DELTA_LEVEL                            => (Home::Any,    FORMAT_5, Fate::Waits),
        RUMOUR | SLOTS                         => (Home::Any,    Peers,    Fate::Lost),
        APPEND | RANKED_APPEND                 => (Home::Slot,   SameLink, Fate::StreamRefused),
        PROBES | ROUND_PROBE                   => (Home::Slot,   SameLink, Fate::Waits),
        TUNNEL                                 => (Home::Any,    SameLink, Fate::Lost),
        _ if needs_format_3(kind)              => (Home::Any,    FORMAT_3, Fate::Lost),
        _                                      => (Home::Any,    Nothing,  Fate::Lost),
    };
    Rules { home, needs, when_full }
}

/// Whether an answer of this kind ends the waits of clients. It is never dropped at a full mailbox.
pub(super) const fn ends_waits(kind: u8) -> bool {
    matches!(
        kind,
        kind::ACK | kind::CONFIRMED | kind::ROUND_ANSWER | kind::BATCH
    )
}
