//! `chordite dev`: a local ring with its own certificate authority and one process for each node.
//!
//! It prints a line for each node, then `ready` once the nodes form a single ideal ring. From then
//! on, it serves a page on which nodes can be started and ended. SIGINT or SIGTERM stops all nodes
//! together, so that none hands its values over. If a node ends earlier, `dev` reports it and the
//! other nodes go on.

mod fleet;
mod folder;
mod orders;
mod page;
mod plan;
mod ports;
mod readiness;
mod round_trips;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use clap::Args;
use files::config::{Flag, parse_duration};
use files::exit::Exit;

use super::preset::Preset;
use super::serve;
use crate::failure::Failure;
use crate::{duration, http, print, signals};
use fleet::{Event, Fleet};
use folder::{Folder, cannot_use};
use orders::LocalRing;
use plan::Plan;
use readiness::Readiness;
use round_trips::RoundTrips;

/// Run a local ring until it is interrupted, with its own CA and one process for each node
#[derive(Args, Debug)]
pub(crate) struct Dev {
    /// Number of nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    nodes: u16,
    /// The folder for keys, configurations and logs; the default is a temporary one
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Shards of each node, and its worker threads unless `--set threads=N` asks for more
    #[arg(long, value_name = "K", default_value = "1")]
    shards: String,
    /// DHT API port of the first node, counted upwards for the others; 0 takes any free ports
    #[arg(long, value_name = "PORT", default_value_t = 7401)]
    api_port: u16,
    /// Peer port of the first node, counted upwards for the others; 0 takes any free ports
    #[arg(long, value_name = "PORT", default_value_t = 7501)]
    p2p_port: u16,
    /// Admin port of the first node, counted upwards for the others; 0 takes any free ports
    #[arg(long, value_name = "PORT", default_value_t = 7601)]
    admin_port: u16,
    /// Redis port of the first node, counted upwards for the others; 0 takes any free ports
    #[arg(long, value_name = "PORT", default_value_t = 7301)]
    resp_port: u16,
    /// Redis Cluster port of the first node, counted upwards for the others; 0 takes any free ports
    #[arg(long, value_name = "PORT", default_value_t = 7701)]
    cluster_port: u16,
    /// Port of the page that shows the ring and starts and ends nodes; 0 takes any free port
    #[arg(long, value_name = "PORT", default_value_t = 7600)]
    page_port: u16,
    /// Set a configuration key of all nodes; may be given several times
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Start from a named set of settings; --set overrides them
    #[arg(long, value_enum, value_name = "NAME")]
    preset: Option<Preset>,
    /// Delay each direction between nodes (40ms), or a CSV with their round trips in milliseconds
    #[arg(long, value_name = "TIME|FILE")]
    delay: Option<String>,
    /// Make each delay up to so much shorter or longer
    #[arg(long, alias = "delay-jitter", value_name = "TIME")]
    jitter: Option<String>,
    /// Give up if the ring is not ready after this time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration::parse)]
    timeout: Duration,
    /// End when this process ends; it must be the parent (`loadgen churn` passes its own id)
    #[arg(long, value_name = "PID", hide = true)]
    parent_pid: Option<i32>,
    /// The loopback address of the nodes (`loadgen` chooses their places on the ring with it)
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST, value_parser = ports::loopback, hide = true)]
    host: Ipv4Addr,
    /// Check the flags, and start no node (`loadgen sweep` does that for each of its rings)
    #[arg(long, conflicts_with = "dir", hide = true)]
    check: bool,
}

impl Dev {
    pub(crate) fn run(self) -> Result<Exit, Failure> {
        self.parent_pid.map_or(Ok(()), serve::end_with_parent)?;
        let mut flags = serve::parse_set(&self.set)?;
        if let Some(preset) = self.preset {
            preset.complete(&mut flags);
        }
        let round_trips = self.delays(&mut flags)?;
        let first = [
            self.api_port,
            self.p2p_port,
            self.admin_port,
            self.resp_port,
            self.cluster_port,
        ];
        let folder = Folder::open(self.dir)?;
        folder.refuse_running()?;
        complete(&mut flags, &folder);
        // An earlier ring may have had more nodes. They start as well, to hand over their values.
        let ports = ports::assign(self.host, first, 0..folder.nodes()?.max(self.nodes), &[])?;
        // With a hundred nodes, one of them has the default port of the page.
        let is_taken = ports.iter().flatten().any(|port| *port == self.page_port);
        let page = ports::listen(
            Ipv4Addr::LOCALHOST,
            if is_taken { 0 } else { self.page_port },
        )?;
        let mut plan = Plan::write(
            folder.path(),
            self.host,
            &ports,
            &self.shards,
            &flags,
            &round_trips,
        )?;
        if self.check {
            return Ok(Exit::Ok);
        }

        let (sender, events) = mpsc::channel();
        let told = sender.clone();
        signals::watch(&signals::END, move || told.send(Event::Signal).is_ok())?;
        let mut fleet = Fleet::start(&plan, sender.clone())?;
        let wanted = usize::from(self.nodes);
        for (node, pid) in plan.nodes.iter().zip(fleet.pids()).take(wanted) {
            print::text(&format!("{}\n", node.line(pid)))?;
        }
        let outcome = until_ready(&mut plan, wanted, &mut fleet, &events, self.timeout);
        let outcome = outcome.and_then(|ready| {
            if !ready {
                return Ok(());
            }
            let address = page.local_addr().map_or(self.page_port, |it| it.port());
            page::serve(page, &plan.nodes[0].config, sender)?;
            print::text(&format!("page http://127.0.0.1:{address}/\nready\n"))?;
            let admin = plan.nodes[0].config.admin_address;
            print::text(&format!("try it: chordite put fruit apple -a {admin}\n"))?;
            let (plan, fleet) = (&mut plan, &mut fleet);
            until_signal(LocalRing { plan, fleet, first }, &events)
        });
        let stopped = fleet.stop(&events);
        outcome.and(stopped)
    }

