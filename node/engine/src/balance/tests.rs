//! Tests of the balancer on a model of a node, whose connections each keep a thread busy for a share of the time.

use super::*;

struct Node {
    balancer: Balancer,
    /// The thread of each connection, and its work in thousandths of a thread.
    connections: Vec<(usize, u64)>,
    /// The work of each shard on its keys.
    key_work: Vec<u64>,
    /// Connections that are spread over several threads send only so many percent of their requests.
    spread_percent: u64,
    busy: Vec<Duration>,
    now: Duration,
    moves: usize,
    gatherings: usize,
    sheddings: usize,
    noise: u64,
}

impl Node {
    /// The kernel deals the connections to the threads of the shards.
    fn new(shards: u8, threads: u8, connections: usize) -> Self {
        let count = usize::from(shards);
        Self {
            balancer: Balancer::new(shards, threads, Duration::ZERO),
            connections: Vec::from_iter((0..connections).map(|it| (it % count, 0))),
            key_work: vec![0; count],
            spread_percent: 100,
            busy: vec![Duration::ZERO; count],
            now: Duration::ZERO,
            moves: 0,
            gatherings: 0,
            sheddings: 0,
            noise: 1,
        }
    }

    /// Divides a load of so many percent of a thread among all connections.
    fn load(&mut self, percent: u64) {
        let each = percent * 10 / self.connections.len() as u64;
        self.connections.iter_mut().for_each(|it| it.1 = each);
    }

    fn work(&self, thread: usize) -> u64 {
        let own = self.connections.iter().filter(|it| it.0 == thread);
        let is_spread = self.connections.windows(2).any(|it| it[0].0 != it[1].0);
        let percent = if is_spread { self.spread_percent } else { 100 };
        own.map(|it| it.1).sum::<u64>() * percent / 100 + self.key_work.get(thread).unwrap_or(&0)
    }

    fn used_threads(&self) -> Vec<usize> {
        let all = std::collections::BTreeSet::from_iter(self.connections.iter().map(|it| it.0));
        Vec::from_iter(all)
    }

    /// Returns the number of moves.
    fn run(&mut self, ms: u64) -> usize {
        let (end, before) = (self.now + Duration::from_millis(ms), self.moves);
        while self.now < end {
            self.now += self.balancer.interval();
            let loads = Vec::from_iter((0..self.busy.len()).map(|it| self.measure(it)));
            let measured = self.connections.clone();
            for order in self.balancer.handle_loads(&loads, self.now) {
                self.carry_out(order, &measured);
            }
        }
        self.moves - before
    }

    /// Each interval is up to 8 % busier or quieter than the load.
    fn measure(&mut self, thread: usize) -> Load {
        self.noise = self
            .noise
            .wrapping_mul(0x5851_f42d_4c95_7f2d)
            .wrapping_add(1);
        let work = self.work(thread) * (92 + (self.noise >> 33) % 17) / 100;
        self.busy[thread] += self.balancer.interval() * work.min(1_000) as u32 / 1_000;
        let own = || self.connections.iter().filter(|it| it.0 == thread);
        Load {
            busy: self.busy[thread],
            work: own().map(|it| it.1).sum(),
            active: own().filter(|it| it.1 > 0).count(),
            has_guests: thread >= self.key_work.len() && own().count() > 0,
        }
    }

    fn carry_out(&mut self, Order { from, to, part }: Order, measured: &[(usize, u64)]) {
        let (from, to) = (usize::from(from), usize::from(to));
        assert!(to <= self.busy.len(), "threads start in their order");
        self.busy
            .resize(self.busy.len().max(to + 1), Duration::ZERO);
        let takes_idle = part == Part::All && from >= self.key_work.len();
        let all = self.connections.iter_mut().zip(measured);
        let all = all.filter(|(_, then)| then.0 == from).map(|it| it.0);
        let mut chosen = Vec::from_iter(all.filter(|it| it.1 > 0 || takes_idle));
        if let Part::Percent(percent) = part {
            choose(&mut chosen, percent, |it| it.1);
        }
        self.moves += chosen.len();
        self.gatherings += usize::from(part == Part::All);
        self.sheddings += usize::from(part != Part::All);
        chosen.into_iter().for_each(|it| it.0 = to);
    }
}

