//! Measures the overlays in simulated rings: large ones for proximity, and smaller ones for silent
//! failures and for the length of sessions.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use latency::Latencies;
use proto::codec::kind;
use proto::kademlia::KademliaConfig;
use proto::message::LookupMode;
use reporting::Hops;

use super::{Measured, OVERLAYS, Overlay, page};
use crate::churn::ring::Churned;
use crate::churn::{Law, Sessions, Setting};
use crate::papers::chapter::{Chapter, Gate};
use crate::ring_net::{Notice, Plan, Traffic, Variant};

/// One simulated ring.
#[derive(Clone, Copy)]
struct Run {
    overlay: Overlay,
    setting: Setting,
    variant: Variant,
    /// Whether it has all modes of lookups, and then recursive ones for which new links cost nothing.
    is_full: bool,
}

/// The chapters, each with the ways whose histograms the page shows.
pub(super) fn chapters(nodes: u32, lookups: u64) -> Result<Vec<(Chapter, Vec<Measured>)>> {
    let large = |overlay: Overlay| Run::new(overlay, nodes, lookups);
    let small = |overlay: Overlay| Run {
        is_full: false,
        ..Run::new(overlay, (nodes / 20).max(100), lookups / 2)
    };
    let on_plane = |overlay| large(overlay).with(|it| it.variant.is_plane = true);
    let silent = |overlay| small(overlay).with(|it| it.setting.notice = Notice::Keepalive);
    let waiting = |overlay| silent(overlay).with(|it| it.variant.lacks_hedges = true);
    let lasting = |minutes: f64| {
        let median = Duration::from_secs_f64(minutes * 60.0);
        OVERLAYS.map(|overlay| small(overlay).with(|it| it.setting.sessions.median = median))
    };
    let chord = [false, true].map(Overlay::chord);
    let [plane, pairs, failures, sessions] = measure_all(&[
        chord.map(on_plane).to_vec(),
        OVERLAYS.map(large).to_vec(),
        [&chord.map(waiting)[..], &OVERLAYS.map(silent)].concat(),
        SESSION_MINUTES.map(lasting).concat(),
    ])?;
    let few = small(chord[0]).setting.nodes;
    let title = format!("{few} simulated nodes that fall silent");
    Ok(vec![
        proximity(
            "simulated",
            &format!("{nodes} simulated nodes"),
            PAIRS,
            (0.7, nodes),
            pairs,
        ),
        proximity(
            "plane",
            &format!("{nodes} simulated nodes on a plane"),
            PLANE,
            (0.85, nodes),
            plane,
        ),
        (page::chapter("silent", &title, SILENT, &failures), failures),
        (
            page::sessions(few, &SESSION_MINUTES, SESSIONS, &sessions),
            Vec::new(),
        ),
    ])
}

/// A chapter whose gates compare Chord with and without proximity.
fn proximity(
    kind: &str,
    title: &str,
    about: &str,
    (median_max, nodes): (f64, u32),
    all: Vec<Measured>,
) -> (Chapter, Vec<Measured>) {
    let (free, ways): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|it| it.name.ends_with(FREE_LINKS));
    let mut chapter = page::chapter(kind, title, about, &ways);
    chapter
        .tables
        .push(page::table(&format!("{kind}-free-links"), FREE, &free));
    // Among fewer nodes a lookup has few hops, and the new link of its answer takes most of its time.
    let judged = [("", &ways), (FREE_LINKS, &free)]
        .into_iter()
        .skip(usize::from(nodes < JUDGED_NODES_MIN));
    for (suffix, ways) in judged {
        let [plain, near] = [&ways[0], &ways[1]];
        let name = |what: &str| format!("Chord{suffix}: {what}");
        chapter.gates.extend([
            Gate::at_most(
                name("median, by proximity over plain"),
                near.ms(50.0) / plain.ms(50.0),
                median_max,
            ),
            Gate::at_most(
                name("p99, by proximity over plain"),
                near.ms(99.0) / plain.ms(99.0),
                1.0,
            ),
            Gate::at_most(
                name("upkeep, by proximity over plain"),
                near.upkeep / plain.upkeep,
                1.5,
            ),
            Gate::at_least(
                name("right by proximity, in percent"),
                near.right_percent,
                99.9,
            ),
        ]);
    }
    (chapter, ways)
}

/// Measures groups of runs on all shards. Each group gets its ways in the order of its runs.
fn measure_all<const N: usize>(groups: &[Vec<Run>; N]) -> Result<[Vec<Measured>; N]> {
    let runs = Vec::from_iter((0..N).flat_map(|at| groups[at].iter().map(move |it| (at, it))));
    let next = AtomicUsize::new(0);
    let work = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let taken = numbers.map_while(|number| Some((number, runs.get(number)?.1)));
        Vec::from_iter(taken.map(|(number, run)| {
            let ways = run.measure();
            for way in ways.iter().flatten() {
                let (median, p99) = (way.ms(50.0), way.ms(99.0));
                eprintln!(
                    "ring {} of {}: {}: median {median:.0} ms, p99 {p99:.0} ms, \
                     upkeep {:.0} B/s, {:.2} % right",
                    number + 1,
                    runs.len(),
                    way.name,
                    way.upkeep,
                    way.right_percent
                );
            }
            (number, ways)
        }))
    };
    let threads = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(THREADS_MAX);
    let mut done = thread::scope(|scope| {
        let workers = Vec::from_iter((0..threads).map(|_| scope.spawn(work)));
        Vec::from_iter(
            workers
                .into_iter()
                .flat_map(|it| it.join().expect("a simulation has ended")),
        )
    });
    done.sort_by_key(|it| it.0);
    let mut measured = std::array::from_fn(|_| Vec::new());
    for (number, ways) in done {
        Vec::extend(&mut measured[runs[number].0], ways?);
    }
    Ok(measured)
}

