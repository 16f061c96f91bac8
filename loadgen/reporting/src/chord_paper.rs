//! Shows the hops of a run with churn beside those of the simulator and of the Chord paper. A figure
//! of the paper appears only if the ring routes as the paper's did for that figure.
//!
//! Reference: Stoica et al., *Chord: a scalable peer-to-peer lookup protocol for Internet
//! applications*, 2003, section VI-E.

use std::fmt::Write as _;

use crate::{Churn, Hops, RingSettings, Summary};

/// Table III: joins a second, which are as many as leaves; mean path; mean timeouts; failures out
/// of 10,000 lookups.
pub const TABLE_3: [(f64, f64, f64, f64); 8] = [
    (0.05, 3.90, 0.05, 0.0),
    (0.10, 3.83, 0.11, 0.0),
    (0.15, 3.84, 0.16, 2.0),
    (0.20, 3.81, 0.23, 5.0),
    (0.25, 3.83, 0.30, 6.0),
    (0.30, 3.91, 0.34, 8.0),
    (0.35, 3.94, 0.42, 16.0),
    (0.40, 4.06, 0.46, 15.0),
];

/// The path length that the paper expects of a ring of so many nodes: the forwarding nodes, without
/// the owner.
#[must_use]
pub(crate) fn path_expected(nodes: f64) -> f64 {
    nodes.max(1.0).log2() / 2.0
}

/// The mean number of members during a run.
#[must_use]
pub(crate) fn nodes_mean(summary: &Summary) -> f64 {
    let living = summary.intervals.iter().filter_map(|second| second.nodes);
    let count = living.clone().count().max(1) as f64;
    living.map(f64::from).sum::<f64>() / count
}

/// ½·log2 N, if it applies to this ring. Long successor lists shorten the path.
#[must_use]
pub fn path(summary: &Summary, churn: &Churn) -> Option<f64> {
    let ring = plain_ring(churn)?;
    (ring.successors <= SHORT_LIST_MAX).then(|| path_expected(nodes_mean(summary)))
}

/// Whether the simulator can repeat this way of finding owners. A node corrects its cache when an
/// owner refuses a request or goes down. The simulated routers do not, and so count too many hops.
pub fn can_simulate(hops: &Hops, churn: &Churn) -> bool {
    let has_caches = churn.ring.as_ref().is_some_and(|it| !it.without_shortcuts);
    !has_caches || matches!(&*hops.way, "recursive" | "iterative")
}

/// The failures of Table III, if they apply to this ring: ends a minute, and the share of the lookups. The
/// paper's nodes then end as often for each stabilisation as those of this ring.
pub(crate) fn failures_over_churn(summary: &Summary) -> Vec<(f64, f64)> {
    let ring = summary.churn.as_ref().and_then(plain_ring);
    let Some(ring) = ring.filter(|ring| ring.successors == TABLE_3_SUCCESSORS) else {
        return Vec::new();
    };
    let rounds_per_minute = 60e3 / ring.stabilize_interval_ms.max(1) as f64;
    let scale = TABLE_3_ROUND_S / TABLE_3_NODES * summary.targets.len() as f64 * rounds_per_minute;
    let row = |(leaves_per_s, _, _, failures)| (leaves_per_s * scale, failures / 1e4);
    TABLE_3.map(row).into()
}

/// The ring's settings, if it has fingers at powers of 2 and no shortcuts.
fn plain_ring(churn: &Churn) -> Option<&RingSettings> {
    let ring = churn.ring.as_ref()?;
    (ring.kademlia.is_none()
        && ring.finger_bits == 1
        && ring.without_shortcuts
        && ring.virtual_nodes <= 1)
        .then_some(ring)
}

