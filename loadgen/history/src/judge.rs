//! Judges the answers that clients get about counters and locks. `loadgen churn` and the simulator
//! share it. It has no clock: only the order of the calls counts.
//!
//! Each finding names the [`Rule`] that it breaks. The caller decides whether the ring has promised
//! that rule, because this depends on its settings and on the faults so far.

use std::collections::{BTreeMap, BTreeSet};

/// The value of every counter before the first request.
pub const COUNTER_START: u64 = 1_000;

/// The value of every lock before the first request.
pub const FIRST_TOKEN: u64 = 0;

/// The requests and answers of one key. All complete copies have its first value, and no value
/// expires.
#[derive(Clone, Debug)]
pub struct Judge {
    /// Counts requests and answers.
    tick: u64,
    subject: Subject,
}

/// A request on a counter or a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Op {
    /// `GET`.
    Read,
    /// Adds 1 to a counter, by `INCR` or by compare-and-set.
    Increment,
    /// `SET NX`, with [`Call::token`] as the value.
    Lock,
    /// Deletes a lock if it still has this token.
    Unlock(u64),
    /// `DEL` of a lock.
    Delete,
}

/// A request without an answer.
#[derive(Debug)]
pub struct Call {
    op: Op,
    sent: u64,
    /// The highest value that a write of the counter had returned when the request was sent.
    floor: u64,
}

/// The end of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The value that a read found, or that an increment stored.
    Value(u64),
    /// The lock was granted or deleted.
    Done,
    /// The key has no value, and nothing was changed.
    Absent,
    /// The key has a value that does not meet the condition.
    Unchanged,
    /// An error which says that nothing was changed.
    Refused,
    /// The request may be applied, now or later.
    Unknown,
}

/// An answer that a single host without faults would not have given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub rule: Rule,
    pub harm: Harm,
    pub text: String,
}

/// The rules for answers. A ring that promises one of them also promises those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rule {
    /// Each value stems from writes that were sent and not refused.
    Written,
    /// Each answer stems from a complete copy, which may be old.
    Complete,
    /// A write that was applied has seen all writes that were answered before it.
    Writes,
    /// So has every other answer.
    Reads,
}

/// The effect of a wrong answer on its client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Harm {
    /// No write explains the value.
    Invented,
    /// A value was reported absent.
    Absent,
    /// An increment started from an old value, or from none.
    WentBack,
    /// A lock was granted while it was held.
    GrantedTwice,
    /// A read showed an old value of a counter.
    Old,
    /// A read showed a lock that was deleted.
    Returned,
}

#[derive(Clone, Debug)]
enum Subject {
    Counter(Counter),
    Lock(Lock),
}

#[derive(Clone, Debug)]
struct Counter {
    /// The first value, and the results of all answered increments.
    results: BTreeSet<u64>,
    /// The value if all increments are applied that were not refused.
    ceiling: u64,
}

#[derive(Clone, Debug)]
struct Lock {
    /// The requests that may have got the lock, by token. A token is the tick of its request.
    grants: BTreeMap<u64, Grant>,
    /// The deletes that may be applied: the ticks of the request and of the answer.
    deletes: BTreeMap<u64, Option<u64>>,
}

#[derive(Clone, Debug, Default)]
struct Grant {
    granted_at: Option<u64>,
    /// The unlocks of this token that may be applied.
    unlocks: u32,
    /// The tick from which the token is surely gone.
    gone_at: Option<u64>,
}

impl Judge {
    /// A counter at [`COUNTER_START`], which is never deleted.
    #[must_use]
    pub fn counter() -> Self {
        let subject = Subject::Counter(Counter {
            results: BTreeSet::from([COUNTER_START]),
            ceiling: COUNTER_START,
        });
        Self { tick: 0, subject }
    }

    /// A lock that is held with [`FIRST_TOKEN`].
    #[must_use]
    pub fn lock() -> Self {
        let first = Grant {
            granted_at: Some(0),
            ..Grant::default()
        };
        let subject = Subject::Lock(Lock {
            grants: BTreeMap::from([(FIRST_TOKEN, first)]),
            deletes: BTreeMap::new(),
        });
        Self { tick: 0, subject }
    }

    /// Notes a request before it is sent. Panics if the request is for the other kind of key.
    pub fn send(&mut self, op: Op) -> Call {
        self.tick += 1;
        let (sent, mut floor) = (self.tick, 0);
        match (&mut self.subject, op) {
            (Subject::Counter(counter), Op::Read | Op::Increment) => {
                counter.ceiling += u64::from(op == Op::Increment);
                floor = counter.results.last().copied().unwrap_or(COUNTER_START);
            }
            (Subject::Lock(_), Op::Read) => {}
            (Subject::Lock(lock), Op::Lock) => {
                lock.grants.insert(sent, Grant::default());
            }
            (Subject::Lock(lock), Op::Unlock(token)) => {
                lock.grants.entry(token).and_modify(|it| it.unlocks += 1);
            }
            (Subject::Lock(lock), Op::Delete) => {
                lock.deletes.insert(sent, None);
            }
            _ => panic!("{op:?} is for another kind of key"),
        }
        Call { op, sent, floor }
    }

