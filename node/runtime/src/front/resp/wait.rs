//! WAIT: the number of other hosts that have all writes of a connection. It asks the owners of the latest few slots
//! that the connection has written. For the others it relies on what it knows, unless they may raise the answer.

use std::cell::Cell;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use monoio::time;
use proto::key::Key;
use proto::message::Answer;
use proto::slot::Slot;
use redis_commands::bulks::Bulks;
use redis_commands::{bulks, program, reply};

use super::task::Task;
use super::{Done, Turn, error};
use crate::io::notify::{First, race};
use crate::io::socket::HangUp;

pub(super) fn wait(turn: &mut Turn<'_>) -> Done {
    let wanted = u64::try_from(turn.number(1)?).unwrap_or(0);
    let Ok(timeout_ms) = u64::try_from(turn.number(2)?) else {
        return error("ERR timeout is negative");
    };
    if !turn.core.has_format_5() {
        return Err(turn.lacks_format_5().into());
    }
    // As in Redis, it does not wait in a transaction.
    if turn.session.transaction.is_some() {
        return turn.alone(async move |task, out| {
            let count = count_copies(task, wanted, None).await;
            reply::integer(out, count.into());
        });
    }
    let timeout = match timeout_ms {
        0 => WAIT_MAX,
        _ => Duration::from_millis(timeout_ms).min(WAIT_MAX),
    };
    turn.alone(async move |task, out| {
        let start = task.connections.shell.read_clock();
        let (end, has_begun) = (Cell::new(start + timeout), Cell::new(false));
        let on_finish = || {
            has_begun.set(true);
            if timeout_ms == 0 {
                end.set(start + HALF_CLOSED_MAX);
            }
        };
        task.connection.awaits_copies.set(true);
        let first = race(
            count_copies(task, wanted, Some(&end)),
            await_close(task, on_finish),
        )
        .await;
        task.connection.awaits_copies.set(false);
        match first {
            First::Left(count) => {
                reply::integer(out, count.into());
                if has_begun.get() {
                    out.remove(0);
                }
            }
            First::Right(()) => task.connection.end(),
        }
    })
}

/// Returns when the client has gone. A close looks like a half-close until the node sends something. So the first
/// byte of the reply goes ahead, which a closed socket answers with a reset. `on_finish` is called at that moment.
async fn await_close(task: &Task, on_finish: impl FnOnce()) {
    let (mut on_finish, mut pause) = (Some(on_finish), PAUSE_MIN);
    while !task.connection.has_ended() {
        time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
        match task.connection.watchdog.closer().hang_up() {
            Some(HangUp::Gone) => return,
            Some(HangUp::Finished) => {
                if let Some(on_finish) = on_finish.take() {
                    pause = PAUSE_MIN;
                    task.send_part(|out| {
                        out.push(b':');
                        on_finish();
                    })
                    .await;
                }
            }
            None => {}
        }
    }
}

/// The number of other hosts that have all writes, as soon as it reaches `wanted`, or at `end`. Without an end it
/// does not wait.
async fn count_copies(task: &Task, wanted: u64, end: Option<&Cell<Duration>>) -> u8 {
    let (shell, written) = (&task.connections.shell, &task.connection.written);
    // These slots are always asked, so that the answer falls when hosts fail.
    let first = [written.take_latest(), written.take_worst(1)].concat();
    let complete = shell.look(|core| core.replica().replication()) - 1;
    let complete = u8::try_from(complete).unwrap_or(u8::MAX);
    written.forget_from(complete);
    let has_written = !first.is_empty();
    let mut slots = Vec::from_iter(first.into_iter().map(|it| Copies::of(it, 0)));
    // Without writes, the answer is the number of copies that any write would get.
    slots.extend((!has_written).then_some(Copies::of(Slot::new(0), 0)));
    let count = Inquiry { task, wanted, end }.run(&mut slots).await;
    for copies in slots.iter().filter(|it| has_written && it.hosts < complete) {
        written.keep(copies.slot, copies.hosts);
    }
    count
}

