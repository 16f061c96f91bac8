//! Encodes and decodes the messages of a round. All integers are little-endian.
//!
//! ```text
//! RoundProbe    8 round | 8 tie | 8 epoch | 1 flags
//! RoundAnswer   the same | 1 core | 1 number of cores | a bit for each slot, up to the last one of the set
//! flags         1: the epoch is valid, 2: a promise is wanted or made, 4: the set follows
//! ```

use super::encode::{begin_frame, end_frame};
use super::{DecodeError, kind};
use crate::message::RequestId;
use crate::message::round::{RoundAnswer, RoundProbe};
use crate::slot::SlotSet;

/// Appends the frame of a probe.
pub fn encode_probe(out: &mut Vec<u8>, request: RequestId, probe: &RoundProbe) {
    let start = begin_frame(out, kind::ROUND_PROBE, 0, request);
    write_head(out, probe, 0);
    end_frame(out, start);
}

/// Reads the body of a frame of the kind [`kind::ROUND_PROBE`].
pub fn decode_probe(body: &[u8]) -> Result<RoundProbe, DecodeError> {
    match read_head(body) {
        Some((probe, 0, [])) => Ok(probe),
        _ => Err(DecodeError::malformed(kind::ROUND_PROBE, body)),
    }
}

/// Appends the frame of an answer.
pub fn encode_answer(out: &mut Vec<u8>, request: RequestId, answer: &RoundAnswer) {
    let start = begin_frame(out, kind::ROUND_ANSWER, 0, request);
    let head = RoundProbe {
        round: answer.round,
        tie: answer.tie,
        epoch: answer.epoch,
        wants_promise: answer.has_promised,
    };
    write_head(out, &head, answer.slots.as_ref().map_or(0, |_| HAS_SET));
    out.extend([answer.core, answer.cores]);
    if let Some(slots) = &answer.slots {
        slots.write_bits(out);
    }
    end_frame(out, start);
}

/// Reads the body of a frame of the kind [`kind::ROUND_ANSWER`].
pub fn decode_answer(body: &[u8]) -> Result<RoundAnswer, DecodeError> {
    read_answer(body).ok_or_else(|| DecodeError::malformed(kind::ROUND_ANSWER, body))
}

fn read_answer(body: &[u8]) -> Option<RoundAnswer> {
    let (head, flags, rest) = read_head(body)?;
    let (&[core, cores], bits) = rest.split_first_chunk()?;
    let slots = match (flags, bits) {
        (0, []) if head.epoch.is_some() => None,
        (HAS_SET, _) => Some(SlotSet::from_bits(bits)?),
        _ => return None,
    };
    (core < cores).then_some(RoundAnswer {
        round: head.round,
        tie: head.tie,
        core,
        cores,
        epoch: head.epoch,
        slots,
        has_promised: head.wants_promise,
    })
}

fn write_head(out: &mut Vec<u8>, head: &RoundProbe, flags: u8) {
    let words = [head.round, head.tie, head.epoch.unwrap_or(0)];
    out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    let promise = if head.wants_promise { PROMISE } else { 0 };
    out.push(flags | promise | head.epoch.map_or(0, |_| HAS_EPOCH));
}

/// The fields that both messages have, the other flags, and the rest of the body.
fn read_head(body: &[u8]) -> Option<(RoundProbe, u8, &[u8])> {
    let (round, rest) = body.split_first_chunk()?;
    let (tie, rest) = rest.split_first_chunk()?;
    let (epoch, rest) = rest.split_first_chunk()?;
    let (flags, rest) = rest.split_first()?;
    let head = RoundProbe {
        round: u64::from_le_bytes(*round),
        tie: u64::from_le_bytes(*tie),
        epoch: (flags & HAS_EPOCH != 0).then_some(u64::from_le_bytes(*epoch)),
        wants_promise: flags & PROMISE != 0,
    };
    Some((head, flags & !(HAS_EPOCH | PROMISE), rest))
}

const HAS_EPOCH: u8 = 1;
const PROMISE: u8 = 2;
const HAS_SET: u8 = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::HEADER_BYTES;
    use crate::slot::{SLOTS, Slot};

    const ANSWER: RoundAnswer = RoundAnswer {
        round: 1,
        tie: 2,
        core: 3,
        cores: 4,
        epoch: Some(0),
        slots: None,
        has_promised: true,
    };

    fn body_of(answer: &RoundAnswer) -> Vec<u8> {
        let mut frame = Vec::new();
        encode_answer(&mut frame, RequestId(7), answer);
        frame.split_off(HEADER_BYTES)
    }

    #[test]
    fn probes_and_answers_are_read_as_they_were_written() {
        for (epoch, wants_promise) in [(None, true), (Some(0), false)] {
            let (probe, mut frame) = (
                RoundProbe {
                    round: u64::MAX,
                    tie: 9,
                    epoch,
                    wants_promise,
                },
                Vec::new(),
            );
            encode_probe(&mut frame, RequestId(7), &probe);
            assert_eq!(decode_probe(&frame[HEADER_BYTES..]).unwrap(), probe);
            assert!(decode_probe(&frame[HEADER_BYTES + 1..]).is_err());
        }
        for numbers in [None, Some(&[][..]), Some(&[0, 9, 64]), Some(&[SLOTS - 1])] {
            let slots = numbers.map(|it| it.iter().copied().map(Slot::new).collect());
            let answer = RoundAnswer { slots, ..ANSWER };
            assert_eq!(decode_answer(&body_of(&answer)).unwrap(), answer);
        }
    }

    #[test]
    fn impossible_answers_are_refused() {
        let mut too_long = body_of(&RoundAnswer {
            slots: Some(Slot::all().collect()),
            ..ANSWER
        });
        too_long.push(1);
        let no_such_core = body_of(&RoundAnswer { core: 4, ..ANSWER });
        let empty = body_of(&RoundAnswer {
            epoch: None,
            ..ANSWER
        });
        for body in [too_long, no_such_core, empty, Vec::new()] {
            assert!(decode_answer(&body).is_err());
        }
    }
}
