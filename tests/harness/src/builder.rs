//! Starts the rings of tests: describe the ring, and then choose how its nodes run.
//!
//! | last call | result | for tests that |
//! |---|---|---|
//! | [`RingBuilder::dev`] | [`Ring`], under `chordite dev` | need a ring that is ready |
//! | [`RingBuilder::start`], [`RingBuilder::plan`] | [`Hosts`] | start and end each host, cut the network or set clocks |
//! | [`RingBuilder::single`] | [`Serve`] | need one node |
//! | [`RingBuilder::durable`] | [`Durable`] | kill one node and break its disk |
//! | [`RingBuilder::plans`] | [`Plan`]s | edit the files of their nodes |

use std::path::{Path, PathBuf};

use rustix::thread::sched_getcpu;

use crate::certs::Authority;
use crate::durable::Durable;
use crate::hosts::Hosts;
use crate::namespace::Switch;
use crate::ring::Ring;
use crate::serve::{self, Plan, Serve};
use crate::test_slots::{Permit, UNITS_PER_CORE};
use crate::{deployed, workdir};

#[derive(Clone, Debug)]
#[must_use]
pub struct RingBuilder {
    nodes: usize,
    nodes_max: usize,
    name: String,
    settings: Vec<String>,
    is_like_init: bool,
    bootstrappers: usize,
    /// The units of the [`Permit`], if they do not follow from the number of nodes.
    units: Option<usize>,
    dir: Option<PathBuf>,
    is_on_one_core: bool,
    is_in_namespaces: bool,
}

impl RingBuilder {
    /// A ring with the settings that `chordite init` chooses for so many hosts.
    pub fn new(nodes: usize) -> Self {
        Self {
            settings: deployed::lines(nodes),
            is_like_init: true,
            ..Self::without_init(nodes)
        }
    }

    /// A ring that merges: it has `minority = serve`, and splits commands on several slots. Any
    /// bootstrapper of its [hosts](Self::plan) may found it, and its [plans](Self::plans) are in
    /// memory unless they name a folder.
    pub fn without_init(nodes: usize) -> Self {
        Self {
            nodes,
            nodes_max: nodes,
            name: "test".into(),
            settings: vec!["minority=serve".into(), "cross_slot_multi=split".into()],
            is_like_init: false,
            bootstrappers: 3,
            units: None,
            dir: None,
            is_on_one_core: false,
            is_in_namespaces: false,
        }
    }

    /// Gives all nodes these settings, each as `key=value`. They replace earlier ones.
    pub fn set(mut self, lines: &[&str]) -> Self {
        for line in lines {
            serve::replace(&mut self.settings, line);
        }
        self
    }

    /// Names the ring. `chordite dev` chooses its own name.
    pub fn named(mut self, name: &str) -> Self {
        self.name = name.into();
        self
    }

    /// Lets all hosts list the first `count` as their bootstrappers, instead of the first three.
    pub fn bootstrappers(mut self, count: usize) -> Self {
        self.bootstrappers = count;
        self
    }

    /// Gives each host a network namespace of its own.
    pub fn in_namespaces(mut self) -> Self {
        self.is_in_namespaces = true;
        self
    }

    /// Reserves ports, so that a ring of `dev` can grow to this size.
    pub fn growing_to(mut self, nodes_max: usize) -> Self {
        self.nodes_max = nodes_max;
        self
    }

    /// Puts all files of `dev` into `dir`, for example on a disk of its own.
    pub fn in_folder(mut self, dir: &Path) -> Self {
        self.dir = Some(dir.into());
        self
    }

    /// Binds `dev` and its nodes to one core.
    pub fn on_one_core(mut self) -> Self {
        self.is_on_one_core = true;
        self
    }

    /// Waits until no other test runs: for tests that measure time.
    pub fn alone(mut self) -> Self {
        self.units = Some(usize::MAX);
        self
    }

