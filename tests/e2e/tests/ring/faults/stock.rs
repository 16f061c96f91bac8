//! The counters and locks of a ring, and the judge of all answers about them: 300 counters at 1000,
//! and 300 held locks.

use std::io;
use std::ops::RangeInclusive;
use std::sync::mpsc::{self, TryRecvError};
use std::{panic, thread};

use harness::deadline::{self, secs};
use harness::endpoint::Endpoint;
use harness::resp::{Client, Reply};

pub(crate) struct Stock {
    /// For each counter: from its last answer to the count with all increments that may be applied.
    counters: Vec<RangeInclusive<u64>>,
    /// Whether answered increments may be lost, as on the two sides of a cut.
    pub(crate) may_fork: bool,
    /// Whether a read may show an old value, as a slot in doubt does with `minority = serve`.
    pub(crate) may_lag: bool,
}

impl Stock {
    pub(crate) fn fill(address: impl Into<Endpoint> + Copy) -> Self {
        write(address, KEYS, |key| format!("SET counter{key} {START}"));
        // Half of the locks replace a longer-lived value, and leave a tombstone when they expire.
        write(address, KEYS / 2, |key| format!("SET lock{key} free"));
        write(address, KEYS, |key| format!("SET lock{key} held EX 3600"));
        Self {
            counters: vec![START..=START; KEYS],
            may_fork: false,
            may_lag: true,
        }
    }

    /// Reads and increments each counter, and asks for each lock. Returns the errors, and panics at
    /// a wrong answer.
    pub(crate) fn round(&mut self, address: impl Into<Endpoint> + Copy) -> Vec<String> {
        let command = |at: usize| match (at / KEYS, at % KEYS) {
            (0, key) => format!("GET counter{key}"),
            (1, key) => format!("INCR counter{key}"),
            (_, key) => format!("SET lock{key} stolen NX EX 3600"),
        };
        let mut errors = Vec::new();
        for (at, answer) in pipe(address, 3 * KEYS, command).into_iter().enumerate() {
            let counter = &mut self.counters[at % KEYS];
            let (least, most) = counter.clone().into_inner();
            let count = answer.parse().unwrap_or(0);
            let is_right = match at / KEYS {
                kind if answer.starts_with('-') => {
                    let may_count = kind == 1 && answer.starts_with("-TIMEOUT");
                    *counter = least..=most + u64::from(may_count);
                    errors.push(answer);
                    continue;
                }
                0 if self.may_lag => (START..=most).contains(&count),
                0 => counter.contains(&count),
                1 => {
                    *counter = if self.may_fork { least } else { count }..=most + 1;
                    (least + 1..=most + 1).contains(&count)
                }
                _ => answer == "nil",
            };
            assert!(
                is_right,
                "{} at {}: {answer}; the counter was {least} to {most}",
                command(at),
                address.into().address
            );
        }
        errors
    }

    /// Goes on until a round has no error.
    pub(crate) fn wait_whole(&mut self, address: impl Into<Endpoint> + Copy) {
        let whole = deadline::slowly(secs(40), || self.round(address).is_empty().then_some(()));
        assert!(whole.is_some(), "{:?}", self.round(address).first());
    }

    /// Goes on until a round has errors, and all of them are about doubt.
    pub(crate) fn wait_doubt(&mut self, address: impl Into<Endpoint> + Copy) {
        let is_doubt = |it: &String| it.starts_with("-NOREPLICAS") && it.contains("in doubt");
        deadline::slowly(secs(60), || {
            let errors = self.round(address);
            (!errors.is_empty() && errors.iter().all(is_doubt)).then_some(())
        })
        .expect("requests fail only for doubt");
    }
}

/// Repeats `client` on another thread for as long as `event` takes, and once more.
pub(crate) fn during(mut client: impl FnMut() + Send, event: impl FnOnce()) {
    thread::scope(|scope| {
        let (running, ended) = mpsc::channel::<()>();
        let client = scope.spawn(move || {
            deadline::until("the end of the event", secs(300), || {
                let is_last = ended.try_recv() != Err(TryRecvError::Empty);
                client();
                is_last.then_some(())
            });
        });
        event();
        drop(running);
        client
            .join()
            .unwrap_or_else(|error| panic::resume_unwind(error));
    });
}

/// Sends writes that all have to succeed.
#[track_caller]
pub(crate) fn write(
    address: impl Into<Endpoint> + Copy,
    count: usize,
    command: impl Fn(usize) -> String,
) {
    expect(address, count, command, "OK");
}

#[track_caller]
pub(crate) fn expect(
    address: impl Into<Endpoint> + Copy,
    count: usize,
    command: impl Fn(usize) -> String,
    wanted: &str,
) {
    for (at, answer) in pipe(address, count, &command).iter().enumerate() {
        assert_eq!(answer, wanted, "{:.40}", command(at));
    }
}

/// Sends commands in one pipeline. An answer is a value, `nil`, or an error with its `-`.
pub(crate) fn pipe(
    address: impl Into<Endpoint> + Copy,
    count: usize,
    command: impl Fn(usize) -> String,
) -> Vec<String> {
    let mut client = Client::at(address.into(), secs(30));
    if client.connect().is_err() {
        return vec!["-no connection".into(); count];
    }
    let mut answers = Vec::new();
    let mut exchange = || -> io::Result<()> {
        let commands: String = (0..count).map(|at| command(at) + "\r\n").collect();
        client.send(commands.as_bytes())?;
        for _ in 0..count {
            answers.push(match client.receive()? {
                Reply::Nil => "nil".into(),
                Reply::Text(text) => text,
                Reply::Integer(number) => number.to_string(),
                Reply::Error(error) => format!("-{error}"),
                other => format!("{other:?}"),
            });
        }
        Ok(())
    };
    if let Err(error) = exchange() {
        answers.resize(count, format!("-TIMEOUT {error}"));
    }
    answers
}

pub(crate) const KEYS: usize = 300;
const START: u64 = 1_000;
