//! The open loop of one thread: sends requests at their scheduled times.
//!
//! Due requests go into the backlog and from there to the connections, by a weighted round robin. The thread
//! sleeps until shortly before the next arrival and then spins. Each spin is one turn of the event
//! loop, so that the operations of the connections are submitted and completed as well. Spins
//! during which nothing else happened are counted as idle time.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::alarm::Alarm;
use super::lane::Lane;
use super::source::{Arrival, Place};
use crate::workload::schedule::Schedule;

/// Follows the schedule from `start_ns` to `end_ns`, or until the lane halts.
pub(crate) async fn dispatch(
    lane: Rc<Lane>,
    mut schedule: Schedule,
    start_ns: u64,
    end_ns: u64,
) -> io::Result<()> {
    let mut wait = Wait {
        alarm: Alarm::new(lane.io_driver)?,
        spin_ns: lane.plan.spin.as_nanos() as u64,
    };
    let mut turn = 0;
    let mut due_ns = start_ns + next_of(&mut schedule);
    while !lane.halted.get() {
        let now_ns = lane.clock.now_ns();
        let mut batch = 0;
        while due_ns <= now_ns && batch < BATCH_MAX {
            let Some(arrival) = arrive(&lane, due_ns, now_ns) else {
                return Ok(());
            };
            hand_over(&lane, &mut turn, arrival.target, now_ns);
            due_ns = start_ns + next_of(&mut schedule);
            batch += 1;
        }
        if due_ns >= end_ns {
            return Ok(());
        }
        if batch == BATCH_MAX {
            // The schedule is behind, but the connections need time to run.
            lane.io_driver.turn().await?;
        } else {
            wait.until(&lane, due_ns).await?;
        }
    }
    Ok(())
}

fn next_of(schedule: &mut Schedule) -> u64 {
    schedule.next().expect("a schedule is endless")
}

fn arrive(lane: &Lane, due_ns: u64, now_ns: u64) -> Option<Arrival> {
    let arrival = lane.source.borrow_mut().arrive(due_ns, now_ns)?;
    let mut recorder = lane.recorder.borrow_mut();
    recorder.counts().intended += u64::from(arrival.due.measured);
    if !arrival.kept {
        recorder.unsent(&arrival.due, now_ns);
    }
    Some(arrival)
}

/// Gives the backlog to the next connection that has room, only to this target and shard if one is given. If
/// none has room, the backlog stays.
fn hand_over(lane: &Lane, turn: &mut usize, target: Option<Place>, now_ns: u64) {
    let depth = lane.source.borrow().depth();
    if lane.full.get() {
        return;
    }
    let connections = lane.connections.borrow();
    let mut left = connections.len();
    while left > 0 {
        left -= 1;
        *turn = (*turn + 1) % connections.len();
        let connection = &connections[*turn];
        let is_suitable = target.is_none_or(|target| connection.place() == target);
        if is_suitable && connection.has_room(lane, depth) {
            if connection.uses_turn() {
                return connection.fill(lane, now_ns);
            }
            // It may be the only one with room.
            left = connections.len();
        }
    }
    // An answer or the next sweep resets this. Connections to other targets may have room.
    lane.full.set(target.is_none());
}

struct Wait {
    alarm: Alarm,
    spin_ns: u64,
}

impl Wait {
    async fn until(&mut self, lane: &Lane, due_ns: u64) -> io::Result<()> {
        let left_ns = due_ns.saturating_sub(lane.clock.now_ns());
        if left_ns > self.spin_ns {
            // Sleep in slices, so that a halted lane is noticed.
            let nap_ns = (left_ns - self.spin_ns).min(NAP_NS_MAX);
            return self.alarm.sleep(Duration::from_nanos(nap_ns)).await;
        }
        let mut now_ns = lane.clock.now_ns();
        while now_ns < due_ns {
            let activity = lane.activity.get();
            lane.io_driver.turn().await?;
            let after_ns = lane.clock.now_ns();
            if lane.activity.get() == activity {
                let pass_ns = (after_ns - now_ns).min(PASS_NS_MAX);
                lane.spun_ns.set(lane.spun_ns.get() + pass_ns);
            }
            now_ns = after_ns;
        }
        Ok(())
    }
}

/// Most arrivals before the connections run. That takes up to some hundred microseconds, so a low
/// bound would limit the rate.
const BATCH_MAX: u32 = 4096;

/// A pass takes one or two microseconds. Any time beyond this limit was spent off the CPU.
const PASS_NS_MAX: u64 = 5_000;

const NAP_NS_MAX: u64 = 20_000_000;
