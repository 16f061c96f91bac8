//! Reads every value that was stored, when a run with churn is over and its nodes are back.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use reporting::Kept;

use super::bulk;
use super::progress::Progress;
use crate::console::say;
use crate::plan::{Plan, Target};
use crate::protocol;
use crate::protocol::dialect::{Answer, Body, Dialect, SetupError};
use crate::workload::dataset::Dataset;
use crate::workload::{Kind, Request};

/// Each of `nodes` gets a share of the keys. While a node cannot tell whether a value is there, the next one is asked.
pub fn read_all(plan: &Plan, nodes: &[Target], data: &Arc<Dataset>) -> Result<Kept, SetupError> {
    let setup = protocol::prepare(plan, data)?;
    let mut shares = vec![Vec::new(); nodes.len()];
    for key in data.written_keys().filter(|it| data.must_exist(*it)) {
        shares[key as usize % nodes.len()].push(key);
    }
    let read = shares.iter().map(|it| it.len() as u64).sum();
    let mut kept = Kept {
        read,
        unread: read,
        ..Kept::default()
    };
    if !plan.quiet {
        say(format!("checking {read} values"));
    }
    let (mut progress, mut answered_at) = (Progress::new(plan), Instant::now());
    let mut why = String::new();
    loop {
        for (node, keys) in nodes.iter().zip(&mut shares).filter(|it| !it.1.is_empty()) {
            let sent = bulk::send((&*setup, plan), node, keys, ask, |key, answer| {
                count(data, key, answer, &mut kept);
                answered_at = Instant::now();
                progress.checked(read - kept.unread, read);
            });
            if let Err(fault) = sent {
                why = format!("{}: {fault}", node.name);
            }
        }
        if kept.unread == 0 || answered_at.elapsed() > PATIENCE + plan.deadline {
            break;
        }
        shares.rotate_right(1);
        thread::sleep(PAUSE);
    }
    progress.finish();
    if kept.unread > 0 {
        say(format!("{} values could not be read ({why})", kept.unread));
    }
    Ok(kept)
}

fn ask(dialect: &mut dyn Dialect, id: u64, key: u64, out: &mut Vec<u8>) {
    dialect.ask(
        id,
        &Request {
            kind: Kind::Get,
            key,
            sequence: 0,
            bytes: 0,
        },
        out,
    );
}

fn count(data: &Dataset, key: u64, answer: &Answer<'_>, kept: &mut Kept) {
    kept.unread -= 1;
    match answer.body {
        Body::Value { value, .. } => match data.verify(key, value) {
            Ok(sequence) => kept.old += u64::from(data.is_outdated(key, sequence, answer.stamp)),
            Err(_) => kept.wrong += 1,
        },
        Body::Absent { .. } => kept.lost += u64::from(!data.excuse_absence()),
        _ => kept.wrong += 1,
    }
}

/// The check gives up after this time and one deadline without any answer.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
