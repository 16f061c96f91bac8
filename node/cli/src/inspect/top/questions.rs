//! Asks the node on a thread of its own, so that a silent node never delays the view.

use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use engine::operators::member::RingMember;

use super::Event;
use super::metrics::Metrics;
use super::watch::NodeStatus;
use crate::admin;
use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::values::shell;

#[derive(Debug)]
pub(super) struct Reading {
    pub(super) status: NodeStatus,
    /// All members, in the order of the circle.
    pub(super) members: Vec<RingMember>,
    pub(super) metrics: Metrics,
    /// The time of the answers, since 1970.
    pub(super) time: Duration,
}

/// Starts to ask the node once a second until the program ends.
pub(super) fn start(admin: AdminArgs, events: Sender<Event>) {
    thread::spawn(move || ask_node(&admin, &events));
}

/// Starts to run commands of the shell in their order. Returns the sender for their lines.
pub(super) fn run_commands(admin: AdminArgs, events: Sender<Event>) -> Sender<String> {
    let (commands, lines) = mpsc::channel::<String>();
    thread::spawn(move || {
        for line in lines {
            let output = shell::run_line(admin.clone(), &line);
            if events.send(Event::Output(output)).is_err() {
                return;
            }
        }
    });
    commands
}

fn ask_node(given: &AdminArgs, events: &Sender<Event>) {
    let mut located = None;
    loop {
        let start = Instant::now();
        let admin = located.take().map_or_else(|| given.located(), Ok);
        let reading = admin.and_then(|admin| {
            let reading = read(&admin)?;
            located = Some(admin);
            Ok(Box::new(reading))
        });
        if events.send(Event::Reading(reading)).is_err() {
            return;
        }
        thread::sleep(INTERVAL.saturating_sub(start.elapsed()));
    }
}

fn read(admin: &AdminArgs) -> Result<Reading, Failure> {
    Ok(Reading {
        status: admin::parse(&admin.get("/status")?)?,
        members: admin.ring()?,
        metrics: Metrics::parse(&admin.get("/metrics")?),
        time: files::utc::wall_clock(),
    })
}

const INTERVAL: Duration = Duration::from_secs(1);
