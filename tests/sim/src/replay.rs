//! Repeats a run of `loadgen churn` with simulated nodes: the same nodes start and end at the same
//! times, and as many requests ask for random positions. Its hops are a forecast for the real run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::random::Dice;
use proto::kademlia::KademliaConfig;
use proto::message::LookupMode;
use proto::peer::NodeName;
use reporting::{ChurnEvent, Delays, Hops, RingMode, RingSettings, Summary};

use crate::churn::{self, Figures};
use crate::ring_net::{Delay, Ended, Notice, Plan, RingNet, Variant, exponential};

/// The hops of each way of requests that the summary has.
pub fn hops(summary: &Summary, seed: u64) -> Result<Vec<Hops>> {
    Ok(run(summary, seed)?
        .ways
        .iter()
        .filter_map(Way::hops)
        .collect())
}

/// The hops and latencies of all requests together.
pub(crate) fn figures(summary: &Summary, seed: u64) -> Result<Figures> {
    Ok(run(summary, seed)?.figures)
}

fn run(summary: &Summary, seed: u64) -> Result<Replay> {
    let churn = summary.churn.as_ref().context("the run had no churn")?;
    let settings = churn.ring.as_ref();
    let settings = settings.context("the summary does not have the settings of the ring")?;
    let joins = churn.events.iter().filter(|event| event.what == "join");
    let names = summary.targets.iter().chain(joins.map(|event| &event.node));
    let nodes = names.map(|name| NodeName::parse(name));
    let nodes: Vec<NodeName> = nodes.collect::<Result<_, _>>()?;
    ensure!(!nodes.is_empty(), "the run had no nodes");
    let mut replay = Replay::new(summary, settings, nodes.clone(), seed);
    for event in &churn.events {
        replay.ask_until(replay.begin + Duration::from_secs_f64(event.at_s.max(0.0)));
        replay.carry_out(event, &nodes)?;
    }
    replay.ask_until(replay.begin + Duration::from_secs_f64(summary.wall_s));
    replay.net.run_to(replay.net.now() + PATIENCE);
    replay.count();
    Ok(replay)
}

struct Replay {
    net: RingNet,
    dice: Dice,
    ways: Vec<Way>,
    /// Mean seconds between two requests.
    pause_s: f64,
    next: Duration,
    /// The start of the measured part.
    begin: Duration,
    /// The way of each lookup that has not ended.
    asked: BTreeMap<u64, usize>,
    paused: BTreeSet<u32>,
    figures: Figures,
}

/// Requests that find the owner in the same way.
struct Way {
    name: String,
    /// Their number in the real run.
    count: u64,
    /// Number of answers, by the number of nodes contacted.
    rpcs: Vec<u64>,
    cached: u64,
    dead_met: u64,
}

impl Replay {
    /// Starts the nodes that were there from the beginning. They have the age of the real ones when
    /// the measured part begins.
    fn new(summary: &Summary, ring: &RingSettings, nodes: Vec<NodeName>, seed: u64) -> Self {
        let mut plan = Plan {
            successors: ring.successors,
            vnodes: ring.virtual_nodes.max(1),
            finger_bits: ring.finger_bits,
            interval: Duration::from_millis(ring.stabilize_interval_ms),
            delay: Delay::Uniform(DELAY),
            kademlia: ring.kademlia.map(|it| KademliaConfig {
                k: it.k,
                alpha: it.alpha,
                refresh: Duration::from_millis(it.refresh_ms),
            }),
            ..Plan::production(seed)
        };
        delay_like(&mut plan, &ring.delays, &nodes);
        if ring.without_shortcuts {
            (plan.direct, plan.arcs_max) = (false, 0);
        }
        let count = u32::try_from(summary.targets.len()).unwrap_or(u32::MAX);
        let variant = Variant {
            has_proximity: RingMode::of(summary).is_some_and(|it| it.has_proximity),
            ..Variant::default()
        };
        let mut net = RingNet::named(plan, &ring.name, nodes).with(variant);
        let age_ms = summary.started_unix_ms.saturating_sub(ring.started_unix_ms);
        let age = Duration::from_millis(age_ms).clamp(AGE_MIN, AGE_MAX);
        let begin = net.now() + age;
        for node in 0..count {
            net.start(node, if node == 0 { &[] } else { &[0] });
            net.run_to(net.now() + START_PAUSE);
        }
        let ways: Vec<Way> = summary.hops.iter().map(Way::of).collect();
        let requests: u64 = ways.iter().map(|way| way.count).sum();
        Self {
            net,
            dice: Dice::new(!seed),
            ways,
            pause_s: summary.wall_s / requests.max(1) as f64,
            next: begin.saturating_sub(
                Duration::try_from_secs_f64(summary.workload.warmup_s)
                    .unwrap_or_default()
                    .max(WARM_UP),
            ),
            begin,
            asked: BTreeMap::new(),
            paused: BTreeSet::new(),
            figures: Figures::default(),
        }
    }

