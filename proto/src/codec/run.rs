//! The layout of a [`Run`].
//!
//! ```text
//!  size  field     all integers little-endian
//!     1  count c   of its slots, from 1 to 128
//!     …  c slots   each has a request id of 8 bytes, a byte with a bit for each of its three numbers that differs
//!                  from the slot before or at first from 0, and those numbers in 8 bytes each
//!     1  kind      of the first slot's message
//!     …  body      of that message
//! ```

use super::DecodeError;
use super::body::{Body, Layout, Varied};
use crate::message::RequestId;
use crate::message::run::{Numbers, RUN_SLOTS_MAX, Run, SlotMessage};

impl<'a, M: SlotMessage + Varied + Layout<'a>> Layout<'a> for Box<Run<M>> {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.slots.len() as u8);
        let mut before = Numbers::default();
        for (id, numbers) in &self.slots {
            let fields = BITS.into_iter().zip(numbers).zip(before);
            let changed = fields.filter_map(|(it, before)| (*it.1 != before).then_some(it));
            out.extend(id.0.to_le_bytes());
            out.push(changed.clone().map(|(bit, _)| bit).sum());
            out.extend(changed.flat_map(|(_, number)| number.to_le_bytes()));
            before = *numbers;
        }
        out.push(self.message.kind());
        self.message.write(out);
    }

    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError> {
        read(body).map(Self::new).ok_or_else(|| body.malformed())
    }
}

fn read<'a, M: SlotMessage + Layout<'a>>(body: &Body<'_, 'a>) -> Option<Run<M>> {
    let (&count, mut rest) = body.bytes.split_first()?;
    let count = Some(usize::from(count)).filter(|it| (1..=RUN_SLOTS_MAX).contains(it))?;
    let (mut slots, mut numbers) = (Vec::with_capacity(count), Numbers::default());
    for _ in 0..count {
        let id = RequestId(take_number(&mut rest)?);
        let changed = rest.split_off_first().filter(|it| **it < 8)?;
        for (bit, number) in BITS.into_iter().zip(&mut numbers) {
            if changed & bit != 0 {
                *number = take_number(&mut rest)?;
            }
        }
        slots.push((id, numbers));
    }
    let (&kind, bytes) = rest.split_first()?;
    // The exchange in the frame's id must not turn the message into a question about the host.
    let request = RequestId::default();
    let mut message = M::read(&Body {
        kind,
        request,
        bytes,
        ..*body
    })
    .ok()?;
    message.numbers()?;
    Some(Run { message, slots })
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let number = bytes.split_off(..size_of::<u64>())?;
    Some(u64::from_le_bytes(number.try_into().ok()?))
}

/// The bit of each of a slot's numbers.
const BITS: [u8; 3] = [1, 2, 4];
