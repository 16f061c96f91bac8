//! The layouts of the messages that confirm reads. All integers are little-endian.
//!
//! ```text
//! RoundProbe    8 round | 8 tie | 8 epoch | 1 flags
//! RoundAnswer   the same | 1 shard | 1 number of shards | a bit for each slot, up to the last one of the set
//! VoterAnswer   the same, with 8 bytes of the generation before the bits
//! flags         1: the epoch is valid, 2: a promise is wanted or made, 4: the set follows,
//!               8: a probe wants the generation
//! Probes        8 round | for each slot: 2 number, 8 counter and 8 tie of the term
//! Confirmed     8 round | any number of slots in 2 bytes each, which the receiver ignores
//! ```

use super::body::{Body, Layout, Varied};
use super::encode::{begin_frame, end_frame};
use super::{DecodeError, kind};
use crate::frame::Header;
use crate::membership::Term;
use crate::message::RequestId;
use crate::message::round::{Confirmed, Generation, Probes, RoundAnswer, RoundProbe};
use crate::peer::RingParams;
use crate::slot::{Slot, SlotSet};

/// Like [`super::encode`], for a probe. A lone read waits for the two frames of its round, and a [`Message`] around
/// them would add a thirtieth to its instructions.
///
/// [`Message`]: crate::message::Message
#[inline]
pub fn encode_probe(out: &mut Vec<u8>, request: RequestId, probe: &RoundProbe) {
    let start = begin_frame(out, kind::ROUND_PROBE, 0, request);
    probe.write(out);
    end_frame(out, start);
}

/// Like [`encode_probe`], for the answer to a probe.
#[inline]
pub fn encode_answer(out: &mut Vec<u8>, request: RequestId, answer: &RoundAnswer) {
    let start = begin_frame(out, answer.kind(), 0, request);
    answer.write(out);
    end_frame(out, start);
}

/// Like [`super::decode`], for a frame that has a probe.
#[inline]
pub fn decode_probe(
    params: &RingParams,
    header: &Header,
    body: &[u8],
) -> Result<RoundProbe, DecodeError> {
    Layout::read(&Body::new(params, None, header, body))
}

/// Like [`decode_probe`], for a frame that has the answer to a probe.
#[inline]
pub fn decode_answer(
    params: &RingParams,
    header: &Header,
    body: &[u8],
) -> Result<RoundAnswer, DecodeError> {
    Layout::read(&Body::new(params, None, header, body))
}

impl Layout<'_> for RoundProbe {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        write_head(out, self, 0);
    }

    #[inline]
    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        match read_head(body.bytes) {
            Some((probe, 0, [])) => Ok(probe),
            _ => Err(body.malformed()),
        }
    }
}

impl Layout<'_> for RoundAnswer {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        let head = RoundProbe {
            round: self.round,
            tie: self.tie,
            epoch: self.epoch,
            wants_promise: self.has_promised,
            wants_generation: false,
        };
        write_head(out, &head, self.slots.as_ref().map_or(0, |_| HAS_SET));
        out.extend([self.shard, self.shards]);
        if let Some(Generation(number)) = self.generation {
            out.extend(number.to_le_bytes());
        }
        if let Some(slots) = &self.slots {
            slots.write_bits(out);
        }
    }

    #[inline]
    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        read_answer(body.kind, body.bytes).ok_or_else(|| body.malformed())
    }
}

impl Varied for RoundAnswer {
    fn kind(&self) -> u8 {
        match self.generation {
            Some(_) => kind::VOTER_ANSWER,
            None => kind::ROUND_ANSWER,
        }
    }
}

impl Layout<'_> for Probes {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.round.to_le_bytes());
        for (slot, term) in &self.slots {
            out.extend(slot.number().to_le_bytes());
            out.extend(term.counter.to_le_bytes());
            out.extend(term.tie.to_le_bytes());
        }
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let (round, items) = read_items::<18>(body)?;
        let slots = items.iter().map(|&[low, high, term @ ..]| {
            let term = u128::from_le_bytes(term);
            let (counter, tie) = (term as u64, (term >> 64) as u64);
            (
                Slot::new(u16::from_le_bytes([low, high])),
                Term { counter, tie },
            )
        });
        let slots = slots.collect();
        Ok(Self { round, slots })
    }
}

