//! Decides when a local ring is ready: all members form an ideal ring, and every node reports that
//! it is ready and that all copies are there.

use std::time::{Duration, Instant};

use data::manifest::Manifest;
use engine::operators::member::RingMember;
use files::config::Config;
use files::exit::Exit;

use super::plan::Plan;
use crate::failure::Failure;
use crate::inspect::ring;
use crate::{admin, http};

#[derive(Debug)]
pub(super) struct Readiness<'a> {
    plan: &'a Plan,
    limit: Duration,
    deadline: Instant,
    was_ideal: bool,
    /// The nodes before this index have reported that they are ready.
    ready: usize,
}

impl<'a> Readiness<'a> {
    pub(super) fn new(plan: &'a Plan, limit: Duration) -> Self {
        Self {
            plan,
            limit,
            deadline: Instant::now() + limit,
            was_ideal: false,
            ready: 0,
        }
    }

    /// Asks the nodes. If the ring is not ready after the deadline, the result is a failure with
    /// the reason.
    pub(super) fn is_ready(&mut self) -> Result<bool, Failure> {
        let Err(missing) = self.ask() else {
            return Ok(true);
        };
        if Instant::now() < self.deadline {
            return Ok(false);
        }
        let message = format!("the ring is not ready after {:?}: {missing}", self.limit);
        Err(Failure::new(Exit::Network, message))
    }

    /// Asks the nodes in turn, up to the first that is not ready; the error is its reason.
    fn ask(&mut self) -> Result<(), String> {
        for node in &self.plan.nodes[self.ready..] {
            answer(&node.config, "/readyz?verbose")
                .map_err(|why| format!("node {}: {why}", node.index))?;
            self.ready = node.index + 1;
        }
        // The copies take longest, and a survey of all members would slow them down.
        if self.was_ideal {
            self.ask_in_sync()?;
        }
        // One node asks all members for their neighbours. If these form an ideal ring with all
        // members in it, there is no other ring.
        if let Some(node) = self.plan.nodes.first() {
            self.judge(&node.config)?;
        }
        self.was_ideal = true;
        self.ask_in_sync()
    }

    /// Nodes that have just learned of each other may both serve a slot. Until one of them gives
    /// it up, its writes can end without a known outcome.
    fn ask_in_sync(&self) -> Result<(), String> {
        for node in &self.plan.nodes {
            answer(&node.config, "/readyz?verbose&in-sync")
                .map_err(|why| format!("node {}: {why}", node.index))?;
            // Unless the ring is open, that node has asked all others.
            if node.config.work().is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Checks that the ring that this node belongs to has all members and is ideal.
    fn judge(&self, config: &Config) -> Result<(), String> {
        let body = answer(config, "/ring")?;
        let mut members: Vec<RingMember> = admin::parse(&body).map_err(|error| error.message)?;
        members.sort_by(|a, b| a.id.cmp(&b.id));
        let wanted: usize = self
            .plan
            .nodes
            .iter()
            .map(|node| places(&node.config))
            .sum();
        if members.len() != wanted {
            return Err(format!("sees {} of {wanted} members", members.len()));
        }
        let verdict = ring::check(&members, usize::from(config.successors));
        let verdict = verdict.map_err(|error| error.message)?;
        match verdict.first_flaw() {
            Some(flaw) => Err(flaw.to_owned()),
            None => Ok(()),
        }
    }
}

/// The number of members of a node that runs.
fn places(config: &Config) -> usize {
    let manifest = config
        .data_dir
        .as_deref()
        .and_then(|dir| Manifest::read(dir).ok()?);
    manifest
        .map_or(config.virtual_nodes, |it| it.places(config))
        .into()
}

fn answer(config: &Config, path: &str) -> Result<String, String> {
    let response = http::get(config.admin_address, path, REQUEST_LIMIT);
    let response = response.map_err(|error| error.to_string())?;
    if response.status == 200 {
        return Ok(response.text().into_owned());
    }
    let text = response.text();
    let body = text.split_whitespace().collect::<Vec<_>>().join(" ");
    Err(format!("{path} answers {}: {body}", response.status))
}

pub(super) const INTERVAL: Duration = Duration::from_millis(50);

/// Time limit of a request. A node that exceeds it is asked again in the next round.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
