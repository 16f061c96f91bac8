//! A turn with `valkey-benchmark` as its client, and the loads that this client can send.
//!
//! The servers count their errors, and these are taken off the client's number of requests. The
//! client times only the first reply of a pipeline, and so do the percentiles of a turn.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use harness::resp::Reply;

use super::log_watch::LogCounters;
use super::stall::StallWatch;
use super::turn::Findings;
use crate::measure::{Figures, Measure};
use crate::scenario::{
    Distribution, GeneratorKind, Load, LoadKind, Protocol, Scenario, Subject, SubjectKind, Through,
};
use crate::subjects::subject::Running;
use crate::subjects::valkey::info_field;
use crate::valkey_benchmark::{End, Run};

/// One subject at one load.
pub(super) struct Benchmarked<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) running: &'a Running,
    pub(super) load: &'a Load,
}

/// Whether the load is a closed loop of one kind of request without a warm-up, in the Redis
/// protocol.
pub(super) fn can_send(scenario: &Scenario, load: &Load) -> bool {
    let understands = |subject: &Subject| match subject.kind {
        SubjectKind::Ring => !subject.apart,
        kind => matches!(kind, SubjectKind::Valkey | SubjectKind::Redis),
    };
    (load.kind, load.generator, load.protocol)
        == (LoadKind::Requests, GeneratorKind::Loadgen, Protocol::Resp)
        && (load.puts == 0.0 || load.puts == 1.0)
        && (load.distribution, load.warmup) == (Distribution::Uniform, 0.0)
        && (load.rate.is_none() && load.relative_rate().is_none())
        && (load.flood.is_none() && !load.watch)
        && scenario.subjects_of(load).all(understands)
}

