//! The clients of counters and locks. `history::judge` finds their wrong answers, and `promises`
//! tells whether the ring has promised better ones.
//!
//! These keys are stored while the new ring is sound, so every complete copy of their slots has them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use engine::request::Ticket;
use history::judge::{COUNTER_START, Call, FIRST_TOKEN, Harm, Judge, Op, Reply, Rule};
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, FailureCode, Request, Returned,
};
use proto::version::Version;

use super::clients::{Heard, name};
use super::coverage::RarePath;
use super::node_events::NodeState;
use super::run::Run;
use crate::log_script::name_of;

/// The number of counters and locks. Their keys follow those of the other clients.
pub(super) const LEDGER_KEYS: usize = KINDS.len();

pub(super) struct Ledger {
    pub(super) accounts: Vec<Account>,
    open: BTreeMap<Ticket, Open>,
}

/// One counter or lock.
pub(super) struct Account {
    pub(super) key: usize,
    pub(super) kind: Kind,
    judge: Judge,
    /// The value that a client saw last, for the next compare-and-set.
    seen: (u64, Version),
    /// The time of the last answer to a write that was applied.
    written_at: Duration,
    /// The exception from the promise of durability has met this key.
    pub(super) is_excused: bool,
    /// The requests that have ended, for the message of a failure.
    story: Vec<(Range<Duration>, Ticket, usize, Op, Reply)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Counter,
    /// A lock that is never released.
    HeldLock,
    /// A lock that clients take and release.
    Lock,
}

struct Open {
    account: usize,
    call: Call,
    node: usize,
    at: Duration,
}

impl Ledger {
    pub(super) fn new(first_key: usize) -> Self {
        let account = |(key, kind)| {
            let (judge, value) = match kind {
                Kind::Counter => (Judge::counter(), COUNTER_START),
                Kind::HeldLock | Kind::Lock => (Judge::lock(), FIRST_TOKEN),
            };
            Account {
                key,
                kind,
                judge,
                seen: (value, Version::default()),
                written_at: Duration::ZERO,
                is_excused: false,
                story: Vec::new(),
            }
        };
        Self {
            accounts: (first_key..).zip(KINDS).map(account).collect(),
            open: BTreeMap::new(),
        }
    }

    /// The latest time at which an owner may have answered a write that its client hears of.
    pub(super) fn written_at(&self, account: usize, now: Duration) -> Duration {
        let is_write = |open: &Open| open.account == account && open.call.op() != Op::Read;
        if self.open.values().any(is_write) {
            return now;
        }
        self.accounts[account].written_at
    }

    /// Whether clients delete the key with this number.
    pub(super) fn deletes(&self, key: usize) -> bool {
        self.accounts
            .iter()
            .any(|it| it.key == key && it.kind == Kind::Lock)
    }
}

impl Account {
    fn request(&self, action: Action<Vec<u8>>) -> Request<Vec<u8>> {
        let request = Request::new(name(self.key), action);
        match name_of(self.key as u16) {
            Some(name) => request.named(name.to_vec()),
            None => request,
        }
    }

    /// `compares` chooses compare-and-set for an increment.
    fn action(&self, call: &Call, compares: bool) -> Action<Vec<u8>> {
        let (value, version) = self.seen;
        let (condition, edit, operand) = match call.op() {
            Op::Read => return Action::Get,
            Op::Delete => return Request::delete(name(self.key)).action,
            Op::Increment if compares => (Condition::HasVersion, Edit::Put, digits(value + 1)),
            Op::Increment => (Condition::Always, Edit::Add, digits(1)),
            Op::Lock => (Condition::IsAbsent, Edit::Put, digits(call.token())),
            Op::Unlock(_) => (Condition::HasVersion, Edit::Delete, Vec::new()),
        };
        Action::Change(Change {
            version,
            edit,
            returned: Returned::New,
            ..Change::put(condition, Expiry::Keep, operand)
        })
    }

