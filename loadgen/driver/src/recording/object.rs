//! Chooses the calls on one object of a history, within the limits that keep its check short.

use history::{Call, KEYS, Outcome, State};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::redis::Form;

#[derive(Clone, Copy)]
pub(super) struct Object {
    pub(super) kind: Kind,
    /// The calls that its connections were allowed so far.
    pub(super) calls: u16,
    connections: usize,
    /// Its writes so far, those in progress, and those with an unknown outcome.
    writes: i64,
    open: usize,
    unknown: usize,
    /// The value with which a client has last taken it as a lock.
    token: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Register,
    Counter,
    Lock,
    Accounts,
}

impl Object {
    pub(super) const fn new(kind: Kind) -> Self {
        Self {
            kind,
            calls: 0,
            connections: 0,
            writes: 0,
            open: 0,
            unknown: 0,
            token: 0,
        }
    }

    pub(super) const fn is_spent(&self, calls_max: u16) -> bool {
        self.calls >= calls_max || self.unknown >= UNKNOWN_MAX
    }

    /// Returns the number of calls that a new connection may make, unless too many are open.
    pub(super) fn connect(&mut self, wanted: u16, calls_max: u16) -> Option<u16> {
        if self.connections == CONNECTIONS_MAX {
            return None;
        }
        let calls = wanted.min(calls_max - self.calls).max(1);
        self.connections += 1;
        self.calls += calls;
        Some(calls)
    }

    pub(super) const fn disconnect(&mut self) {
        self.connections -= 1;
    }

    /// Chooses the next call of a connection, which may have `watched` the keys in this state.
    pub(super) fn begin(
        &mut self,
        watched: Option<State>,
        write_share: f64,
        rng: &mut Xoshiro256PlusPlus,
    ) -> (Call, Form) {
        let may_write = self.open + self.unknown < UNDECIDED_MAX;
        let call = match may_write && (watched.is_some() || rng.random_bool(write_share)) {
            true => self.begin_write(watched, rng),
            false => READS[rng.random_range(0..READS.len())],
        };
        (call, FORMS[rng.random_range(0..FORMS.len())])
    }

    fn begin_write(&mut self, watched: Option<State>, rng: &mut Xoshiro256PlusPlus) -> Call {
        self.writes += 1;
        self.open += 1;
        // No value is written twice, so a read shows which write it has seen.
        let (value, from) = (self.writes, rng.random_range(0..KEYS));
        let amount = value;
        match (self.kind, rng.random_range(0..4)) {
            (Kind::Accounts, _) => match watched {
                Some(read) => Call::TransferIf { from, amount, read },
                None => Call::Transfer { from, amount },
            },
            (Kind::Register | Kind::Lock, 0) => Call::Delete,
            (Kind::Register, _) => Call::Set(value),
            (Kind::Lock, 1) => Call::DeleteIfEqual(self.token),
            (Kind::Lock, _) => Call::SetIfAbsent(value),
            (Kind::Counter, _) => Call::Increment,
        }
    }

    pub(super) fn end(&mut self, call: Call, outcome: &Outcome) {
        self.open -= usize::from(call.is_write());
        match (call, outcome) {
            (Call::SetIfAbsent(value), Outcome::Answer(it)) if *it == [Some(1)] => {
                self.token = value;
            }
            (_, Outcome::Unknown(_)) => self.unknown += usize::from(call.is_write()),
            _ => {}
        }
    }
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Counter => "counter",
            Self::Lock => "lock",
            Self::Accounts => "accounts",
        }
    }
}

/// A plain GET is the most frequent read, because it has paths of its own through a node.
const READS: [Call; 6] = [
    Call::Get,
    Call::Get,
    Call::Get,
    Call::GetAll,
    Call::GetAll,
    Call::Exists,
];
const FORMS: [Form; 5] = [
    Form::Plain,
    Form::Plain,
    Form::Plain,
    Form::Transaction,
    Form::Script,
];

/// The checker's work can double with each connection, and with each write that is open or unknown.
pub(super) const CONNECTIONS_MAX: usize = 5;
const UNKNOWN_MAX: usize = 4;
const UNDECIDED_MAX: usize = 8;