    /// Takes the units of a whole core: for a load that has to be answered in time.
    pub fn busy(mut self) -> Self {
        self.units = Some(UNITS_PER_CORE);
        self
    }

    /// Takes no permit: for a ring that several tests share, or a test that has a permit already.
    pub fn shared(mut self) -> Self {
        self.units = Some(0);
        self
    }

    /// Runs `chordite dev`, and waits until it prints `ready`.
    pub fn dev(self) -> Ring {
        let permit = Permit::take(self.units.unwrap_or(self.nodes_max));
        let folder = || workdir::create(&format!("ring-of-{}", self.nodes));
        let dir = self.dir.unwrap_or_else(folder);
        let core = self.is_on_one_core.then(sched_getcpu);
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        Ring::launch(permit, dir, self.nodes, self.nodes_max, &settings, core)
    }

    /// Starts all hosts, and waits until they form a ring with all copies.
    pub fn start(self) -> Hosts {
        let mut hosts = self.plan();
        hosts.start(0..hosts.plans.len());
        hosts.wait_in_sync();
        hosts
    }

    /// Hosts that do not run yet. By default each has a data folder, short segments and two shards,
    /// so that its links arrive on either.
    pub fn plan(self) -> Hosts {
        let permit = Permit::take(self.units.unwrap_or(self.nodes + 1));
        let switch = self.is_in_namespaces.then(|| Switch::create(self.nodes));
        let mut defaults = vec!["shards = 2", "data_dir = data", "segment_bytes = 2MiB"];
        defaults.push(match self.is_like_init {
            true => "bootstrap_expect = all",
            false => "bootstrap_expect = 1",
        });
        let plans = self.configure(&defaults, switch.as_ref());
        Hosts::new(plans, switch, permit)
    }

    /// Writes the files of each node, and starts none.
    pub fn plans<const NODES: usize>(self, authority: &Authority) -> [Plan; NODES] {
        // A node that keeps a folder only because `init` does needs neither a long log nor its syncs.
        let mut defaults = Vec::new();
        if self.is_like_init && !serve::names(&self.settings, "data_dir") {
            defaults.push("fsync = never");
            if !serve::names(&self.settings, "value_max") {
                defaults.push("segment_bytes = 2MiB");
            }
        }
        let plans = self.configure(&defaults, None);
        plans.iter().for_each(|plan| plan.write(authority));
        plans.try_into().expect("a plan for each node")
    }

    /// Starts the node of a ring of one, and waits until it is ready.
    pub fn single(self) -> Serve {
        self.single_signed_by(&Authority::create("test"))
    }

    /// Like `single`, for a test that also issues certificates to clients.
    pub fn single_signed_by(self, authority: &Authority) -> Serve {
        let [plan] = self.bootstrappers(0).plans(authority);
        plan.start_ready()
    }

    /// The node of a ring of one, with its log in `data`. It is not started yet.
    pub fn durable(mut self, data: &Path) -> Durable {
        self.settings
            .insert(0, format!("data_dir = {}", data.display()));
        let authority = Authority::create(&self.name);
        let [plan] = self.bootstrappers(0).plans(&authority);
        Durable::new(plan, data, &authority)
    }

    fn configure(&self, defaults: &[&str], switch: Option<&Switch>) -> Vec<Plan> {
        let mut plans = Vec::from_iter((0..self.nodes).map(|host| {
            let mut plan = Plan::local(&self.name);
            plan.is_in_memory = !self.is_like_init;
            let chosen = self.settings.iter().map(String::as_str);
            for line in defaults.iter().copied().chain(chosen) {
                serve::replace(&mut plan.settings, line);
            }
            if let Some(switch) = switch {
                plan.host = switch.address(host);
            }
            plan
        }));
        let names = Vec::from_iter(plans.iter().take(self.bootstrappers).map(|it| it.at(1)));
        for plan in &mut plans {
            plan.bootstrapper.clone_from(&names);
        }
        plans
    }
}