impl Benchmarked<'_> {
    /// The command that writes a key of the load. Other commands than those with [`KEY`] create their own keys,
    /// unless the load names one.
    pub(super) fn fill(&self) -> Option<String> {
        let commands = &self.load.commands;
        let has_strings = commands.is_empty() || commands.iter().any(|it| it.contains(KEY));
        let set = || has_strings.then(|| self.on_random_key("SET", "__data__"));
        self.load.fill.clone().or_else(set)
    }

    pub(super) fn preload(&self, folder: &Path) -> Result<()> {
        if let Some(fill) = self.fill() {
            self.run(vec![words(&fill)], End::AllKeys)?
                .carry_out(folder)?;
        }
        Ok(())
    }

    /// The length of a turn.
    pub(super) fn seconds(&self) -> f64 {
        let most = self.load.seconds.filter(|it| *it > 0.0);
        most.map_or(self.scenario.seconds, |it| it.min(self.scenario.seconds))
    }

    pub(super) fn take(&self, folder: &Path) -> Result<Findings> {
        let length = Duration::from_secs_f64(self.seconds());
        let run = self.run(self.commands()?, End::After(length))?;
        let admins = self.running.admins();
        let (log_before, errors_before) = (LogCounters::read(&admins)?, self.errors()?);
        let stalls = StallWatch::start();
        let before = self.running.cpu_time()?;
        let outcome = run.carry_out(folder)?;
        let cpu = self.running.cpu_time()?.since(&before).as_secs_f64();
        let errors = self.errors()? - errors_before;
        let requests = outcome.requests - errors;
        ensure!(requests > 0.0, "all answers were errors");
        let mut findings = Findings::from(Figures::from([
            (Measure::CpuPerRequest, cpu * 1e6 / requests),
            (Measure::RequestsPerCpuSecond, requests / cpu),
            (Measure::Rate, requests / outcome.seconds),
        ]));
        if let Some([p50, p99]) = outcome.latency_us {
            findings
                .figures
                .extend([(Measure::P50, p50), (Measure::P99, p99)]);
        }
        if let (Some(before), Some(after)) = (log_before, LogCounters::read(&admins)?) {
            let of_log = after.figures_since(&before, outcome.seconds);
            findings.figures.extend(of_log);
        }
        findings.note_stalls(stalls.share());
        if errors > 0.0 {
            let note = format!("{errors} requests failed, and are not counted");
            findings.limits.push(note);
        }
        Ok(findings)
    }

    fn run(&self, commands: Vec<Vec<String>>, end: End) -> Result<Run> {
        Ok(Run {
            target: self.targets()?[0].to_string(),
            login: self.running.login().clone(),
            is_cluster: self.running.needs_slots(self.load.through),
            connections: self.load.connections,
            depth: self.load.depth,
            keys: self.load.keys,
            value_bytes: self.load.value_bytes,
            commands,
            end,
            core: self.scenario.generator_core,
        })
    }

    /// The commands of one request. Those from a scenario have been tried once.
    fn commands(&self) -> Result<Vec<Vec<String>>> {
        if self.load.commands.is_empty() {
            return Ok(vec![words(&match (self.load.incr, self.load.puts > 0.0) {
                (true, _) => self.on_random_key("INCR", "").replace("key:", "count:"),
                (false, true) => self.on_random_key("SET", "__data__"),
                (false, false) => self.on_random_key("GET", ""),
            })]);
        }
        let mut client = self.running.login().client(self.targets()?[0])?;
        let mut digest = String::new();
        if let Some(script) = &self.load.script {
            for target in self.targets()? {
                let mut client = self.running.login().client(target)?;
                digest = text(client.ask(&[&["SCRIPT", "LOAD", script]])?)?;
            }
        }
        let (remote, key) = (self.remote_tag()?, self.on_random_key("", ""));
        let fill_in = |it: &String| {
            it.replace(SCRIPT, &digest)
                .replace(REMOTE, &remote)
                .replace(KEY, key.trim())
        };
        let commands = Vec::from_iter(self.load.commands.iter().map(|it| words(&fill_in(it))));
        let borrowed = commands.iter().map(|it| it.iter().map(String::as_str));
        let borrowed = Vec::from_iter(borrowed.map(Vec::from_iter));
        let reply = client.ask(&Vec::from_iter(borrowed.iter().map(Vec::as_slice)))?;
        // Only the real client fills in a tag that suits the asked server.
        match first_error(&reply).filter(|it| !it.starts_with("MOVED")) {
            Some(error) => bail!("the commands of the load fail: {error}"),
            None => Ok(commands),
        }
    }

    /// Each length of values has its own keys, so that no load replaces another one's values.
    fn on_random_key(&self, command: &str, rest: &str) -> String {
        let tag = match self.load.through {
            Through::Owner => "{tag}:",
            _ => "",
        };
        let length = self.load.value_bytes;
        format!("{command} key:{length}:{tag}__rand_int__ {rest}")
    }

    /// A hash tag whose slot the asked node does not serve, if its ring has other nodes.
    fn remote_tag(&self) -> Result<String> {
        let target = self.targets()?[0].to_string();
        let nodes = self.running.ring().map_or(&[][..], |ring| ring.nodes());
        let asked = nodes.iter().find(|node| node.resp == target);
        let Some(asked) = asked.filter(|_| nodes.len() > 1) else {
            return Ok("0".to_owned());
        };
        let mut client = self.running.login().client(asked.cluster.parse()?)?;
        for tag in (0..TAGS_MAX).map(|tag| tag.to_string()) {
            let reply = client.ask(&[&["EXISTS", &tag]])?;
            if first_error(&reply).is_some_and(|error| error.starts_with("MOVED")) {
                return Ok(tag);
            }
        }
        bail!("{target} serves all of {TAGS_MAX} keys")
    }

    /// The number of requests that the servers have answered with an error.
    fn errors(&self) -> Result<f64> {
        if self.running.ring().is_some() {
            return Ok(self.running.metric(FAILED_METRIC)?.unwrap_or(0.0));
        }
        let of_server = |address| {
            let stats = text(
                self.running
                    .login()
                    .client(address)?
                    .ask(&[&["INFO", "stats"]])?,
            )?;
            info_field(&stats, "total_error_replies").context("INFO has no total_error_replies")
        };
        self.targets()?.into_iter().map(of_server).sum()
    }

    fn targets(&self) -> Result<Vec<SocketAddr>> {
        let (targets, _) = self.running.targets(Protocol::Resp, self.load.through)?;
        let addresses = targets.iter().map(|it| it.parse());
        Ok(addresses.collect::<Result<_, _>>()?)
    }
}

fn words(command: &str) -> Vec<String> {
    command.split_whitespace().map(str::to_owned).collect()
}

fn text(reply: Reply) -> Result<String> {
    match reply {
        Reply::Text(text) => Ok(text),
        other => bail!("the server has answered {other:?}"),
    }
}

fn first_error(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(error) => Some(error),
        Reply::List(replies) => replies.iter().find_map(first_error),
        _ => None,
    }
}

/// In a command: the digest of the load's script.
const SCRIPT: &str = "__script__";

/// In a command: a hash tag whose slot another node serves.
const REMOTE: &str = "__remote__";

/// In a command: one of the keys that GET reads.
const KEY: &str = "__key__";

const TAGS_MAX: u32 = 1_000;
const FAILED_METRIC: &str = "chordite_failed_requests_total";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::built_in;

    #[test]
    fn the_generator_sends_the_open_loop_and_the_pipelines_of_many_slots() {
        let scenario = Scenario::parse(built_in::text("valkey").unwrap()).unwrap();
        let others = scenario.load.iter().filter(|it| !can_send(&scenario, it));
        assert_eq!(
            Vec::from_iter(others.map(|it| &it.name)),
            ["slots-set-d16", "slots-get-d16", "fixed-rate"]
        );
    }

    #[test]
    fn an_error_is_found_within_the_reply_to_exec() {
        let replies = vec![Reply::Integer(1), Reply::Error("WRONGTYPE".into())];
        assert_eq!(first_error(&Reply::List(replies)), Some("WRONGTYPE"));
        assert_eq!(first_error(&Reply::List(vec![Reply::Nil])), None);
    }
}
