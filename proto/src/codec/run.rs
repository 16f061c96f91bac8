//! The layout of a [`Run`].
//!
//! ```text
//!  size  field     all integers little-endian
//!     1  count c   of its slots, from 1 to 128
//!   32c  slots     each has a request id, a digest, a position and a stamp
//!     1  kind      of the first slot's message
//!     …  body      of that message
//! ```

use super::DecodeError;
use super::body::{Body, Layout, Varied};
use crate::message::RequestId;
use crate::message::run::{RUN_SLOTS_MAX, Run, SlotMessage};

impl<'a, M: SlotMessage + Varied + Layout<'a>> Layout<'a> for Box<Run<M>> {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.slots.len() as u8);
        for (id, numbers) in &self.slots {
            out.extend(id.0.to_le_bytes());
            out.extend(numbers.iter().flat_map(|it| it.to_le_bytes()));
        }
        out.push(self.message.kind());
        self.message.write(out);
    }

    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError> {
        read(body).map(Self::new).ok_or_else(|| body.malformed())
    }
}

fn read<'a, M: SlotMessage + Layout<'a>>(body: &Body<'_, 'a>) -> Option<Run<M>> {
    let (&count, rest) = body.bytes.split_first()?;
    let count = Some(usize::from(count)).filter(|it| (1..=RUN_SLOTS_MAX).contains(it))?;
    let (slots, rest) = rest.split_at_checked(count.checked_mul(32)?)?;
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
    let slots = slots.as_chunks::<8>().0.as_chunks::<4>().0.iter();
    let slots = slots.map(|fields| {
        let [id, numbers @ ..] = fields.map(u64::from_le_bytes);
        (RequestId(id), numbers)
    });
    let slots = slots.collect();
    Some(Run { message, slots })
}