    /// Translates an answer for the judge, and notes the value that it shows.
    fn reply(&mut self, call: &Call, heard: &Heard) -> Result<Reply, String> {
        let Some(answer) = &heard.answer else {
            return Ok(Reply::Unknown);
        };
        let mut see = |bytes: &[u8], version| {
            let reply = Reply::of_value(bytes);
            if let Reply::Value(value) = reply {
                self.seen = (value, version);
            }
            reply
        };
        Ok(match (call.op(), answer) {
            (_, Answer::Failed(failed)) => match failed.code {
                FailureCode::Invalid | FailureCode::Forbidden => return Err(failed.reason.clone()),
                FailureCode::Unknown => Reply::Unknown,
                _ => Reply::Refused,
            },
            (Op::Delete, _) if heard.may_repeat => Reply::Unknown,
            (Op::Delete, Answer::Stored(_)) => Reply::Done,
            (Op::Delete | Op::Read, Answer::Absent(_)) => Reply::Absent,
            (Op::Read, Answer::Value(found)) => see(&found.value, found.version),
            (_, Answer::Changed(it)) if !it.is_applied && it.value_bytes == 0 => Reply::Absent,
            (_, Answer::Changed(it)) if !it.is_applied => Reply::Unchanged,
            (Op::Increment, Answer::Changed(it)) => {
                see(it.value.as_deref().unwrap_or_default(), it.version)
            }
            (Op::Lock, Answer::Changed(it)) => {
                self.seen = (call.token(), it.version);
                Reply::Done
            }
            (Op::Unlock(_), Answer::Changed(_)) => Reply::Done,
            (op, answer) => return Err(format!("{op:?} is answered by {answer:?}")),
        })
    }

    /// The last requests, one a line.
    fn shown(&self) -> String {
        let last = self.story.iter().rev().take(STORY_LINES).rev();
        let lines = last.map(|(time, Ticket(client), node, op, reply)| {
            format!("    {time:.4?}: client {client} at node {node}: {op:?} -> {reply:?}\n")
        });
        lines.collect()
    }
}

impl Run {
    /// Stores the counters and locks through the first node, before any fault can meet them.
    pub(super) fn open_ledger(&mut self) -> Result<(), String> {
        for number in 0..LEDGER_KEYS {
            let account = &self.ledger.accounts[number];
            let put = Request::put(name(account.key), 0, digits(account.seen.0));
            let request = account.request(put.action);
            let asked = self
                .clients
                .call(&mut self.world, &self.history, 0, request);
            match self.await_answer(0, asked)? {
                Answer::Stored(stored) => self.ledger.accounts[number].seen.1 = stored.version,
                other => return Err(format!("a put in the new ring ends in {other:?}")),
            }
        }
        Ok(())
    }

    /// Sends one or two random requests on a random counter or lock.
    pub(super) fn call_any(&mut self) {
        let number = self.dice.index(LEDGER_KEYS);
        for _ in 0..=u8::from(self.dice.one_in(4)) {
            let account = &self.ledger.accounts[number];
            let op = match (account.kind, self.dice.below(8)) {
                (_, 0 | 1) => Op::Read,
                (Kind::Counter, _) => Op::Increment,
                (Kind::Lock, 2 | 3) => Op::Unlock(account.seen.0),
                (Kind::Lock, 4) => Op::Delete,
                (Kind::Lock | Kind::HeldLock, _) => Op::Lock,
            };
            let compares = self.dice.one_in(3);
            self.call(number, op, compares);
        }
    }

    /// Increments each counter, and asks for each lock.
    pub(super) fn call_all(&mut self) {
        for (number, kind) in KINDS.into_iter().enumerate() {
            let op = if kind == Kind::Counter {
                Op::Increment
            } else {
                Op::Lock
            };
            self.call(number, op, false);
        }
    }