    /// Judges the end of a request. Call this at most once for each request.
    pub fn hear(&mut self, call: &Call, reply: Reply) -> Option<Finding> {
        self.tick += 1;
        match &mut self.subject {
            Subject::Counter(counter) => counter.hear(call, reply),
            Subject::Lock(lock) => {
                lock.note(call, reply, self.tick);
                match (call.op, reply) {
                    (Op::Lock, Reply::Done) | (_, Reply::Absent) => lock.judge_free(call, reply),
                    (_, Reply::Value(token)) => lock.judge_token(call, token),
                    _ => None,
                }
            }
        }
    }
}

impl Call {
    #[must_use]
    pub const fn op(&self) -> Op {
        self.op
    }

    /// The value that [`Op::Lock`] has to store.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.sent
    }
}

impl Reply {
    /// A value in decimal digits. Other bytes become a value that no write explains.
    #[must_use]
    pub fn of_value(bytes: &[u8]) -> Self {
        let number = str::from_utf8(bytes).ok().and_then(|it| it.parse().ok());
        Self::Value(number.unwrap_or(u64::MAX))
    }

    const fn changed_nothing(self) -> bool {
        matches!(self, Self::Absent | Self::Unchanged | Self::Refused)
    }
}

impl Counter {
    fn hear(&mut self, call: &Call, reply: Reply) -> Option<Finding> {
        let (is_write, floor) = (call.op == Op::Increment, call.floor);
        self.ceiling -= u64::from(is_write && reply.changed_nothing());
        let value = match reply {
            Reply::Value(value) => value,
            Reply::Absent => {
                let text = format!("the counter is absent after {floor}");
                return found(Rule::Complete, Harm::Absent, text);
            }
            _ => return None,
        };
        if value > self.ceiling {
            let text = format!(
                "the counter is {value}, but can be {} at most",
                self.ceiling
            );
            return found(Rule::Written, Harm::Invented, text);
        }
        let before = value.saturating_sub(u64::from(is_write));
        let is_repeated = is_write && !self.results.insert(value);
        let rule = broken_rule(before < COUNTER_START, is_write);
        let harm = if is_write { Harm::WentBack } else { Harm::Old };
        if before < floor {
            found(rule, harm, format!("the counter is {value} after {floor}"))
        } else if is_repeated {
            found(rule, harm, format!("two increments returned {value}"))
        } else {
            None
        }
    }
}

impl Lock {
    fn note(&mut self, call: &Call, reply: Reply, now: u64) {
        let (is_done, is_void) = (reply == Reply::Done, reply.changed_nothing());
        match call.op {
            Op::Lock if is_done => self.grants.entry(call.sent).or_default().granted_at = Some(now),
            Op::Lock if is_void => {
                self.grants.remove(&call.sent);
            }
            Op::Unlock(token) => {
                self.grants.entry(token).and_modify(|grant| {
                    grant.unlocks = grant.unlocks.saturating_sub(u32::from(is_void));
                    grant.gone_at = grant.gone_at.or(is_done.then_some(now));
                });
            }
            Op::Delete if is_done => {
                self.deletes.insert(call.sent, Some(now));
                for grant in self.grants.values_mut() {
                    if grant.granted_at.is_some_and(|at| at < call.sent) {
                        grant.gone_at.get_or_insert(now);
                    }
                }
            }
            Op::Delete if is_void => {
                self.deletes.remove(&call.sent);
            }
            _ => {}
        }
    }

    /// Judges a request that has found the lock free.
    fn judge_free(&self, call: &Call, reply: Reply) -> Option<Finding> {
        let is_grant = reply == Reply::Done;
        // Of two grants that overlap, this one may have been the first, if it may have ended.
        let is_last = is_grant && !self.may_have_ended(call.sent);
        let (token, _) = self.grants.iter().find(|(token, grant)| {
            let is_earlier = grant.granted_at.is_some_and(|at| at < call.sent || is_last);
            **token != call.sent && is_earlier && !self.may_have_ended(**token)
        })?;
        let rule = broken_rule(*token == FIRST_TOKEN, is_grant);
        let (harm, what) = if is_grant {
            (Harm::GrantedTwice, "granted")
        } else {
            (Harm::Absent, "absent")
        };
        found(
            rule,
            harm,
            format!("the lock is {what} while token {token} holds it"),
        )
    }

    fn judge_token(&self, call: &Call, token: u64) -> Option<Finding> {
        let Some(grant) = self.grants.get(&token) else {
            let text = format!("the lock has token {token}, which was refused or never sent");
            return found(Rule::Written, Harm::Invented, text);
        };
        grant.gone_at.filter(|at| *at < call.sent)?;
        let text = format!("the lock has token {token}, which was deleted");
        found(Rule::Reads, Harm::Returned, text)
    }

    fn may_have_ended(&self, token: u64) -> bool {
        let may_follow = |answered: &Option<u64>| answered.is_none_or(|at| at > token);
        self.grants[&token].unlocks > 0 || self.deletes.values().any(may_follow)
    }
}

/// The rule against an answer that has missed the first value of its key, or only a later one.
const fn broken_rule(misses_first: bool, is_write: bool) -> Rule {
    match (misses_first, is_write) {
        (true, _) => Rule::Complete,
        (false, true) => Rule::Writes,
        (false, false) => Rule::Reads,
    }
}

const fn found(rule: Rule, harm: Harm, text: String) -> Option<Finding> {
    Some(Finding { rule, harm, text })
}

#[cfg(test)]
mod tests;