    /// Adds the settings for delays. Nodes that join later get the mean of a table.
    fn delays(&self, flags: &mut Vec<Flag>) -> Result<RoundTrips, Failure> {
        flags.extend(
            self.jitter
                .iter()
                .map(|time| Flag::named("delay_jitter", time)),
        );
        let Some(file) = self
            .delay
            .as_ref()
            .filter(|it| parse_duration(it).is_none())
        else {
            flags.extend(self.delay.iter().map(|time| Flag::named("delay", time)));
            return Ok(RoundTrips::default());
        };
        let wrong = |why: String| {
            Failure::usage(format!(
                "--delay {file}: {why}; give a time such as 40ms, or a table with a row and a column for each node"
            ))
        };
        let text = input::text(file.as_ref()).map_err(|error| wrong(error.to_string()))?;
        let table = RoundTrips::parse(&text, self.nodes.into()).map_err(wrong)?;
        if table.0.len() < self.nodes.into() {
            return Err(wrong(format!(
                "it has {} rows for {} nodes",
                table.0.len(),
                self.nodes
            )));
        }
        flags.push(Flag::named(
            "delay",
            &format!("{}ms", table.mean().as_millis() / 2),
        ));
        Ok(table)
    }
}

/// Adds the settings that follow from the flags and the folder.
fn complete(flags: &mut Vec<Flag>, folder: &Folder) {
    let given = |key| flags.iter().rev().find(|it| it.key() == key);
    let has_password = given("requirepass").is_some_and(|it| !it.value().is_empty());
    // The files name an `api_address`, beside which a node does not choose this by itself.
    let clients = (has_password && given("local_clients").is_none())
        .then(|| Flag::named("local_clients", "password"));
    // The mode is named, because a node that is added has no folder from which to take it.
    let is_unset = ["minority", "data_dir"]
        .iter()
        .all(|it| given(it).is_none());
    let mode = folder.minority().filter(|_| is_unset);
    let mode = mode.map(|it| Flag::named("minority", &it.to_string()));
    flags.extend(clients.into_iter().chain(mode));
}

/// Waits until the ring is ready; `false` if a signal comes first. Nodes beyond the
/// `wanted` ones hand over their values and end.
fn until_ready(
    plan: &mut Plan,
    wanted: usize,
    fleet: &mut Fleet,
    events: &mpsc::Receiver<Event>,
    limit: Duration,
) -> Result<bool, Failure> {
    loop {
        let mut readiness = Readiness::new(plan, limit);
        while !readiness.is_ready()? {
            match events.recv_timeout(readiness::INTERVAL) {
                Ok(Event::Signal) => return Ok(false),
                Ok(Event::Ended { index, status }) => {
                    return Err(fleet.start_failure(index, &status));
                }
                Ok(Event::Order(..)) | Err(_) => {}
            }
        }
        if plan.nodes.len() <= wanted {
            break;
        }
        if !retire_last(plan, fleet, events, limit)? {
            return Ok(false);
        }
    }
    plan.name_each_other()?;
    Ok(true)
}

/// Retires the last node and removes its files; `false` if a signal comes first.
fn retire_last(
    plan: &mut Plan,
    fleet: &mut Fleet,
    events: &mpsc::Receiver<Event>,
    limit: Duration,
) -> Result<bool, Failure> {
    let Some(node) = plan.nodes.pop() else {
        return Ok(true);
    };
    let admin = http_client::Client::new(node.config.admin_address, limit);
    // The answer comes when the values are moved. The end of the node tells the same.
    thread::spawn(move || http::ask(&admin, "POST", "/leave", &[]));
    match events.recv_timeout(limit) {
        Ok(Event::Ended { index, status }) if index == node.index => {
            fleet.retired(index, &status)?;
        }
        Ok(Event::Ended { index, status }) => return Err(fleet.start_failure(index, &status)),
        Ok(Event::Signal) => return Ok(false),
        Ok(Event::Order(..)) | Err(_) => {
            let index = node.index;
            let why = format!("node {index} could not move all its values in {limit:?}");
            return Err(Failure::new(Exit::Network, why));
        }
    }
    let dir = node.ini.parent().expect("the file lies in a folder");
    fs::remove_dir_all(dir).map_err(|error| cannot_use(dir, &error))?;
    Ok(true)
}

/// Waits for a signal. Until then, carries out orders and reports every node that ends by itself.
fn until_signal(mut ring: LocalRing, events: &mpsc::Receiver<Event>) -> Result<(), Failure> {
    while let Ok(event) = events.recv() {
        match event {
            Event::Signal => return Ok(()),
            Event::Order(order, reply) => ring.carry_out(order, reply),
            Event::Ended { index, status } => {
                if ring.note_end(index) {
                    continue;
                }
                ring.fleet.report_end(index, &status);
                if ring.fleet.is_empty() {
                    return Err(Failure::new(Exit::Absent, "all nodes have ended"));
                }
            }
        }
    }
    Ok(())
}