impl Layout<'_> for Confirmed {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.round.to_le_bytes());
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        read_items::<2>(body).map(|(round, _)| Self { round })
    }
}

/// The round, and the items after it.
fn read_items<'a, const N: usize>(
    body: &Body<'_, 'a>,
) -> Result<(u64, &'a [[u8; N]]), DecodeError> {
    match body
        .bytes
        .split_first_chunk()
        .map(|(round, rest)| (round, rest.as_chunks()))
    {
        Some((round, (items, []))) => Ok((u64::from_le_bytes(*round), items)),
        _ => Err(body.malformed()),
    }
}

#[inline]
fn read_answer(kind: u8, body: &[u8]) -> Option<RoundAnswer> {
    let (head, flags, rest) = read_head(body)?;
    let (&[shard, shards], rest) = rest.split_first_chunk()?;
    let (generation, bits) = match kind {
        kind::VOTER_ANSWER => {
            let (number, bits) = rest.split_first_chunk()?;
            (Some(Generation(u64::from_le_bytes(*number))), bits)
        }
        _ => (None, rest),
    };
    let slots = match (flags, bits) {
        (0, []) if head.epoch.is_some() => None,
        (HAS_SET, _) => Some(SlotSet::from_bits(bits)?),
        _ => return None,
    };
    (shard < shards && !head.wants_generation).then_some(RoundAnswer {
        round: head.round,
        tie: head.tie,
        shard,
        shards,
        epoch: head.epoch,
        slots,
        has_promised: head.wants_promise,
        generation,
    })
}

#[inline]
fn write_head(out: &mut Vec<u8>, head: &RoundProbe, flags: u8) {
    let words = [head.round, head.tie, head.epoch.unwrap_or(0)];
    out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    let promise = if head.wants_promise { PROMISE } else { 0 };
    let generation = if head.wants_generation { GENERATION } else { 0 };
    out.push(flags | promise | generation | head.epoch.map_or(0, |_| HAS_EPOCH));
}

/// The fields that both messages have, the other flags, and the rest of the body.
#[inline]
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
        wants_generation: flags & GENERATION != 0,
    };
    Some((head, flags & !(HAS_EPOCH | PROMISE | GENERATION), rest))
}

const HAS_EPOCH: u8 = 1;
const PROMISE: u8 = 2;
const HAS_SET: u8 = 4;
const GENERATION: u8 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: RoundAnswer = RoundAnswer {
        round: 1,
        tie: 2,
        shard: 3,
        shards: 4,
        epoch: Some(0),
        slots: None,
        has_promised: true,
        generation: None,
    };

    fn body_of(answer: &RoundAnswer) -> Vec<u8> {
        let mut body = Vec::new();
        answer.write(&mut body);
        body
    }

    #[test]
    fn a_generation_travels_with_and_without_a_set() {
        for slots in [None, Some([0, 70].map(Slot::new).into_iter().collect())] {
            let generation = Some(Generation(u64::MAX - 1));
            let answer = RoundAnswer {
                slots,
                generation,
                ..ANSWER
            };
            let body = body_of(&answer);
            assert_eq!(read_answer(kind::VOTER_ANSWER, &body), Some(answer));
            assert_eq!(read_answer(kind::VOTER_ANSWER, &body[..34]), None);
        }
    }

    #[test]
    fn impossible_answers_are_refused() {
        let mut too_long = body_of(&RoundAnswer {
            slots: Some(Slot::all().collect()),
            ..ANSWER
        });
        too_long.push(1);
        let no_such_shard = body_of(&RoundAnswer { shard: 4, ..ANSWER });
        let empty = body_of(&RoundAnswer {
            epoch: None,
            ..ANSWER
        });
        for body in [too_long, no_such_shard, empty, Vec::new()] {
            assert!(read_answer(kind::ROUND_ANSWER, &body).is_none());
        }
    }
}
