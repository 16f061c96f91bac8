//! The fuzz target for the codec: a message that was decoded is the same after a round trip.

use proto::codec;
use proto::frame::{Frame, Header};
use proto::message::RequestId;
use proto::peer::RingParams;

/// Decodes `data` as a sequence of frames, and as a kind followed by a body. Returns whether it is a
/// message in the second way.
///
/// # Panics
/// When a round trip changes a message.
pub fn frames(data: &[u8]) -> bool {
    for frame in codec::frames(data).map_while(Result::ok) {
        round_trip(&frame.header, frame.body);
    }
    data.split_first().is_some_and(|(&kind, body)| {
        let header = Header {
            kind,
            flags: 0,
            request: RequestId(1),
            body_len: body.len() as u32,
        };
        round_trip(&header, body)
    })
}

fn round_trip(header: &Header, body: &[u8]) -> bool {
    match header.kind {
        kind @ (codec::kind::APPEND | codec::kind::RANKED_APPEND) => {
            return codec::split_append(kind, body).is_ok();
        }
        codec::kind::SLOTS => return codec::split_slots(body).is_ok_and(|it| !it.is_empty()),
        codec::kind::REQUEST_BATCH | codec::kind::VOTED_BATCH => {
            return codec::request_batch::entries(body)
                .filter_map(entry_round_trip)
                .count()
                > 0;
        }
        codec::kind::BATCH => {
            let is_message = |frame: Frame<'_>| round_trip(&frame.header, frame.body);
            return codec::batch::frames(body).all(|it| it.is_ok_and(is_message));
        }
        _ => {}
    }
    let params = params();
    let Ok(message) = codec::decode(&params, header, body) else {
        return false;
    };
    let bytes = codec::frame(header.request, &message);
    let frame = Frame::split(&bytes).ok().flatten().expect("a whole frame");
    assert_eq!(frame.bytes.len(), bytes.len());
    let again = codec::decode(&params, &frame.header, frame.body);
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
