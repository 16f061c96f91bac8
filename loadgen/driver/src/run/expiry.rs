//! Gives the keys that a run has written a lifetime, when the run is over.
//!
//! The measured writes have none, so that they cost the same as those of any other client. The keys
//! are not deleted, because a later run or another generator may still use them. Counters are
//! deleted: INCR keeps a lifetime, so they would expire in the middle of a later run.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::{bulk, survey};
use crate::console::say;
use crate::plan::{Plan, Protocol};
use crate::protocol;
use crate::protocol::dialect::Dialect;
use crate::workload::dataset::Dataset;

/// Warns if some keys stay. That does not change the result of the run.
pub fn expire_keys(plan: &Plan, data: &Arc<Dataset>) {
    // Values of the DHT API always have a lifetime.
    let is_lasting =
        data.lasting && !matches!(plan.protocol, Protocol::Dht | Protocol::Echo { .. });
    if plan.keeps_keys || !is_lasting || data.written_keys().next().is_none() {
        return;
    }
    if let Err(why) = expire(plan, data) {
        say(why);
    }
}

fn expire(plan: &Plan, data: &Arc<Dataset>) -> Result<(), String> {
    let setup = &*protocol::prepare(plan, data).map_err(|error| error.0)?;
    // Slots may have moved during the run. The flag keeps the survey from waiting for an agreement.
    let survey = || survey::spread(plan, setup, &AtomicBool::new(true)).ok();
    let spread = plan.is_direct.then(survey).flatten();
    let plan = spread.as_ref().unwrap_or(plan);
    let mut left = Vec::from_iter(data.written_keys());
    if left.len() >= SLOW_KEYS_MIN && !plan.quiet {
        say(format!(
            "letting {} keys expire; --keep skips this step",
            left.len()
        ));
    }
    let ttl_s = if plan.is_incr { 0 } else { LIFETIME_S };
    let ask =
        |dialect: &mut dyn Dialect, id, key, out: &mut Vec<u8>| dialect.expire(id, key, ttl_s, out);
    let mut why = String::new();
    // With a slot map, each key goes to its home first. Any target may then take the rest.
    let homes = plan.homes.as_deref();
    for homes in homes.map(Some).into_iter().chain([None]) {
        for (number, target) in plan.targets.iter().enumerate() {
            let is_here = |key: &u64| homes.is_none_or(|it| it.of(&data.key(*key)) == number);
            let mut keys;
            (keys, left) = left.into_iter().partition::<Vec<_>, _>(is_here);
            if !keys.is_empty()
                && let Err(fault) = bulk::send((setup, plan), target, &mut keys, ask, |_, _| {})
            {
                why = format!("{}: {fault}", target.name);
            }
            left.append(&mut keys);
        }
    }
    if left.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{} keys of this run may stay without a lifetime ({why}). They expire after the next run \
         that writes them",
        left.len()
    ))
}

const LIFETIME_S: u16 = 3_600;

/// So many keys take long enough to be worth a line.
const SLOW_KEYS_MIN: usize = 100_000;
