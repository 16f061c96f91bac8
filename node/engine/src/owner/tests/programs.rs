//! Programs take the commit path of single commands, and share batches like them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use redis_commands::bulks::Bulks;
use redis_commands::program::{Mode, Outcome, Program};
use storage::wal::disk::DiskOp;

use super::*;
use crate::testnet;

const MOVE_ONE: &str = "redis.call('decr', KEYS[1]) return redis.call('hincrby', KEYS[2], 'n', 1)";

fn name(text: &str) -> Key {
    Key::from_name(text.as_bytes())
}

/// A program for the slot of `{t}`, whose commands semicolons separate.
fn program(commands: &str, may_write: bool) -> Program {
    let mode = Mode {
        may_write,
        ..Mode::default()
    };
    let mut program = testnet::program(mode, "{t}", &Vec::from_iter(commands.split("; ")));
    program
        .scripts
        .insert("move".into(), MOVE_ONE.as_bytes().into());
    program
}

impl Rig {
    /// Returns `None` if the owner cannot run the program now.
    fn call(&mut self, program: &Program) -> Option<Ticket> {
        let request = program.request(name("{t}")).unwrap();
        let (request, terms) = (request.borrowed(), self.terms());
        self.owner.programs.time_max = Duration::from_millis(100);
        self.can_change(&request).then_some(())?;
        let answer = self
            .owner
            .handle_call(&terms, &request, false, self.now)
            .ok()?;
        if let Some(answer) = answer.map(Answer::into_owned) {
            self.note(terms.asker, answer);
        }
        Some(Ticket(self.asked))
    }

    fn outcome(&self, ticket: Option<Ticket>) -> Outcome {
        Outcome::of(&self.answers[&ticket.unwrap()].borrowed())
    }

    fn replies(&self, ticket: Option<Ticket>) -> String {
        let Outcome::Done { replies, .. } = self.outcome(ticket) else {
            panic!("the program has not run: {:?}", self.outcome(ticket))
        };
        let replies = Bulks(&replies).map(String::from_utf8_lossy);
        String::from_iter(replies).replace("\r\n", " ")
    }
}

#[test]
fn programs_on_the_same_keys_share_a_batch() {
    let mut rig = Rig::durable();
    let programs = [
        program("evalsha move 2 {t}a {t}b", true),
        program("decr {t}a; hincrby {t}b n 1", true),
    ];
    // The second round builds on writes that only the disk has.
    let mut tickets = Vec::new();
    for round in 1..=2 {
        tickets.extend((0..500).map(|at| rig.call(&programs[at % 2])));
        rig.end_turn();
        let writes = rig.jobs.iter();
        let writes = writes.filter(|it| matches!(it.op, DiskOp::Write { .. }));
        assert!((1..=round).contains(&writes.count()), "one for each turn");
        assert!(rig.answers.is_empty());
    }
    rig.run();
    for (ticket, count) in tickets.into_iter().zip(1..) {
        let want = match count % 2 {
            1 => format!(":{count} "),
            _ => format!(":-{count} :{count} "),
        };
        assert_eq!(rig.replies(ticket), want);
    }
    let now = rig.now;
    let mut rig = rig.restart(now);
    let read = rig.call(&program("get {t}a; hget {t}b n", false));
    assert_eq!(rig.replies(read), "$5 -1000 $4 1000 ");
}

/// A clock by which each program takes `MICROS`.
fn stopwatch<const MICROS: u64>() -> Duration {
    // All instances of a generic function share its statics, so each has an entry.
    thread_local!(static TIMES: RefCell<BTreeMap<u64, Duration>> = RefCell::default());
    TIMES.with_borrow_mut(|times| {
        let time = times.entry(MICROS).or_default();
        *time += Duration::from_micros(MICROS);
        *time
    })
}

