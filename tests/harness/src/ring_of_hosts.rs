//! A ring of nodes that each have a network namespace of their own, as if they were on different
//! hosts. Tests cut their connections.

use std::thread::{self, ScopedJoinHandle};

use proto::message::Role;

use crate::certs::{Authority, Subject};
use crate::circle::{self, Circle, Node};
use crate::namespace::Switch;
use crate::native::{Native, Own};
use crate::serve::{Plan, Serve};
use crate::test_slots::Permit;

/// The ring; its nodes and namespaces are removed when it is dropped.
pub struct RingOfHosts {
    _nodes: Vec<Serve>,
    pub switch: Switch,
    pub circle: Circle,
    authority: Authority,
    _permit: Permit,
}

impl RingOfHosts {
    /// Starts `nodes` nodes with these lines in `[dht]` and waits until they form a ring with all
    /// copies. Node `n` is in namespace `n`.
    #[must_use]
    pub fn start(ring: &str, nodes: usize, settings: &[&str]) -> Self {
        let permit = Permit::take(nodes);
        let switch = Switch::create(nodes);
        let authority = Authority::create(ring);
        let mut circle = Circle {
            ring: ring.into(),
            nodes: Vec::new(),
            places: circle::places(settings),
        };
        let mut serves = Vec::new();
        for index in 0..nodes {
            let mut plan = Plan::local(ring);
            plan.host = switch.address(index);
            plan.bootstrapper = circle.nodes.iter().map(|it| it.p2p.to_string()).collect();
            let settings = settings.iter().map(|line| (*line).to_owned());
            plan.settings.extend(settings);
            plan.write(&authority);
            let (api, p2p, admin, dir) = (plan.api(), plan.name(), plan.admin(), plan.dir.clone());
            let (resp, cluster) = (plan.resp(), plan.cluster());
            let serve = plan.start_in(&switch.name(index));
            circle.nodes.push(Node {
                index,
                pid: serve.process.pid(),
                api,
                p2p,
                admin,
                resp,
                cluster,
                dir,
            });
            serves.push(serve);
        }
        switch.inside(0, || circle.wait_whole(&circle.all()));
        Self {
            _nodes: serves,
            switch,
            circle,
            authority,
            _permit: permit,
        }
    }

    /// Connects to the native API of node `index`. Call it inside the node's namespace.
    #[must_use]
    pub fn native(&self, index: usize) -> Native {
        let name = &self.circle.nodes[index].p2p;
        let subject = Subject::client(&self.circle.ring, name);
        let pems = self.authority.issue(&subject);
        let own = Own::new(pems, &self.circle.ring, name, Role::Client);
        let addr = name.as_str().parse().expect("an address");
        Native::dial(addr, &own, Some(name)).expect("the node accepts the client")
    }

    /// Runs `work` for every node at the same time, each in the namespace of its node. Returns the
    /// results in the order of the nodes.
    pub fn everywhere<T: Send>(&self, work: impl Fn(usize) -> T + Sync) -> Vec<T> {
        thread::scope(|scope| {
            let start = |via| {
                let work = &work;
                scope.spawn(move || self.switch.inside(via, || work(via)))
            };
            let threads: Vec<_> = self.circle.all().into_iter().map(start).collect();
            let join = |thread: ScopedJoinHandle<'_, T>| thread.join().expect("no work panics");
            threads.into_iter().map(join).collect()
        })
    }
}
