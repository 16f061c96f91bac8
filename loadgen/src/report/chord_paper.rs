//! Shows the hops of a run with churn beside those of the simulator and of the Chord paper. A figure
//! of the paper appears only if the ring routes as the paper's did for that figure.
//!
//! Reference: Stoica et al., *Chord: a scalable peer-to-peer lookup protocol for Internet
//! applications*, 2003, section VI-E.

use std::fmt::Write as _;

use crate::report::{Churn, Hops, RingSettings, Summary};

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
pub fn path_expected(nodes: f64) -> f64 {
    nodes.max(1.0).log2() / 2.0
}

/// The mean number of members during a run.
#[must_use]
pub fn nodes_mean(summary: &Summary) -> f64 {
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
    let nodes = nodes_mean(summary);
    let expected = path(summary, churn).map_or_else(String::new, |path| {
        format!("; ½·log2 N is {path:.2} forwards")
    });
    let mut text = format!(
        "\nhops with {nodes:.1} nodes on average{expected}\n\
         {:<12} {:>9} {:>9} {:>10} {:>9}\n",
        "mean", "forwards", "rpcs", "simulated", "differs",
    );
    for hops in &summary.hops {
        let Hops {
            way,
            forwards_mean,
            rpcs_mean,
            simulated,
            ..
        } = hops;
        let _ = write!(text, "{way:<12} {forwards_mean:>9.3} {rpcs_mean:>9.3}");
        if let Some(simulated) = simulated {
            let away = (rpcs_mean / simulated.rpcs_mean - 1.0) * 100.0;
            let _ = write!(text, " {:>10.3} {away:>+7.1} %", simulated.rpcs_mean);
        }
        text.push('\n');
    }
    if let Some(rows) = rows(summary, churn, nodes) {
        text += "\nbeside Table III of the Chord paper, whose nodes stabilise every 30 s and do not \
                 retry\n";
        let _ = writeln!(
            text,
            "{:<12} {:>5} {:>9} {:>15} {:>6} {:>13} {:>9} {:>13}",
            "",
            "nodes",
            "leaves/s",
            "leaves/N/round",
            "path",
            "/ (½·log2 N)",
            "timeouts",
            "failures/10k",
        );
        rows.iter().for_each(|row| row.write(&mut text));
    }
    text
}

/// A line of the comparison with Table III.
struct Row<'a> {
    name: &'a str,
    nodes: f64,
    leaves_per_s: f64,
    /// Time between two stabilisations of a node.
    round_s: f64,
    path: f64,
    timeouts: f64,
    failures: f64,
}

impl Row<'_> {
    fn write(&self, text: &mut String) {
        let _ = writeln!(
            text,
            "{:<12} {:>5.0} {:>9.3} {:>15.5} {:>6.2} {:>13.2} {:>9.3} {:>13.1}",
            self.name,
            self.nodes,
            self.leaves_per_s,
            self.leaves_per_s * self.round_s / self.nodes,
            self.path,
            self.path / path_expected(self.nodes),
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
        path: hops.forwards_mean,
        timeouts: hops.dead_met as f64 / hops.count() as f64,
        failures: missed as f64 * 1e4 / asked.max(1) as f64,
    });
    let papers = TABLE_3.map(|(leaves_per_s, path, timeouts, failures)| Row {
        name: "paper",
        nodes: 1_000.0,
        leaves_per_s,
        round_s: 30.0,
        path,
        timeouts,
        failures,
    });
    Some(ours.chain(papers).collect())
}

const SHORT_LIST_MAX: u8 = 2;
const TABLE_3_SUCCESSORS: u8 = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{ChurnEvent, IntervalStats, OperationStats};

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
                ["½·log2 N is", "Table III"].map(|it| text.contains(it)),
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
            "recursive        0.600     1.500      1.400    +7.1 %",
            "recursive       16     0.100         0.00625   0.60          0.30     0.050",
            "paper         1000     0.400         0.01200   4.06          0.81     0.460",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
        assert!(
            text.lines().all(|line| line.chars().count() <= 100),
            "{text}"
        );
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