/// The hops of a run with churn as text.
pub(crate) fn render(summary: &Summary, churn: &Churn) -> String {
    let mut text = String::new();
    let nodes = nodes_mean(summary);
    let expected = path(summary, churn).map_or_else(String::new, |path| {
        format!("; ½·log2 N + 1 is {:.2}", path + OWNER)
    });
    let _ = writeln!(text, "\nhops with {nodes:.1} nodes on average{expected}");
    means(&summary.hops, &mut text);
    omissions(summary, churn, &mut text);
    if let Some(rows) = rows(summary, churn, nodes) {
        text += "\nbeside Table III of the Chord paper, whose nodes stabilise every 30 s and do not \
                 retry;\nits path lengths get one more hop here, for the owner\n";
        let _ = writeln!(
            text,
            "{:<12} {:>5} {:>9} {:>15} {:>6} {:>17} {:>9} {:>13}",
            "",
            "nodes",
            "leaves/s",
            "leaves/N/round",
            "hops",
            "/ (½·log2 N + 1)",
            "timeouts",
            "failures/10k",
        );
        rows.iter().for_each(|row| row.write(&mut text));
    }
    text
}

/// The mean hops of each way, beside those of the simulator.
fn means(ways: &[Hops], text: &mut String) {
    let is_simulated = ways.iter().any(|hops| hops.simulated.is_some());
    let _ = write!(text, "{:<12} {:>9}", "mean", "hops");
    if is_simulated {
        let _ = write!(text, " {:>10} {:>9}", "simulated", "differs");
    }
    for hops in ways {
        let _ = write!(text, "\n{:<12} {:>9.3}", hops.way, hops.rpcs_mean);
        if let Some(simulated) = hops.simulated.as_ref().map(|it| it.rpcs_mean) {
            let _ = write!(text, " {simulated:>10.3}");
            if simulated > 0.0 {
                let _ = write!(
                    text,
                    " {:>+7.1} %",
                    (hops.rpcs_mean / simulated - 1.0) * 100.0
                );
            }
        }
    }
    text.push('\n');
}

/// Names the ways that have no simulated hops, with the reason.
fn omissions(summary: &Summary, churn: &Churn, text: &mut String) {
    let missing = summary.hops.iter().filter(|hops| hops.simulated.is_none());
    let (possible, cached) = missing.partition::<Vec<_>, _>(|hops| can_simulate(hops, churn));
    let why = match summary.failure {
        Some(_) => "the run failed",
        None => "`sim` did not repeat the run; the packages lack it",
    };
    let reasons = [
        (cached, "the simulator does not model the nodes' caches"),
        (possible, why),
    ];
    for (ways, why) in reasons.into_iter().filter(|(ways, _)| !ways.is_empty()) {
        let names = Vec::from_iter(ways.iter().map(|hops| &*hops.way)).join(", ");
        let _ = writeln!(text, "not simulated ({names}): {why}");
    }
}

/// A line of the comparison with Table III.
struct Row<'a> {
    name: &'a str,
    nodes: f64,
    leaves_per_s: f64,
    /// Time between two stabilisations of a node.
    round_s: f64,
    hops: f64,
    timeouts: f64,
    failures: f64,
}

impl Row<'_> {
    fn write(&self, text: &mut String) {
        let _ = writeln!(
            text,
            "{:<12} {:>5.0} {:>9.3} {:>15.5} {:>6.2} {:>17.2} {:>9.3} {:>13.1}",
            self.name,
            self.nodes,
            self.leaves_per_s,
            self.leaves_per_s * self.round_s / self.nodes,
            self.hops,
            self.hops / (path_expected(self.nodes) + OWNER),
            self.timeouts,
            self.failures,
        );
    }
}

/// The lookups of the run, then the paper's. `None` if the ring routes in another way.
fn rows<'a>(summary: &'a Summary, churn: &Churn, nodes: f64) -> Option<Vec<Row<'a>>> {
    let ring = plain_ring(churn).filter(|ring| ring.successors == TABLE_3_SUCCESSORS)?;
    let ends = churn.events.iter().filter(|event| event.is_end()).count();
    let counts = &summary.counts;
    let missed = counts.misdirected + counts.unanswered_lookups;
    let asked = summary.lookups() + counts.unanswered_lookups;
    let lookups = summary.hops.iter().filter(|hops| hops.way != "requests");
    let ours = lookups.map(|hops| Row {
        name: &hops.way,
        nodes,
        leaves_per_s: ends as f64 / summary.wall_s,
        round_s: ring.stabilize_interval_ms as f64 / 1e3,
        hops: hops.rpcs_mean,
        timeouts: hops.dead_met as f64 / hops.count() as f64,
        failures: missed as f64 * 1e4 / asked.max(1) as f64,
    });
    let papers = TABLE_3.map(|(leaves_per_s, path, timeouts, failures)| Row {
        name: "paper",
        nodes: TABLE_3_NODES,
        leaves_per_s,
        round_s: TABLE_3_ROUND_S,
        hops: path + OWNER,
        timeouts,
        failures,
    });
    Some(ours.chain(papers).collect())
}

