//! The hosts of a ring, each a `chordite serve` that the test starts and ends itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use proto::message::Role;
use rustix::process::Signal;
use serde_json::Value;

use crate::admin;
use crate::certs::{Authority, Subject};
use crate::circle::{self, Circle};
use crate::deadline::{self, secs};
use crate::endpoint::Endpoint;
use crate::http;
use crate::namespace::Switch;
use crate::native::{Native, Own};
use crate::process::{self, Process};
use crate::serve::{Plan, Serve};
use crate::test_slots::Permit;

pub struct Hosts {
    /// A change of a plan applies from the next start of its host.
    pub plans: Vec<Plan>,
    pub running: BTreeMap<usize, Serve>,
    pub(crate) switch: Option<Switch>,
    authority: Authority,
    _permit: Permit,
}

impl Hosts {
    pub(crate) fn new(plans: Vec<Plan>, switch: Option<Switch>, _permit: Permit) -> Self {
        Self {
            plans,
            running: BTreeMap::new(),
            switch,
            authority: Authority::create("test"),
            _permit,
        }
    }

    /// Starts hosts without waiting for them.
    pub fn start(&mut self, hosts: impl IntoIterator<Item = usize>) {
        for host in hosts {
            let namespace = self.switch.as_ref().map(|it| it.name(host));
            let loopback = self.resp(host).to_string();
            self.start_with(host, |plan| match namespace {
                Some(namespace) => {
                    let ini = plan.ini().replace(&plan.at(3), &loopback);
                    fs::write(plan.ini_path(), ini).expect("the folder is ours");
                    plan.start_in(&namespace)
                }
                None => plan.start(),
            });
        }
    }

    /// Writes the files of a host, and lets `start` run it.
    pub fn start_with(&mut self, host: usize, start: impl FnOnce(Plan) -> Serve) {
        self.plans[host].write(&self.authority);
        self.running.insert(host, start(self.plans[host].clone()));
    }

    /// Starts a host with this build of `chordite`. It keeps its files from an earlier start.
    pub fn launch(&mut self, host: usize, chordite: &Path) {
        let plan = self.plans[host].clone();
        if !plan.ini_path().exists() {
            plan.write(&self.authority);
        }
        self.running.insert(host, plan.start_build(chordite));
    }

    /// Shifts the wall clock of a host, as in `+3h`. The first call has to come before its start,
    /// which then needs the program `faketime`.
    pub fn set_clock(&self, host: usize, shift: &str) {
        self.plans[host].set_clock(shift);
    }

    /// Kills hosts so that none of them sees the end of another.
    pub fn kill(&mut self, hosts: impl IntoIterator<Item = usize> + Clone) {
        for host in hosts.clone() {
            process::pause(self.running[&host].process.pid());
        }
        self.end(hosts, Signal::KILL);
    }

    pub fn end(&mut self, hosts: impl IntoIterator<Item = usize>, signal: Signal) {
        let nodes = hosts
            .into_iter()
            .map(|host| self.running.remove(&host).expect("it runs"));
        let nodes: Vec<_> = nodes.collect();
        nodes.iter().for_each(|node| node.process.signal(signal));
        for node in nodes {
            let ended = node.wait_end(secs(60));
            assert!(signal == Signal::KILL || ended.code == Some(0), "{ended:?}");
        }
    }

    /// Clients without a password have to use the loopback address of the host.
    pub fn resp(&self, host: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.plans[host].resp().port()).into()
    }

    /// The same address, for a client that follows the host's demand for TLS.
    pub fn endpoint(&self, host: usize) -> Endpoint {
        let mut settings = self.plans[host].settings.iter();
        Endpoint {
            address: self.resp(host),
            has_tls: settings.any(|it| it.starts_with("client_cert")),
        }
    }

    pub fn data(&self, host: usize) -> PathBuf {
        self.plans[host].dir.join("data")
    }

    pub fn switch(&self) -> &Switch {
        self.switch.as_ref().expect("the hosts have namespaces")
    }

    /// The correct pointers of the ring. All hosts have to run.
    pub fn circle(&self) -> Circle {
        let settings = Vec::from_iter(self.plans[0].settings.iter().map(String::as_str));
        let nodes = (0..self.plans.len()).map(|host| self.running[&host].node(host));
        Circle {
            ring: self.plans[0].ring.clone(),
            nodes: nodes.collect(),
            places: circle::places(&settings),
        }
    }

    /// Connects to the native API of a host. Call it inside the host's namespace.
    pub fn native(&self, host: usize) -> Native {
        let (ring, name) = (&self.plans[host].ring, self.plans[host].name());
        let pems = self.authority.issue(&Subject::client(ring, &name));
        let own = Own::new(pems, ring, &name, Role::Client);
        let address = name.as_str().parse().expect("an address");
        Native::dial(address, &own, Some(&name)).expect("the node accepts the client")
    }

    /// Runs `work` where it reaches a host, whatever is cut.
    pub fn at<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
        match &self.switch {
            Some(switch) => switch.inside(host, work),
            None => work(),
        }
    }

    /// Waits until a page of a host has this status and this text, and returns it.
    pub fn wait_page(&self, host: usize, path: &str, status: u16, text: &str) -> String {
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
    pub fn doubt(&self, field: &str) -> u64 {
        let of_host = |host: &usize| self.page(*host, "/status")?.json()["doubt"][field].as_u64();
        self.running
            .keys()
            .map(|host| of_host(host).expect("a status"))
            .sum()
    }

    /// Waits until the running hosts form one ring in which all slots are known and have all copies.
    pub fn wait_in_sync(&self) {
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
        let in_sync = deadline::slowly(secs(90), || flaw().is_none().then_some(()));
        assert!(in_sync.is_some(), "the ring is not in sync: {:?}", flaw());
    }

    /// Runs a command of `chordite` against a host, and returns its output.
    pub fn command(&self, host: usize, args: &[&str]) -> String {
        let said = self.attempt(host, args);
        assert_eq!(said.code, Some(0), "{said:?}");
        said.stdout
    }

    /// The same for a command that may fail.
    pub fn attempt(&self, host: usize, args: &[&str]) -> process::Finished {
        self.begin(host, args).wait(admin::PATIENCE)
    }

    /// Starts such a command in the host's namespace.
    pub fn begin(&self, host: usize, args: &[&str]) -> Process {
        let namespace = self.switch.as_ref().map(|it| it.name(host));
        admin::begin(self.plans[host].admin(), namespace.as_deref(), args)
    }

    pub fn metric(&self, host: usize, name: &str) -> u64 {
        let address = self.plans[host].admin();
        self.at(host, || admin::metric(address, name))
    }

    pub fn page(&self, host: usize, path: &str) -> Option<http::Reply> {
        let admin = self.plans[host].admin();
        self.at(host, || http::get(admin, path, secs(20)).ok())
    }
}