    /// Lets time run to `until`, with requests at random times.
    fn ask_until(&mut self, until: Duration) {
        while self.next < until {
            self.net.run_to(self.next);
            self.ask();
            self.count();
            let pause = self.pause_s * exponential(&mut self.dice);
            self.next += Duration::from_secs_f64(pause);
        }
        self.net.run_to(until);
    }

    fn ask(&mut self) {
        let asker = self.net.any_member();
        let Some(asker) = asker.filter(|asker| !self.paused.contains(asker)) else {
            return;
        };
        let all: u64 = self.ways.iter().map(|way| way.count).sum();
        let mut drawn = self.dice.share() * all as f64;
        let way = self.ways.iter().position(|way| {
            drawn -= way.count as f64;
            drawn < 0.0
        });
        if let Some(way) = way {
            let mode = self.ways[way].mode();
            let target = self.net.any_position();
            let ticket = self.net.look_by(mode, asker, 0, target, PATIENCE);
            self.asked.insert(ticket, way);
        }
    }

    /// Counts the lookups that have ended, except for those of the warm-up.
    fn count(&mut self) {
        while let Some(ended) = self.net.poll_ended() {
            let way = self.asked.remove(&ended.ticket);
            if let Some(way) = way.filter(|_| ended.began >= self.begin) {
                self.ways[way].count(&ended);
                churn::ring::count(&mut self.figures, &ended);
            }
        }
    }

