//! The processes of a ring. Their settings are the defaults, but for two shards and short segments.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::namespace::Switch;
use harness::process::{self, Process};
use harness::serve::{Plan, Serve};
use harness::test_slots::Permit;
use harness::{binaries, http};
use rustix::process::Signal;
use serde_json::Value;

pub(crate) struct Hosts {
    pub(crate) plans: Vec<Plan>,
    pub(crate) running: BTreeMap<usize, Serve>,
    /// Gives each host a network namespace.
    pub(super) switch: Option<Switch>,
    /// The program `faketime`, for hosts whose clocks are set.
    pub(super) faketime: Option<PathBuf>,
    authority: Authority,
    _permit: Permit,
}

impl Hosts {
    /// A running ring with data folders and all copies.
    pub(crate) fn ring(count: usize, settings: &[&str]) -> Self {
        let mut hosts = Self::plan(count, settings, None);
        hosts.start(0..count);
        hosts.wait_level();
        hosts
    }

    /// Hosts that do not run yet. The first three are the bootstrappers.
    pub(crate) fn plan(count: usize, settings: &[&str], switch: Option<Switch>) -> Self {
        let _permit = Permit::take(2 * count);
        let mut plans: Vec<_> = (0..count).map(|_| Plan::local("known")).collect();
        for (host, plan) in plans.iter_mut().enumerate() {
            let lines = ["shards = 2", "data_dir = data", "segment_bytes = 2MiB"];
            plan.settings = lines
                .iter()
                .chain(settings)
                .map(ToString::to_string)
                .collect();
            if let Some(switch) = &switch {
                plan.host = switch.address(host);
            }
        }
        let names: Vec<_> = plans.iter().take(3).map(|plan| plan.at(1)).collect();
        plans
            .iter_mut()
            .for_each(|plan| plan.bootstrapper.clone_from(&names));
        Self {
            plans,
            running: BTreeMap::new(),
            switch,
            faketime: None,
            authority: Authority::create("test"),
            _permit,
        }
    }

    pub(crate) fn start(&mut self, hosts: impl IntoIterator<Item = usize>) {
        for host in hosts {
            let plan = self.plans[host].clone();
            plan.write(&self.authority);
            let clock = plan.dir.join("clock");
            let node = match (&self.switch, &self.faketime) {
                (Some(switch), _) => {
                    let file = plan.ini_path();
                    let text = fs::read_to_string(&file).expect("it was written");
                    fs::write(
                        file,
                        text.replace(&plan.resp().to_string(), &self.resp(host).to_string()),
                    )
                    .expect("the folder is ours");
                    plan.start_in(&switch.name(host))
                }
                (_, Some(faketime)) if clock.exists() => start_faked(plan, faketime, &clock),
                _ => plan.start(),
            };
            self.running.insert(host, node);
        }
    }

    /// Starts a host with this build of `chordite`. It keeps its files from an earlier start.
    pub(crate) fn launch(&mut self, host: usize, chordite: &Path) {
        let plan = self.plans[host].clone();
        if !plan.ini_path().exists() {
            plan.write(&self.authority);
        }
        self.running.insert(host, plan.start_build(chordite));
    }

    /// Shifts the wall clock of a host, as in `+3h`. The first call has to come before its start.
    pub(super) fn set_clock(&self, host: usize, shift: &str) {
        let [new, path] = ["clock.new", "clock"].map(|name| self.plans[host].dir.join(name));
        fs::write(&new, shift)
            .and_then(|()| fs::rename(new, path))
            .expect("the folder is ours");
    }

    /// Kills hosts so that none of them sees the end of another.
    pub(crate) fn kill(&mut self, hosts: impl IntoIterator<Item = usize> + Clone) {
        for host in hosts.clone() {
            process::pause(self.running[&host].process.pid());
        }
        self.end(hosts, Signal::KILL);
    }

