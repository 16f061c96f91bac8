//! WAIT: the number of other hosts that have all writes of a connection. It asks the owner of each
//! slot that the connection has written.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use monoio::time;
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::slot::{Slot, SlotSet};
use redis_commands::bulks::Bulks;
use redis_commands::{bulks, program, reply};

use super::task::Task;
use super::{Done, Turn, error};
use crate::io::notify::{First, race};
use crate::io::socket::HangUp;

/// The slots that a connection has written since a WAIT last found all their copies.
#[derive(Default)]
pub(crate) struct Written(RefCell<(Vec<Slot>, Option<Box<SlotSet>>)>);

impl Written {
    #[inline]
    pub(crate) fn note<V>(&self, request: &Request<V>) {
        if !request.is_write() {
            return;
        }
        let (slot, (few, many)) = (
            request.slot.unwrap_or_else(|| request.key.slot()),
            &mut *self.0.borrow_mut(),
        );
        if !few.contains(&slot) {
            if few.len() == FEW_MAX {
                // The set is seldom in the processor's cache, and misses in a row overlap.
                let many = many.get_or_insert_with(|| Box::new(SlotSet::from_iter([])));
                few.drain(..).for_each(|it| many.set(it, true));
            }
            few.push(slot);
        }
    }

    fn slots(&self) -> SlotSet {
        let (few, many) = &*self.0.borrow();
        let older = many.iter().flat_map(|it| it.iter());
        older.chain(few.iter().copied()).collect()
    }
}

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
            let count = count_copies(task, wanted, &Cell::default()).await;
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
            count_copies(task, wanted, &end),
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

/// The number of other hosts that have all writes, as soon as it reaches `wanted`, or at `end`.
async fn count_copies(task: &Task, wanted: u64, end: &Cell<Duration>) -> u8 {
    let (connections, written) = (&task.connections, &task.connection.written);
    let mut slots = Vec::from_iter(written.slots().iter().map(Copies::of));
    // Without writes, the answer is the number of copies that any write would get.
    slots.extend(slots.is_empty().then_some(Copies::of(Slot::new(0))));
    let mut pause = PAUSE_MIN;
    let count = 'all: loop {
        ask_lacking(task, &mut slots, wanted.max(1)).await;
        // The count rises only if that of the worst slot does, so a long wait costs one request at a time.
        let worst = slots.iter_mut().min_by_key(|it| it.hosts);
        let worst = worst.expect("there is a slot");
        let count = worst.hosts;
        while worst.hosts <= count {
            let left = end.get().saturating_sub(connections.shell.read_clock());
            if u64::from(count) >= wanted || left.is_zero() || connections.closing.is_open() {
                break 'all count;
            }
            time::sleep(pause.min(left)).await;
            pause = PAUSE_MAX.min(pause * 2);
            worst.ask(task).await;
        }
    };
    if usize::from(count) + 1 >= connections.shell.look(|core| core.replica().replication()) {
        written.0.take();
    }
    count
}

/// Stops at the first failure, because each further one may take `request_deadline`.
async fn ask_lacking(task: &Task, slots: &mut [Copies], wanted: u64) {
    let has_failed = Cell::new(false);
    let lacking = slots.iter_mut().filter(|it| u64::from(it.hosts) < wanted);
    stream::iter(lacking.take_while(|_| !has_failed.get()))
        .for_each_concurrent(SLOTS_AT_ONCE, async |it| {
            if !it.ask(task).await {
                has_failed.set(true);
            }
        })
        .await;
}

/// The other hosts that have the writes of a slot.
struct Copies {
    slot: Slot,
    hosts: u8,
    /// The last write that counts, which the first answer tells.
    upto: Option<u64>,
}

impl Copies {
    const fn of(slot: Slot) -> Self {
        Self {
            slot,
            hosts: 0,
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
        (self.upto, self.hosts) = (Some(last), u8::try_from(hosts).unwrap_or(u8::MAX));
        true
    }
}

const FEW_MAX: usize = 16;
const SLOTS_AT_ONCE: usize = 256;
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Every request ends. A later WAIT goes on.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The time for a WAIT without a timeout, if its client has half-closed. A later close could not be noticed.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_written_slot_is_named_once() {
        let written = Written::default();
        for slot in Slot::all().chain(Slot::all()) {
            written.note(&Request::<&[u8]>::delete(Key::flush_tombstone(slot, 0)));
        }
        assert!(written.slots().iter().eq(Slot::all()));
    }
}