struct Inquiry<'a> {
    task: &'a Task,
    wanted: u64,
    end: Option<&'a Cell<Duration>>,
}

impl Inquiry<'_> {
    /// Asks about `slots`, and adds those of the kept ones that it asks about too.
    async fn run(&self, slots: &mut Vec<Copies>) -> u8 {
        let (written, mut pause) = (&self.task.connection.written, PAUSE_MIN);
        self.ask_all(slots.iter_mut(), || false).await;
        loop {
            let worst = slots.iter_mut().min_by_key(|it| it.hosts);
            let worst = worst.expect("there is a slot");
            let asked = worst.hosts;
            if let Some(known) = written.fewest_hosts().filter(|it| *it < asked) {
                // The kept slots have probably got more copies too. A client that has enough does not wait for all.
                let is_enough = (1..=u64::from(known)).contains(&self.wanted);
                let more = written.take_worst(if is_enough { SLOTS_AT_ONCE } else { usize::MAX });
                let start = slots.len();
                slots.extend(more.into_iter().map(|it| Copies::of(it, known)));
                let added = slots[start..].iter_mut();
                self.ask_all(added, || self.is_late()).await;
                if is_enough && written.fewest_hosts() == Some(known) {
                    return known;
                }
                continue;
            }
            // The count rises only if that of the worst slot does, so a long wait costs one request at a time.
            while worst.hosts <= asked {
                let left = self.time_left().unwrap_or_default();
                let is_closing = self.task.connections.closing.is_open();
                if u64::from(asked) >= self.wanted || left.is_zero() || is_closing {
                    return asked;
                }
                time::sleep(pause.min(left)).await;
                pause = PAUSE_MAX.min(pause * 2);
                worst.ask(self.task).await;
            }
            let lacking = slots
                .iter_mut()
                .filter(|it| u64::from(it.hosts) < self.wanted);
            self.ask_all(lacking, || self.is_late()).await;
        }
    }

    /// Also stops at the first failure, because each further one may take `request_deadline`.
    async fn ask_all(
        &self,
        slots: impl Iterator<Item = &mut Copies>,
        must_stop: impl Fn() -> bool,
    ) {
        let has_failed = Cell::new(false);
        stream::iter(slots.take_while(|_| !has_failed.get() && !must_stop()))
            .for_each_concurrent(SLOTS_AT_ONCE, async |it| {
                if !it.ask(self.task).await {
                    has_failed.set(true);
                }
            })
            .await;
    }

    fn time_left(&self) -> Option<Duration> {
        let now = self.task.connections.shell.read_clock();
        self.end.map(|it| it.get().saturating_sub(now))
    }

    fn is_late(&self) -> bool {
        self.time_left() == Some(Duration::ZERO)
    }
}

/// The other hosts that have the writes of a slot.
struct Copies {
    slot: Slot,
    hosts: u8,
    /// The count never falls below this. An owner also leaves out a replica that lacks only writes of other clients.
    known: u8,
    /// The last write that counts, which the first answer tells.
    upto: Option<u64>,
}

impl Copies {
    const fn of(slot: Slot, known: u8) -> Self {
        Self {
            slot,
            hosts: known,
            known,
            upto: None,
        }
    }

    /// Updates the count. Returns whether the owner has told it.
    async fn ask(&mut self, task: &Task) -> bool {
        let request = program::ask_copies(Key::flush_tombstone(self.slot, 0), self.upto);
        let Answer::Changed(changed) = task.ask(request).await else {
            return false;
        };
        let [last, hosts] = Bulks(changed.value.as_deref().unwrap_or_default())
            .array()
            .map(bulks::number);
        self.upto = Some(last);
        self.hosts = u8::try_from(hosts).unwrap_or(u8::MAX).max(self.known);
        true
    }
}

const SLOTS_AT_ONCE: usize = 256;
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Every request ends. A later WAIT goes on.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The time for a WAIT without a timeout, if its client has half-closed. A later close could not be noticed.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(2);