impl Run {
    const fn new(overlay: Overlay, nodes: u32, lookups: u64) -> Self {
        let sessions = Sessions {
            median: Duration::from_secs(600),
            law: Law::Exponential,
        };
        Self {
            overlay,
            setting: Setting {
                sessions,
                notice: Notice::AtOnce,
                nodes,
                lookups,
                seed: 1,
                model: false,
            },
            variant: Variant {
                has_proximity: overlay.has_proximity,
                ..Variant::PRODUCTION
            },
            is_full: true,
        }
    }

    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn measure(&self) -> Result<Vec<Measured>> {
        let plan = Plan {
            kademlia: self.overlay.is_kademlia.then(KademliaConfig::default),
            handshakes: HANDSHAKE_ROUND_TRIPS,
            ..Plan::production(self.setting.seed)
        };
        let mut ring = Churned::new(&self.setting, plan, self.variant);
        ring.run(if self.is_full {
            LARGE_WARM_UP
        } else {
            SMALL_WARM_UP
        });
        let suffix = if self.variant.lacks_hedges {
            ", no hedges"
        } else {
            ""
        };
        let has_modes = self.is_full && !self.variant.is_plane;
        let modes = if has_modes {
            self.overlay.modes()
        } else {
            &[LookupMode::Recursive]
        };
        let mut ways = Vec::new();
        for mode in modes {
            ways.push(self.look_up(&mut ring, (*mode, suffix), HANDSHAKE_BYTES)?);
        }
        if self.is_full {
            ring.net.set_handshakes(0);
            ways.push(self.look_up(&mut ring, (LookupMode::Recursive, FREE_LINKS), 0)?);
        }
        Ok(ways)
    }

    fn look_up(
        &self,
        ring: &mut Churned,
        (mode, suffix): (LookupMode, &str),
        handshake_bytes: u64,
    ) -> Result<Measured> {
        let (began, nodes) = (ring.net.now(), f64::from(self.setting.nodes));
        let [figures, _] = ring.measure(mode, nodes * LOOKUPS_PER_NODE, &mut |_| {});
        let (mut latencies, mut counts) = (Latencies::default(), [0; 256]);
        for (ms, hops) in figures.took.iter().zip(&figures.hops) {
            latencies.record_answers(u64::from(*ms).max(1) * 1_000_000, 1);
            counts[usize::from(*hops)] += 1;
        }
        let (name, traffic) = (self.overlay.name(mode) + suffix, ring.net.traffic());
        let upkeep = Traffic::sum(traffic.upkeep()).bytes + traffic.handshakes[0] * handshake_bytes;
        let sent = [traffic.upkeep(), traffic.lookups()].into_iter().flatten();
        let hop_kinds = [kind::FIND_SUCCESSOR, kind::NEXT_HOP].map(kind::name);
        let hops: u64 = sent
            .filter(|it| hop_kinds.contains(it.0))
            .map(|it| it.1.messages)
            .sum();
        Ok(Measured {
            latencies,
            hops: Hops::of(&name, &counts, 0, 0).unwrap_or_default(),
            right_percent: figures.correct_percent(),
            upkeep: upkeep as f64 / nodes / (ring.net.now() - began).as_secs_f64(),
            replayed: None,
            messages: Some([
                Traffic::sum(traffic.lookups()).messages as f64 / figures.lookups as f64,
                100.0 * traffic.hedges as f64 / hops.max(1) as f64,
            ]),
            round_trip: ring.net.median_round_trip(),
            name,
        })
    }
}

/// TCP, TLS and the Hellos, and the bytes that both sides of a real link send for them.
const HANDSHAKE_ROUND_TRIPS: u32 = 3;
const HANDSHAKE_BYTES: u64 = 3_600;
/// The time of churn before the lookups. The first choice of all fingers takes about two minutes.
const LARGE_WARM_UP: Duration = Duration::from_secs(180);
const SMALL_WARM_UP: Duration = Duration::from_secs(600);
/// The size from which the bounds hold even if new links cost their handshakes.
const JUDGED_NODES_MIN: u32 = 10_000;
const LOOKUPS_PER_NODE: f64 = 0.05;
const SESSION_MINUTES: [f64; 3] = [60.0, 10.0, 2.0];
/// A large ring takes over a gigabyte.
const THREADS_MAX: usize = 4;
const FREE_LINKS: &str = ", free links";

const PAIRS: &str = "The nodes have the default settings with one virtual node: 16 successors, fingers of base 16, k = 20, α = 3. \
    One-way delays are exponential over the pairs, with a mean of 50 ms. A new link costs three round trips and \
    3,600 bytes. Nodes are killed and replaced after a median of ten minutes, and their links end at once. \
    The lookups begin after three minutes of churn, and each node makes one every 20 s, so caches stay cold. \
    A right lookup names the true owner within 5 s. Upkeep counts frames and handshakes, with those of joins and probes.";
const FREE: &str = "The same rings afterwards, when new links cost neither time nor bytes. This shows the effect of distance alone.";
const PLANE: &str = "The same with nodes at random points of a square. The delay is their distance, with a mean of 50 ms.";
const SILENT: &str = "The same as the first simulation, after ten minutes of churn, but nodes fall silent instead of being killed. \
    Their links end after 8 to 10 s, and a dial fails after 2 s. The simulated nodes lack the failure detector of real ones.";
const SESSIONS: &str = "The same as the first simulation, after ten minutes of churn, with three median lengths of sessions.";