    /// The same, and waits for the answers.
    pub(super) fn audit(&mut self) -> Result<(), String> {
        self.call_all();
        while !self.ledger.open.is_empty() {
            self.run_to(self.world.now() + POLL)?;
        }
        Ok(())
    }

    fn call(&mut self, number: usize, op: Op, compares: bool) {
        let (nodes, first) = (self.nodes.len(), self.dice.index(self.nodes.len()));
        let mut order = (first..nodes).chain(0..first);
        let node = order.find(|node| self.world.state(*node) == NodeState::Serving);
        // Before an upgrade nothing is promised, and a wrong answer would spoil the key for later.
        let Some(node) = node.filter(|_| self.promises.has_memberships()) else {
            return;
        };
        let account = &mut self.ledger.accounts[number];
        let call = account.judge.send(op);
        let request = account.request(account.action(&call, compares));
        if op == Op::Read {
            self.world.watch_doubt(request.key.slot());
        }
        let ticket = self
            .clients
            .call(&mut self.world, &self.history, node, request);
        let open = Open {
            account: number,
            call,
            node,
            at: self.world.now(),
        };
        self.ledger
            .open
            .insert(ticket.expect("the node serves"), open);
    }

    /// Judges the end of a request on a counter or a lock.
    pub(super) fn judge_call(&mut self, heard: &Heard) -> Result<(), String> {
        let Some(open) = self.ledger.open.remove(&heard.ticket) else {
            return Ok(());
        };
        let (op, now) = (open.call.op(), self.world.now());
        let account = &mut self.ledger.accounts[open.account];
        let (key, slot) = (account.key, name(account.key).slot());
        let was_in_doubt = op == Op::Read && self.world.unwatch_doubt(slot) >= Some(open.at);
        let reply = account.reply(&open.call, heard)?;
        account
            .story
            .push((open.at..now, heard.ticket, open.node, op, reply));
        if op != Op::Read && matches!(reply, Reply::Value(_) | Reply::Done) {
            account.written_at = now;
        }
        let finding = account.judge.hear(&open.call, reply);
        if matches!(reply, Reply::Refused | Reply::Unknown) {
            return Ok(());
        }
        let is_shown_in_doubt = was_in_doubt && reply != Reply::Absent;
        self.coverage
            .hit_if(RarePath::ShownInDoubt, is_shown_in_doubt);
        let promised = match self.promised()? {
            Rule::Reads if is_shown_in_doubt => Rule::Complete,
            Rule::Reads if self.ledger.accounts[open.account].is_excused => Rule::Complete,
            rule => rule,
        };
        let tally = &mut self.history.tally;
        tally.under_p1 += u64::from(promised >= Rule::Complete);
        tally.under_p2 += u64::from(promised == Rule::Reads);
        tally.under_p3 += u64::from(promised == Rule::Writes);
        let Some(finding) = finding else {
            return Ok(());
        };
        if finding.rule > promised || finding.harm == Harm::Returned && !self.keeps_tombstones() {
            self.history.tally.not_promised += 1;
            return Ok(());
        }
        let promise = match (finding.rule, promised) {
            (Rule::Written, _) => "the rule for refusals",
            (Rule::Complete, _) => "completeness",
            (_, Rule::Reads) => "durability",
            _ => "write order",
        };
        Err(format!(
            "{promise} is broken: key {key} in {slot:?}: {}\n{}{}",
            finding.text,
            self.ledger.accounts[open.account].shown(),
            self.shown_key(key)
        ))
    }
}

fn digits(number: u64) -> Vec<u8> {
    number.to_string().into_bytes()
}

const KINDS: [Kind; 7] = [
    Kind::Counter,
    Kind::Counter,
    Kind::Counter,
    Kind::Counter,
    Kind::HeldLock,
    Kind::Lock,
    Kind::Lock,
];

const STORY_LINES: usize = 8;
const POLL: Duration = Duration::from_millis(10);
