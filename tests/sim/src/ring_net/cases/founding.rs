//! Which hosts start a ring, and which wait.

use proto::chord::{FoundingRule, Waiting};

use super::*;

impl RingNet {
    /// Four hosts that exist, and do not run.
    fn stopped() -> Self {
        let mut net = Self::boot(plan(0, 16), 4);
        net.settle(seconds(10));
        (0..4).for_each(|host| net.kill(host));
        net.run(seconds(30));
        net
    }

    fn start_with(&mut self, host: u32, bootstrap: &[u32], prepare: impl FnOnce(&mut Ring)) {
        let config = self.config(bootstrap.iter().copied().map(name).collect());
        let mut ring = Ring::new(&config, &name(host), 1, 0, TAG_RING, 0);
        prepare(&mut ring);
        ring.start(self.time());
        self.install(ring);
        self.pump(host);
    }

    fn start_by(&mut self, host: u32, bootstrap: &[u32], rule: FoundingRule) {
        self.start_with(host, bootstrap, |it| assert!(it.set_founding_rule(rule)));
    }

    fn start_blank(&mut self, host: u32, bootstrap: &[u32], expected: usize) {
        self.start(host, bootstrap);
        assert!(
            self.host(host)
                .ring
                .set_founding_rule(FoundingRule::Votes(expected))
        );
    }
}

#[test]
fn one_of_the_bootstrappers_that_meet_starts_the_ring() {
    for seed in seeds(6) {
        let mut net = RingNet::empty(plan(seed, 16));
        // Each is the first in its own list, so all stand at the same moment.
        for host in 0..3 {
            net.start_blank(
                host,
                &[host, (host + 1) % 3, (host + 2) % 3],
                1 + seed as usize % 3,
            );
        }
        let mut founders = BTreeSet::new();
        let end = net.now + seconds(10);
        while let Some(due) = net.queue.due().filter(|due| *due < end) {
            net.run_to(due);
            let alone = net
                .snapshots()
                .filter(|it| it.phase == Phase::Member && it.predecessor.is_none());
            founders.extend(alone.map(|it| it.me.id()));
        }
        assert_eq!((founders.len(), net.members()), (1, 3), "{}", net.dump());
    }
}

#[test]
fn too_few_bootstrappers_wait() {
    let mut net = RingNet::empty(plan(0, 16));
    (0..2).for_each(|host| net.start_blank(host, &[0, 1, 2], 3));
    net.run(seconds(60));
    assert_eq!(net.members(), 0);
    assert_eq!(
        net.host(0).ring.waiting(),
        Some(&Waiting::TooFew {
            met: 2,
            expected: 3
        })
    );
    net.start_blank(2, &[0, 1, 2], 3);
    net.settle(seconds(5));
}

#[test]
fn a_first_host_joins_the_hosts_that_it_remembers_or_starts_at_once() {
    for killed in [2, 3] {
        let mut net = RingNet::boot(plan(0, 16), 3);
        net.settle(seconds(10));
        (0..killed).for_each(|host| net.kill(host));
        net.run(seconds(30));
        let mut ring = Ring::new(&net.config(Vec::new()), &name(0), 1, 0, TAG_RING, 0);
        ring.skip_founding();
        ring.remember_hosts(&[0, 1, 2].map(name), net.time());
        ring.start(net.time());
        net.install(ring);
        net.pump(0);
        assert!(!net.host(0).ring.is_complete());
        net.settle(Duration::from_millis(300));
    }
}

#[test]
fn no_other_host_votes_in_place_of_a_listed_one() {
    let mut net = RingNet::stopped();
    for host in 0..3 {
        net.start_by(host, &[0, 1, 3], FoundingRule::All);
    }
    net.run(seconds(60));
    assert_eq!(net.members(), 0);
    let why = net.host(1).ring.explain_waiting().unwrap();
    assert!(why.contains(&format!("start {}", name(3))), "{why}");
    net.start_by(3, &[0, 1, 3], FoundingRule::All);
    net.settle(seconds(10));
    assert_eq!(net.members(), 4);
}

#[test]
fn a_host_of_an_existing_ring_prevents_a_founding_until_it_gets_the_order() {
    let mut net = RingNet::stopped();
    net.start_by(0, &[0, 1], FoundingRule::All);
    net.start_by(1, &[1], FoundingRule::Never);
    net.run(seconds(60));
    assert_eq!(net.members(), 0);
    assert!(net.host(1).ring.set_founding_rule(FoundingRule::Now));
    net.settle(seconds(10));
    assert_eq!(net.members(), 2);
    assert!(!net.host(1).ring.set_founding_rule(FoundingRule::Now));
}

#[test]
fn hosts_restart_their_ring_without_any_bootstrapper() {
    let mut net = RingNet::stopped();
    let now = net.time();
    for host in 1..4 {
        net.start_with(host, &[0], |ring| {
            ring.skip_founding();
            ring.remember_hosts(&[1, 2, 3].map(name), now);
            ring.allow_restart();
        });
    }
    net.settle(seconds(15));
    assert_eq!(net.members(), 3);
}