/// A hop is one node contacted. The paper's path lengths leave out the last one, the owner.
const OWNER: f64 = 1.0;

const SHORT_LIST_MAX: u8 = 2;
const TABLE_3_SUCCESSORS: u8 = 20;
const TABLE_3_NODES: f64 = 1_000.0;
const TABLE_3_ROUND_S: f64 = 30.0;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChurnEvent, IntervalStats, OperationStats};

    fn ring(finger_bits: u8, successors: u8, without_shortcuts: bool) -> RingSettings {
        RingSettings {
            finger_bits,
            successors,
            without_shortcuts,
            virtual_nodes: 1,
            stabilize_interval_ms: 1_000,
            ..RingSettings::default()
        }
    }

    #[test]
    fn a_figure_of_the_paper_needs_its_routing() {
        for (ring, shown) in [
            (ring(1, 2, true), [true, false]),
            (ring(1, 20, true), [false, true]),
            (ring(1, 2, false), [false, false]),
            (ring(4, 20, true), [false, false]),
        ] {
            let churn = Churn {
                ring: Some(ring),
                ..Churn::default()
            };
            let text = render(&Summary::default(), &churn);
            assert_eq!(
                ["½·log2 N + 1 is", "Table III"].map(|it| text.contains(it)),
                shown,
                "{churn:?}"
            );
        }
    }

    #[test]
    fn a_run_stands_beside_the_paper_and_the_simulator() {
        let mut hops = Hops::of("recursive", &[10, 30, 60], 0, 5).unwrap();
        hops.simulated = Hops::of("recursive", &[0, 60, 40], 0, 0).map(Box::new);
        let kill = ChurnEvent {
            what: "kill".to_owned(),
            ..ChurnEvent::default()
        };
        let churn = Churn {
            events: vec![kill],
            ring: Some(ring(1, 20, true)),
            ..Churn::default()
        };
        let summary = Summary {
            wall_s: 10.0,
            hops: vec![hops],
            intervals: vec![IntervalStats {
                nodes: Some(16),
                ..IntervalStats::default()
            }],
            ..Summary::default()
        };
        let text = render(&summary, &churn);
        for part in [
            "recursive        1.500      1.400    +7.1 %",
            "recursive       16     0.100         0.00625   1.50              0.50     0.050",
            "paper         1000     0.400         0.01200   5.06              0.85     0.460",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(
            text.lines().all(|line| line.chars().count() <= 100),
            "{text}"
        );
    }

    #[test]
    fn the_report_says_why_hops_are_not_simulated() {
        let summary = Summary {
            hops: Vec::from_iter(Hops::of("cached", &[1, 4], 4, 0)),
            ..Summary::default()
        };
        for (without_shortcuts, why) in [(false, "caches"), (true, "the packages")] {
            let churn = Churn {
                ring: Some(ring(4, 16, without_shortcuts)),
                ..Churn::default()
            };
            let text = render(&summary, &churn);
            assert!(text.contains(why) && !text.contains("differs"), "{text}");
        }
    }

    #[test]
    fn only_lookups_count_as_failures() {
        let churn = Churn {
            ring: Some(ring(1, 20, true)),
            ..Churn::default()
        };
        let mut lookups = OperationStats {
            kind: "lookup".to_owned(),
            ..OperationStats::default()
        };
        lookups.latency.count = 965;
        let mut summary = Summary {
            hops: vec![Hops::of("cached", &[965], 0, 0).unwrap()],
            operations: vec![lookups],
            ..Summary::default()
        };
        (summary.counts.intended, summary.counts.completed) = (2_000, 1_995);
        assert_eq!(rows(&summary, &churn, 8.0).unwrap()[0].failures, 0.0);
        (
            summary.counts.unanswered_lookups,
            summary.counts.misdirected,
        ) = (35, 5);
        assert_eq!(rows(&summary, &churn, 8.0).unwrap()[0].failures, 400.0);
    }
}
