//! The messages of a ring with ranks come back as they were sent, and damaged ones are refused.

use super::params;
use crate::codec::{self, kind};
use crate::frame::HEADER_BYTES;
use crate::membership::Term;
use crate::message::copies::{Ask, Reply};
use crate::message::probe::{Confirmed, Probes};
use crate::message::{Message, RequestId};
use crate::rank::{RANK_BYTES, Rank};
use crate::slot::Slot;

const TERM: Term = Term {
    counter: 7,
    tie: u64::MAX - 1,
};

#[test]
fn a_rank_travels_with_a_message_about_copies_and_with_no_other() {
    let rank = Rank::expected(TERM, 1 << 60, false);
    let sent = [
        (
            kind::RANKED_ASK,
            kind::RANKED_REPLY,
            Message::CopiesAsk(Ask::Remind),
        ),
        (
            kind::RANKED_REPLY,
            kind::RANKED_ASK,
            Message::CopiesReply(Reply::Release),
        ),
    ];
    for (kind, other_kind, message) in sent {
        let mut body = codec::encode_ranked(RequestId(1), rank, &message).split_off(HEADER_BYTES);
        assert_eq!(
            codec::decode_ranked(&params(), kind, &body).unwrap(),
            (rank, message)
        );
        assert!(codec::decode_ranked(&params(), other_kind, &body).is_err());
        assert!(codec::decode_ranked(&params(), kind, &body[..RANK_BYTES]).is_err());
        body[RANK_BYTES - 1] = 5;
        assert!(codec::decode_ranked(&params(), kind, &body).is_err());
    }
    let ping = codec::encode_ranked(RequestId(1), rank, &Message::Ping);
    assert!(codec::decode_ranked(&params(), kind::RANKED_REPLY, &ping[HEADER_BYTES..]).is_err());
}

#[test]
fn probes_and_their_answers_need_whole_items() {
    let (round, slots) = (u64::MAX / 3, vec![Slot::new(0), Slot::new(16_383)]);
    let probes = Probes {
        round,
        slots: slots.iter().map(|it| (*it, TERM)).collect(),
    };
    let body = codec::encode_probes(RequestId(1), &probes).split_off(HEADER_BYTES);
    assert_eq!(codec::decode_probes(&body).unwrap(), probes);
    assert!(codec::decode_probes(&body[..body.len() - 1]).is_err());

    let confirmed = Confirmed { round, slots };
    let body = codec::encode_confirmed(RequestId(1), &confirmed).split_off(HEADER_BYTES);
    assert_eq!(codec::decode_confirmed(&body).unwrap(), confirmed);
    assert!(codec::decode_confirmed(&body[..7]).is_err());
}
