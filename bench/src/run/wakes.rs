//! Counts how often the threads of a subject's servers are woken, and how many requests a ring mails between
//! its shards. Unlike `meter`, this works for any subject, and reads nothing during a turn.

use anyhow::Result;

use crate::report::costs::{Cost, Counts};
use crate::subjects::subject::Running;

/// The counts since the servers have started.
pub(super) fn read(running: &Running) -> Result<Counts> {
    let mut counts = Counts::from([(Cost::ThreadWakes, running.wakes()? as f64)]);
    for (cost, name) in [
        (Cost::Mailed, "chordite_mailbox_hops_total"),
        (Cost::Visited, "chordite_visit_reads_total"),
    ] {
        counts.extend(running.metric(name)?.map(|it| (cost, it)));
    }
    Ok(counts)
}

/// The growth of the counts for each of so many requests.
pub(super) fn since(first: &Counts, running: &Running, requests: f64) -> Result<Counts> {
    let mut counts = read(running)?;
    for (cost, count) in &mut counts {
        // The wakes of a thread are lost when it ends.
        *count = (*count - first.get(cost).unwrap_or(&0.0)).max(0.0) / requests;
    }
    Ok(counts)
}
