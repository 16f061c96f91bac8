//! The fuzz target for the codec: a message that was decoded is the same after a round trip.

use proto::codec;
use proto::frame::Frame;
use proto::message::RequestId;
use proto::peer::RingParams;

/// Decodes `data` as a sequence of frames, and as a kind followed by a body. Returns whether it is a
/// message in the second way.
///
/// # Panics
/// When a round trip changes a message.
pub fn frames(data: &[u8]) -> bool {
    for frame in codec::frames(data).map_while(Result::ok) {
        round_trip(frame.header.kind, frame.body);
    }
    data.split_first()
        .is_some_and(|(kind, body)| round_trip(*kind, body))
}

fn round_trip(kind: u8, body: &[u8]) -> bool {
    if kind == codec::kind::REPORT
        && let Ok(report) = codec::decode_report(body)
    {
        let frame = codec::encode_report(RequestId(1), &report);
        assert_eq!(
            codec::decode_report(&frame[proto::frame::HEADER_BYTES..]),
            Ok(report)
        );
        return true;
    }
    match kind {
        codec::kind::HANG_REPORT => return codec::decode_hang_report(body).is_ok(),
        codec::kind::ROUND_PROBE => return codec::round::decode_probe(body).is_ok(),
        codec::kind::ROUND_ANSWER => return codec::round::decode_answer(body).is_ok(),
        codec::kind::RUMOUR => return codec::decode_rumour(body).is_ok(),
        codec::kind::TUNNEL => return codec::decode_tunnel(body).is_ok(),
        codec::kind::SLOTS => return codec::split_slots(body).is_ok_and(|it| !it.is_empty()),
        codec::kind::REQUEST_BATCH => {
            return codec::request_batch::entries(body)
                .filter_map(entry_round_trip)
                .count()
                > 0;
        }
        codec::kind::BATCH => {
            let is_message = |frame: Frame<'_>| round_trip(frame.header.kind, frame.body);
            return codec::batch::frames(body).all(|it| it.is_ok_and(is_message));
        }
        _ => {}
    }
    let params = params();
    let Ok(message) = codec::decode(&params, kind, body) else {
        return false;
    };
    let mut bytes = Vec::new();
    codec::encode(&mut bytes, RequestId(1), &message);
    let frame = Frame::split(&bytes).ok().flatten().expect("a whole frame");
    assert_eq!(frame.bytes.len(), bytes.len());
    let again = codec::decode(&params, frame.header.kind, frame.body);
    assert_eq!(again.expect("a valid message"), message);
    true
}

fn entry_round_trip(entry: codec::request_batch::Entry<'_>) -> Option<()> {
    let (request, mut bytes) = (entry.request()?, Vec::new());
    codec::request_batch::append(&mut bytes, entry.id, entry.flags, &request);
    let again = codec::request_batch::entries(&bytes).map(|it| it.request());
    assert_eq!(Vec::from_iter(again), [Some(request)]);
    Some(())
}

/// The ring of `proto/src/codec/golden.txt`. The ids of peers depend on its name.
pub(super) fn params() -> RingParams {
    RingParams {
        ring: "golden".into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: 1_000,
    }
}
