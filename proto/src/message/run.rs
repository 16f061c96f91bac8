//! Runs: one message about the copies of many slots.
//!
//! Neighbouring slots nearly always have the same group and the same term, so their messages differ only in a few
//! [`Numbers`]. A run has the first slot's message, and the numbers of each slot. The receiver handles it like the
//! single messages in their order, so no rule of replication depends on runs.

use super::RequestId;
use super::copies::{Request, Response};
use crate::rank::Rank;

/// The digest of a slot's copy, the position of its rank, and a version stamp. A message may lack any of them.
pub type Numbers = [u64; 3];

/// The messages of up to [`RUN_SLOTS_MAX`] slots for one receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run<M> {
    pub(crate) message: M,
    /// The request id of each message, which names its slot and exchange, and its numbers.
    pub(crate) slots: Vec<(RequestId, Numbers)>,
}

/// A request or an answer about the copies of a slot.
pub trait SlotMessage: Clone + PartialEq {
    /// The places of the message's [`Numbers`], or `None` if it joins no run. A message with keys or records joins
    /// none, because the receiver copies the message for each slot.
    fn numbers(&mut self) -> Option<[Option<&mut u64>; 3]>;
}

impl<M: SlotMessage> Run<M> {
    /// A run of one message.
    pub fn new(id: RequestId, mut message: M) -> Self {
        let numbers = swap(&mut message, Numbers::default()).unwrap_or_default();
        swap(&mut message, numbers);
        let slots = vec![(id, numbers)];
        Self { message, slots }
    }

    /// Adds a message. Returns it instead if it differs in more than its numbers, or if the run is full.
    pub fn join(&mut self, id: RequestId, mut message: M) -> Result<(), M> {
        let Some(numbers) = swap(&mut message, self.slots[0].1) else {
            return Err(message);
        };
        if message != self.message || self.slots.len() == RUN_SLOTS_MAX {
            swap(&mut message, numbers);
            return Err(message);
        }
        self.slots.push((id, numbers));
        Ok(())
    }

    /// The request id of the first message.
    pub fn id(&self) -> RequestId {
        self.slots[0].0
    }

    /// The only message of a run that no other one has joined.
    pub fn into_single(self) -> Result<M, Self> {
        match self.slots.len() {
            1 => Ok(self.message),
            _ => Err(self),
        }
    }

    /// The messages in their order, each with its request id.
    pub fn messages(&self) -> impl Iterator<Item = (RequestId, M)> {
        self.slots.iter().map(|(id, numbers)| {
            let mut message = self.message.clone();
            swap(&mut message, *numbers);
            (*id, message)
        })
    }
}

impl SlotMessage for Box<Request> {
    fn numbers(&mut self) -> Option<[Option<&mut u64>; 3]> {
        Some(match &mut **self {
            Request::Claim { clock, .. } => [None, None, Some(clock)],
            Request::Compare {
                authority, digest, ..
            } => {
                let clock = authority.owner_term.as_mut().map(|it| &mut it.clock);
                [Some(digest), position(&mut authority.expected), clock]
            }
            Request::Offer { copy, .. } => {
                let digest = Some(&mut copy.holding.digest);
                [digest, position(&mut copy.rank), None]
            }
            Request::Membership {
                clock, expected, ..
            } => [None, position(expected), Some(clock)],
            Request::CatchUp { digest, .. } => [digest.as_mut(), None, None],
            Request::Remind | Request::Dismiss(_) => [None, None, None],
            _ => return None,
        })
    }
}

impl SlotMessage for Response {
    fn numbers(&mut self) -> Option<[Option<&mut u64>; 3]> {
        Some(match self {
            Self::Held { copy, clock } => {
                let digest = Some(&mut copy.holding.digest);
                [digest, position(&mut copy.rank), Some(clock)]
            }
            Self::Compared { rank, .. } => [None, position(rank), None],
            Self::Follows { .. }
            | Self::Elsewhere { .. }
            | Self::Outdated(_)
            | Self::Failed
            | Self::Release
            | Self::Keep { .. }
            | Self::MembershipLogged(..)
            | Self::Dismissed(_)
            | Self::Progress(..) => [None, None, None],
            _ => return None,
        })
    }
}

/// Puts these numbers into a message that may join a run, and returns its own.
fn swap(message: &mut impl SlotMessage, mut numbers: Numbers) -> Option<Numbers> {
    for (place, number) in message.numbers()?.into_iter().zip(&mut numbers) {
        *number = place.map_or(0, |it| std::mem::replace(it, *number));
    }
    Some(numbers)
}

fn position(rank: &mut Option<Rank>) -> Option<&mut u64> {
    rank.as_mut().map(|it| &mut it.position)
}

/// The most slots of a run.
pub const RUN_SLOTS_MAX: usize = 128;