#[test]
fn a_light_load_gathers_on_the_first_thread_and_starts_no_other() {
    let mut node = Node::new(4, 16, 48);
    node.load(50);
    node.run(1_500);
    assert_eq!((node.used_threads(), node.busy.len()), (vec![0], 4));
    assert!(!node.balancer.has_plans());
}

#[test]
fn a_pool_that_connected_while_idle_spreads_within_a_second_and_comes_back() {
    for (threads, percent) in [(2, 130), (8, 450), (16, 900)] {
        let mut node = Node::new(2, threads, 200);
        assert_eq!(node.run(5_000), 0);
        node.load(percent);
        node.run(1_000);
        let busiest = (0..node.busy.len()).map(|it| node.work(it)).max();
        assert!(busiest < Some(900), "{threads} threads: {busiest:?}");
        node.load(0);
        node.run(5_000);
        assert!(node.used_threads().iter().all(|it| *it < 2));
        assert!(!node.balancer.has_plans());
    }
}

#[test]
fn no_steady_load_keeps_connections_moving() {
    for (shards, threads) in [(1, 2), (2, 2), (2, 8), (4, 16)] {
        for (percent, spread_percent) in (20..500).step_by(4).flat_map(|it| [(it, 100), (it, 60)]) {
            let mut node = Node::new(shards, threads, 40);
            node.spread_percent = spread_percent;
            node.load(percent);
            node.run(20_000);
            // A load within the noise of a limit may cross it for the first time at any moment.
            let works = Vec::from_iter((0..node.busy.len()).map(|it| node.work(it)));
            let may_shed = works.iter().any(|it| (740..870).contains(it));
            let mut pairs = (0..works.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
            let may_gather = pairs.any(|(a, b)| (680..740).contains(&(works[a] + works[b])));
            (node.gatherings, node.sheddings) = (0, 0);
            let case = (shards, threads, percent, spread_percent);
            assert!(node.run(60_000) == 0 || may_shed || may_gather, "{case:?}");
            // If the load falls by a shedding, one gathering is needed to learn that it was the same load.
            let trials = usize::from(spread_percent < 100);
            assert!(node.sheddings == 0 || node.gatherings <= trials, "{case:?}");
        }
    }
}

#[test]
fn a_connection_that_fills_a_thread_stays_and_the_others_leave() {
    let mut node = Node::new(1, 8, 10);
    node.load(10);
    node.connections[3].1 = 1_000;
    node.run(10_000);
    assert_eq!((node.work(0), node.work(1)), (1_000, 90));
    assert_eq!((node.run(60_000), node.busy.len()), (0, 2));
    assert_eq!(node.balancer.limited_at(), None);
}

#[test]
fn the_shards_are_the_limit_only_if_all_of_them_are_busy_with_keys() {
    for (threads, key_work, is_limit) in [
        (8, [1_000, 1_000], true),
        (8, [1_000, 100], false),
        (8, [400, 400], false),
        (2, [1_000, 1_000], false),
    ] {
        for connections in [8, 48] {
            let mut node = Node::new(2, threads, connections);
            node.load(200);
            node.key_work = key_work.into();
            node.run(10_000);
            let is_told = node.balancer.limited_at().is_some();
            assert_eq!(is_told, is_limit, "{threads} {key_work:?} {connections}");
        }
    }
}

#[test]
fn the_other_policies_ignore_the_load() {
    for (policy, used) in [
        (Policy::Stay, vec![0, 1]),
        (Policy::Spare, vec![2, 3]),
        (Policy::Rotate, vec![2, 3]),
    ] {
        let mut node = Node::new(2, 8, 4);
        node.balancer.set_policy(policy);
        node.load(4);
        node.run(2 * node.balancer.interval().as_millis() as u64);
        assert_eq!(node.used_threads(), used, "{policy:?}");
    }
}