    pub(crate) fn end(&mut self, hosts: impl IntoIterator<Item = usize>, signal: Signal) {
        let nodes = hosts
            .into_iter()
            .map(|host| self.running.remove(&host).expect("it runs"));
        let nodes: Vec<_> = nodes.collect();
        nodes.iter().for_each(|node| node.process.signal(signal));
        for Serve { process, plan } in nodes {
            let ended = process.wait(secs(60));
            assert!(signal == Signal::KILL || ended.code == Some(0), "{ended:?}");
            let are_free = || {
                plan.ports
                    .into_iter()
                    .all(harness::ports::is_free)
                    .then_some(())
            };
            deadline::until("its ports are free", secs(10), are_free);
        }
    }

    /// Clients without a password have to use the loopback address of the host.
    pub(super) fn resp(&self, host: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.plans[host].resp().port()).into()
    }

    /// Runs `work` where it reaches a host, whatever is cut.
    pub(super) fn at<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
        match &self.switch {
            Some(switch) => switch.inside(host, work),
            None => work(),
        }
    }

    /// Waits until a page of a host has this status and this text, and returns it.
    pub(super) fn wait_page(&self, host: usize, path: &str, status: u16, text: &str) -> String {
        let fits = |it: &http::Reply| it.status == status && it.body.contains(text);
        match deadline::within(secs(60), || self.page(host, path).filter(fits)) {
            Some(reply) => reply.body,
            None => panic!(
                "{path} of host {host} is not {status} {text}: {:?}",
                self.page(host, path)
            ),
        }
    }

    /// The sum of a field of `doubt` in the status of the running hosts.
    pub(super) fn doubt(&self, field: &str) -> u64 {
        let of_host = |host: &usize| self.page(*host, "/status")?.json()["doubt"][field].as_u64();
        self.running
            .keys()
            .map(|host| of_host(host).expect("a status"))
            .sum()
    }

    /// Waits until the running hosts form one ring in which all slots are known and have all copies.
    pub(super) fn wait_level(&self) {
        let names: BTreeSet<_> = self
            .running
            .keys()
            .map(|it| self.plans[*it].at(1))
            .collect();
        let flaw = || {
            let mut served = 0;
            for host in self.running.keys() {
                let ready = self.page(*host, "/readyz?level");
                if ready.as_ref().is_none_or(|it| it.status != 200) {
                    return Some(format!("host {host}: {ready:?}"));
                }
            }
            let first = self.running.keys().next().expect("a host runs");
            let ring = self
                .page(*first, "/ring")
                .map_or(Value::Null, |it| it.json());
            let mut found = BTreeSet::new();
            for member in ring.as_array().into_iter().flatten() {
                found.extend(member["node"].as_str().map(str::to_owned));
                if member["host"]["slots_lacking"] == 0 {
                    served += member["host"]["slots_served"].as_u64().unwrap_or(0);
                }
            }
            (found != names || served != 16_384)
                .then(|| format!("{found:?} have {served} level slots"))
        };
        let level = deadline::within(secs(90), || flaw().is_none().then_some(()));
        assert!(level.is_some(), "the ring is not level: {:?}", flaw());
    }

    /// Runs a command of `chordite` against a host, and returns its output.
    pub(super) fn command(&self, host: usize, args: &[&str]) -> String {
        let said = self.attempt(host, args);
        assert_eq!(said.code, Some(0), "{said:?}");
        said.stdout
    }

    /// The same for a command that may fail.
    pub(crate) fn attempt(&self, host: usize, args: &[&str]) -> process::Finished {
        let admin = self.plans[host].at(2);
        Process::finish(
            &binaries::chordite(),
            &[args, &["-a", &admin]].concat(),
            secs(60),
        )
    }

    pub(crate) fn page(&self, host: usize, path: &str) -> Option<http::Reply> {
        let admin = self.plans[host].admin();
        self.at(host, || http::get(admin, path, secs(20)).ok())
    }
}

/// Starts a node with the library of `faketime`. The program itself would hide the node's pid.
fn start_faked(plan: Plan, faketime: &Path, clock: &Path) -> Serve {
    let library = Process::finish(
        faketime,
        &["-m", "-f", "+0", "printenv", "LD_PRELOAD"],
        secs(20),
    );
    plan.start_with(|command| {
        command
            .env("LD_PRELOAD", library.stdout.trim())
            .env("FAKETIME_TIMESTAMP_FILE", clock)
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    })
}
