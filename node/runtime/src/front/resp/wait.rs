//! WAIT: the number of other hosts that have all writes of a connection. It asks the owner of each
//! slot that the connection has written.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::slot::{Slot, SlotSet};
use redis_commands::bulks::Bulks;
use redis_commands::{bulks, program, reply};

use super::task::Task;
use super::{Done, Turn, error};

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
    let timeout = match timeout_ms {
        _ if turn.session.transaction.is_some() => Duration::ZERO,
        0 => WAIT_MAX,
        _ => Duration::from_millis(timeout_ms).min(WAIT_MAX),
    };
    let all = turn.core.replica().replication() as u64 - 1;
    turn.alone(async move |task, out| {
        let shell = &task.connections.shell;
        let end = shell.read_clock() + timeout;
        let mut slots = Vec::from_iter(
            task.connection
                .written
                .slots()
                .iter()
                .map(|it| (it, None, 0)),
        );
        // Without writes, the answer is the number of copies that any write would get.
        slots.extend(slots.is_empty().then_some((Slot::new(0), None, 0)));
        let mut pause = PAUSE_MIN;
        let count = loop {
            let lacking = slots
                .iter_mut()
                .filter(|(_, _, count)| *count < wanted.max(1));
            stream::iter(lacking)
                .for_each_concurrent(SLOTS_AT_ONCE, |it| ask(task, it))
                .await;
            let count = slots.iter().map(|(_, _, count)| *count).min().unwrap_or(0);
            let left = end.saturating_sub(shell.read_clock());
            if count >= wanted || left.is_zero() || task.connection.has_ended() {
                break count;
            }
            monoio::time::sleep(pause.min(left)).await;
            pause = PAUSE_MAX.min(pause * 2);
        };
        if count >= all {
            task.connection.written.0.take();
        }
        reply::integer(out, count.cast_signed());
    })
}

/// Updates the count of a slot. The first answer tells which writes it has to cover.
async fn ask(task: &Task, (slot, upto, count): &mut (Slot, Option<u64>, u64)) {
    let request = program::ask_copies(Key::flush_mark(*slot, 0), *upto);
    if let Answer::Changed(changed) = task.ask(request).await {
        let numbers = Bulks(changed.value.as_deref().unwrap_or_default())
            .array()
            .map(bulks::number);
        let [last, hosts] = numbers;
        (*upto, *count) = (Some(last), hosts);
    }
}

const FEW_MAX: usize = 16;
const SLOTS_AT_ONCE: usize = 1_024;
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Every request ends. A later WAIT goes on.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_written_slot_is_named_once() {
        let written = Written::default();
        for slot in Slot::all().chain(Slot::all()) {
            written.note(&Request::<&[u8]>::delete(Key::flush_mark(slot, 0)));
        }
        assert!(written.slots().iter().eq(Slot::all()));
    }
}