#[test]
fn programs_pause_on_a_crowded_host_too() {
    // The milliseconds from the start of a program with 200 ms of processor time to that of the next.
    let next_start_ms = |clock: fn() -> Duration| {
        let (mut rig, add) = (Rig::in_memory(), program("incr {t}a", true));
        rig.owner.programs.stopwatch = Some(stopwatch::<200_000>);
        rig.owner.programs.clock = Some(clock);
        assert!(rig.call(&add).is_some());
        (1..10_000).find(|_| {
            rig.pass_ms(1);
            rig.call(&add).is_some()
        })
    };
    // The pause is half of the program's time. The first 100 ms are within `time_max`.
    assert_eq!(next_start_ms(stopwatch::<0>), Some(200 + 100 - 100));
    assert_eq!(next_start_ms(stopwatch::<600_000>), Some(600 + 300 - 100));
    // If the whole process has stood still, four times the processor time counts.
    assert_eq!(
        next_start_ms(stopwatch::<60_000_000>),
        Some(800 + 400 - 100)
    );
}

#[test]
fn only_long_programs_have_to_pause() {
    let (mut rig, add) = (Rig::in_memory(), program("incr {t}a", true));
    let mut turn = |stopwatch: fn() -> Duration, then_ms| {
        rig.owner.programs.stopwatch = Some(stopwatch);
        let count = (0..500).map_while(|_| rig.call(&add)).count();
        rig.pass_ms(then_ms);
        count
    };
    // These programs take all the time of the shard.
    for _ in 0..30 {
        assert_eq!(turn(stopwatch::<20>, 10), 500);
    }
    assert_eq!(turn(stopwatch::<10_000>, 0), 7);
    assert_eq!(turn(stopwatch::<10_000>, 30), 0);
    assert_eq!(turn(stopwatch::<10_000>, 0), 2);
}

#[test]
fn puts_between_programs_hold_them_up_only_once() {
    let mut rig = Rig::durable();
    let (put, add) = (
        Request::put(name("{t}a"), 0, &b"41"[..]),
        program("incr {t}a", true),
    );
    rig.ask(put);
    rig.end_turn();
    assert_eq!(rig.call(&add), None, "only the disk has the value");
    for _ in 0..10 {
        rig.run();
        rig.pass_ms(200);
        rig.ask(put);
        rig.end_turn();
        let sum = rig.call(&add);
        rig.run();
        assert_eq!(rig.replies(sum), ":42 ");
    }
}

#[test]
fn a_query_waits_for_the_write_that_it_has_read() {
    let mut rig = Rig::durable();
    rig.call(&program("mset {t}a 1 {t}b 2", true));
    let [seen, other] = ["get {t}b", "get {t}c"].map(|it| rig.call(&program(it, false)));
    assert!(!rig.is_answered(seen.unwrap()));
    assert_eq!(rig.replies(other), "$-1 ");
    rig.run();
    assert_eq!(rig.replies(seen), "$1 2 ");
}

#[test]
fn many_keys_and_long_names_stay_apart() {
    let mut rig = Rig::in_memory();
    let names = Vec::from_iter((0..20).map(|it| format!("{{t}}{}", "n".repeat(it * 5))));
    let adds = Vec::from_iter(
        names
            .iter()
            .zip(1..)
            .map(|(it, n)| format!("incrby {it} {n}")),
    );
    let long = &names[19];
    let copy = format!("copy {long} {long} DB 1; {}", adds.join("; "));
    rig.call(&program(&adds.join("; "), true));
    let twice = rig.call(&program(&format!("{copy}; {copy}"), true));
    let sums = |times: i32| String::from_iter((1..=20).map(|it| format!(":{} ", it * times)));
    assert_eq!(rig.replies(twice), format!(":1 {}:0 {}", sums(2), sums(3)));
}

#[test]
fn a_watch_sees_each_write() {
    let mut rig = Rig::in_memory();
    for change in ["set {t}a 1; del {t}a", "set {t}a 1", "pexpire {t}a 9000"] {
        let (mut watch, mut guarded) = (Program::default(), program("exists {t}c", false));
        watch.watch(&name("{t}a"));
        let ticket = rig.call(&watch);
        let Outcome::Done { replies, .. } = rig.outcome(ticket) else {
            panic!("the watch has failed")
        };
        guarded.watches = replies;
        let before = rig.call(&guarded);
        rig.call(&program(change, true));
        let after = rig.call(&guarded);
        assert_eq!(rig.replies(before), ":0 ");
        assert_eq!(rig.outcome(after), Outcome::Conflict, "{change}");
    }
}
