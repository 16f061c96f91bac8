//! A history: the calls that clients made on a ring, with their times and outcomes. Its file has one
//! call on each line, in JSON.
//!
//! Each call concerns one *object*: up to three keys of one slot, which are absent at first. So the
//! objects can be checked one by one.
//!
//! `loadgen churn` and the simulator write histories, and `chordite-check` searches for an order of
//! their calls. The [`judge`] needs no search, but knows only counters and locks.

pub mod judge;

use std::fmt;

use serde::{Deserialize, Serialize};

/// One call.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub object: String,
    /// The node that the client has asked.
    pub node: String,
    /// Microseconds since the history began: before the call left, and after its end.
    pub sent_us: u64,
    pub ended_us: u64,
    pub call: Call,
    pub outcome: Outcome,
    /// Without it, the call counts as the only one of its connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<Order>,
}

/// The place of a call on its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    pub connection: u64,
    /// A call that was sent later has a higher number.
    pub number: u64,
}

/// The values of an object's keys.
pub type State = [Option<i64>; KEYS];

/// The number of keys in an object. Registers, counters and locks use only the first one.
pub const KEYS: usize = 3;

/// A command, or a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Call {
    /// Answers with the first key.
    Get,
    /// Answers with all keys.
    GetAll,
    /// Answers with nothing.
    Set(i64),
    /// These three answer with 1 if they have changed the first key, and otherwise with 0.
    SetIfAbsent(i64),
    Delete,
    DeleteIfEqual(i64),
    /// Answers with the new value.
    Increment,
    /// Moves an amount from one key to the next one, and answers with both new values.
    Transfer {
        from: usize,
        amount: i64,
    },
    /// The same if the object still has the state that the client has read. Otherwise it is refused.
    TransferIf {
        from: usize,
        amount: i64,
        read: State,
    },
    /// Answers with 1 if the first key has a value, and otherwise with 0.
    Exists,
    /// Replaces the value `old` of the first key. Answers like [`Call::SetIfAbsent`].
    SetIfEqual {
        old: i64,
        new: i64,
    },
}

/// The end of a call.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Answer(Vec<Option<i64>>),
    /// The ring has promised with this error that nothing was changed.
    Refused(String),
    /// The call may take effect at any time after it was sent, or never.
    Unknown(String),
    /// The answer has a value that no call writes.
    Garbled(String),
}

impl Entry {
    /// A call with the times at which it was sent and ended.
    #[must_use]
    pub fn new(object: &str, node: &str, times_us: [u64; 2], call: Call, outcome: Outcome) -> Self {
        Self {
            object: object.to_owned(),
            node: node.to_owned(),
            sent_us: times_us[0],
            ended_us: times_us[1],
            call,
            outcome,
            order: None,
        }
    }
}

impl Call {
    /// Carries out the call as a single server would. Returns `None` if that would refuse it.
    #[must_use]
    pub fn apply(self, state: &mut State) -> Option<Vec<Option<i64>>> {
        let first = state[0];
        let mut set_if = |is_met: bool, value| {
            state[0] = if is_met { value } else { first };
            vec![Some(is_met.into())]
        };
        Some(match self {
            Self::Get => vec![first],
            Self::Exists => vec![Some(first.is_some().into())],
            Self::SetIfAbsent(value) => set_if(first.is_none(), Some(value)),
            Self::SetIfEqual { old, new } => set_if(first == Some(old), Some(new)),
            Self::Delete => set_if(first.is_some(), None),
            Self::DeleteIfEqual(value) => set_if(first == Some(value), None),
            Self::GetAll => state.to_vec(),
            Self::Set(value) => {
                state[0] = Some(value);
                Vec::new()
            }
            Self::Increment => {
                state[0] = Some(first.unwrap_or(0).checked_add(1)?);
                vec![state[0]]
            }
            Self::TransferIf { read, .. } if read != *state => return None,
            Self::Transfer { from, amount } | Self::TransferIf { from, amount, .. } => {
                let [from, to] = accounts(from);
                let less = state[from].unwrap_or(0).checked_sub(amount)?;
                let more = state[to].unwrap_or(0).checked_add(amount)?;
                (state[from], state[to]) = (Some(less), Some(more));
                vec![Some(less), Some(more)]
            }
        })
    }

    /// Whether the call can change its object.
    #[must_use]
    pub const fn is_write(self) -> bool {
        !matches!(self, Self::Get | Self::GetAll | Self::Exists)
    }
}

/// The two keys of a transfer.
#[must_use]
pub const fn accounts(from: usize) -> [usize; 2] {
    [from % KEYS, (from % KEYS + 1) % KEYS]
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Get => write!(f, "GET"),
            Self::GetAll => write!(f, "MGET"),
            Self::Exists => write!(f, "EXISTS"),
            Self::Set(value) => write!(f, "SET {value}"),
            Self::SetIfAbsent(value) => write!(f, "SET {value} NX"),
            Self::SetIfEqual { old, new } => write!(f, "SET {new} IFEQ {old}"),
            Self::Delete => write!(f, "DEL"),
            Self::DeleteIfEqual(value) => write!(f, "DEL if {value}"),
            Self::Increment => write!(f, "INCR"),
            Self::Transfer { from, amount } => {
                let [from, to] = accounts(from);
                write!(f, "move {amount} from key {from} to key {to}")
            }
            Self::TransferIf { from, amount, read } => {
                write!(f, "{} if {}", Self::Transfer { from, amount }, show(&read))
            }
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answer(values) if values.is_empty() => write!(f, "OK"),
            Self::Answer(values) => f.write_str(&show(values)),
            Self::Garbled(why) => write!(f, "garbled ({})", why.escape_debug()),
            Self::Refused(why) => write!(f, "refused ({})", why.escape_debug()),
            Self::Unknown(why) => write!(f, "unknown ({})", why.escape_debug()),
        }
    }
}

fn show(values: &[Option<i64>]) -> String {
    let word = |value: &Option<i64>| value.map_or("nil".to_owned(), |it| it.to_string());
    Vec::from_iter(values.iter().map(word)).join(" ")
}
