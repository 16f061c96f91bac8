//! Sends one request for each of many keys, after the measurement.

use std::time::{Duration, Instant};

use crate::plan::{Plan, Target};
use crate::protocol::dialect::{Answer, Body, Dialect, Fault, Setup};
use crate::protocol::homes::Call;

/// Removes from `keys` those whose requests have succeeded, and gives their answers to `take`. `ask` gets the id
/// of a request and its key.
pub(super) fn send(
    (setup, plan): (&dyn Setup, &Plan),
    target: &Target,
    keys: &mut Vec<u64>,
    ask: impl Fn(&mut dyn Dialect, u64, u64, &mut Vec<u8>),
    mut take: impl FnMut(u64, &Answer<'_>),
) -> Result<(), Fault> {
    let mut call = Call::dial_within(target, plan.deadline.max(TIMEOUT_MIN))?;
    let (mut dialect, mut input) = (setup.open(target)?, Vec::new());
    while !dialect.is_ready() {
        call.converse(&mut *dialect, Vec::new(), &mut input, &mut |_| Ok(()))?;
    }
    let (mut end, mut refusal) = (keys.len(), None);
    while end > 0 {
        let (start, mut out) = (end.saturating_sub(BATCH_MAX), Vec::new());
        for (id, key) in (0..).zip(&keys[start..end]) {
            ask(&mut *dialect, id, *key, &mut out);
        }
        let mut open = Vec::from_iter(keys[start..end].iter().copied().map(Some));
        let began = Instant::now();
        let (mut answers, mut result) = (0, Ok(()));
        while answers < end - start && result.is_ok() {
            result = call.converse(
                &mut *dialect,
                std::mem::take(&mut out),
                &mut input,
                &mut |answer| {
                    let at = answer.id.map_or(answers, |id| id as usize);
                    answers += 1;
                    if let Body::Failed(_, why) = answer.body {
                        refusal = Some(Fault::Link(why.to_owned()));
                    } else if let Some(key) = open.get_mut(at).and_then(Option::take) {
                        take(key, &answer);
                    }
                    Ok(())
                },
            );
        }
        let is_useless = open.iter().all(Option::is_some);
        // If the connection has broken in a batch, its answered keys must not count again.
        keys.splice(start..end, open.into_iter().flatten());
        result?;
        // Each further batch might take a whole deadline of the target.
        if is_useless && began.elapsed() > TIMEOUT_MIN {
            break;
        }
        end = start;
    }
    call.end(&mut *dialect);
    refusal.map_or(Ok(()), Err)
}

/// A batch fits into the buffers of the sockets, so that sending it never waits for the answers.
const BATCH_MAX: usize = 256;

const TIMEOUT_MIN: Duration = Duration::from_secs(1);