    fn carry_out(&mut self, event: &ChurnEvent, nodes: &[NodeName]) -> Result<()> {
        let node = (0..).zip(nodes).find(|(_, it)| it.as_str() == event.node);
        let (node, _) = node.with_context(|| format!("{} was no target", event.node))?;
        match event.what.as_str() {
            "kill" => self.net.crash(node, Notice::AtOnce),
            "stop" | "leave" => self.net.leave(node, Notice::AtOnce),
            "pause" => {
                self.net.pause(node);
                self.paused.insert(node);
            }
            "resume" => {
                self.net.resume(node, false);
                self.paused.remove(&node);
            }
            "start" | "join" => {
                // A real node that comes back has left the ring by now.
                if event.what == "start" {
                    self.net.crash(node, Notice::AtOnce);
                }
                let count = u32::try_from(nodes.len())?;
                let others: Vec<u32> = (0..count).filter(|other| *other != node).collect();
                self.net.start(node, &others);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Gives the plan the emulated delays of real nodes.
fn delay_like(plan: &mut Plan, delays: &[Delays], nodes: &[NodeName]) {
    let Some(first) = delays.first() else { return };
    let jitter = Duration::from_millis(first.jitter_ms);
    let distance = |from: usize, to: &NodeName| {
        let listed = delays.get(from).and_then(|it| {
            it.round_trips_ms
                .iter()
                .find(|(name, _)| name == to.as_str())
        });
        (Duration::from_millis(listed.map_or(2 * first.one_way_ms, |it| it.1)) / 2 + DELAY)
            .saturating_sub(jitter)
    };
    plan.distances = (0..nodes.len())
        .map(|from| nodes.iter().map(|to| distance(from, to)).collect())
        .collect();
    // TCP, TLS and the Hellos.
    (plan.delay, plan.handshakes) = (Delay::UpTo(2 * jitter), 3);
}

impl Way {
    fn of(measured: &Hops) -> Self {
        Self {
            name: measured.way.clone(),
            count: measured.rpcs.iter().map(|bar| bar.count).sum(),
            rpcs: vec![0; 256],
            cached: 0,
            dead_met: 0,
        }
    }

    fn mode(&self) -> LookupMode {
        match self.name.as_str() {
            "recursive" => LookupMode::Recursive,
            "iterative" => LookupMode::Iterative,
            _ => LookupMode::Cached,
        }
    }

    fn count(&mut self, ended: &Ended) {
        if let Ok(found) = &ended.result {
            self.rpcs[usize::from(found.route.rpcs)] += 1;
            self.cached += u64::from(found.route.cached);
            self.dead_met += u64::from(found.route.timeouts);
        }
    }

    fn hops(&self) -> Option<Hops> {
        Hops::of(&self.name, &self.rpcs, self.cached, self.dead_met)
    }
}

/// Mean delay of a message between processes of one host that has other work.
const DELAY: Duration = Duration::from_micros(500);

/// How long a request may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// Requests before the measured part, which fill the caches.
const WARM_UP: Duration = Duration::from_secs(2);

/// A ring that is older than this has settled.
const AGE_MAX: Duration = Duration::from_secs(600);
const AGE_MIN: Duration = Duration::from_secs(5);

/// Time between the starts of two nodes.
const START_PAUSE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use reporting::{Churn, HopCount};

    use super::*;

    fn summary(nodes: u16, ends: &[(f64, &str)]) -> Summary {
        let targets: Vec<String> = (1..=nodes)
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let event = |&(at_s, what): &(f64, &str)| ChurnEvent {
            at_s,
            node: targets[1].clone(),
            what: what.to_owned(),
        };
        let rpcs = vec![HopCount {
            hops: 1,
            count: 6_000,
        }];
        Summary {
            wall_s: 60.0,
            started_unix_ms: 600_000,
            hops: vec![Hops {
                way: "recursive".to_owned(),
                rpcs,
                ..Hops::default()
            }],
            churn: Some(Churn {
                events: ends.iter().map(event).collect(),
                ring: Some(RingSettings {
                    kademlia: None,
                    delays: Vec::new(),
                    name: "dev".to_owned(),
                    successors: 4,
                    finger_bits: 1,
                    without_shortcuts: false,
                    virtual_nodes: 1,
                    stabilize_interval_ms: 1_000,
                    started_unix_ms: 0,
                }),
                ..Churn::default()
            }),
            targets,
            ..Summary::default()
        }
    }

    #[test]
    fn without_events_it_is_the_forecast_of_the_still_ring() {
        use crate::still_ring::{Forecast, Setup, StillRing};
        let summary = summary(16, &[]);
        let names = summary
            .targets
            .iter()
            .map(|it| NodeName::parse(it).unwrap());
        let setup = Setup::of_nodes("dev", 1, 4);
        let still = Forecast::of(&mut StillRing::new(setup, names.collect())).mean();
        let moving = hops(&summary, 1).unwrap().remove(0);
        assert!(
            (moving.rpcs_mean / still - 1.0).abs() < 0.03,
            "{still} {moving:?}"
        );
        assert_eq!(moving.dead_met, 0);
    }

    #[test]
    fn a_node_ends_and_comes_back() {
        // Of two nodes, each is asked for its own keys in half of the lookups. While one is away,
        // the other owns all keys.
        let ends = [(10.0, "kill"), (40.0, "start"), (41.0, "ready")];
        let hops = hops(&summary(2, &ends), 1).unwrap().remove(0);
        assert!((5_500..6_500).contains(&hops.count()), "{hops:?}");
        assert!((hops.percent(0) - 75.0).abs() < 3.0, "{hops:?}");
    }

    #[test]
    fn a_new_node_joins() {
        let mut summary = summary(1, &[]);
        let join = ChurnEvent {
            at_s: 30.0,
            node: "127.0.0.1:9".to_owned(),
            what: "join".to_owned(),
        };
        summary.churn.as_mut().unwrap().events.push(join);
        // One node owns all keys. Of two, each is asked for its own keys in half of the lookups.
        let hops = hops(&summary, 1).unwrap().remove(0);
        assert!((hops.percent(0) - 75.0).abs() < 3.0, "{hops:?}");
    }
}
