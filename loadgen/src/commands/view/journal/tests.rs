//! The reports that follow from the signs of a few nodes.

use std::time::Duration;

use driver::protocol::probe::Knock;

use super::super::sight::Order;
use super::*;
use crate::commands::fleet::End;

/// The journal of three members, and a clock in seconds.
struct Ring {
    journal: Journal,
    begin: Instant,
}

impl Ring {
    fn new() -> Self {
        let (mut journal, begin) = (Journal::default(), Instant::now());
        journal.begin = Some(begin);
        (0..3).for_each(|_| journal.enrol(Stage::Member, begin));
        Self { journal, begin }
    }

    fn at(&self, seconds: u64) -> Instant {
        self.begin + Duration::from_secs(seconds)
    }

    fn see(&mut self, seconds: u64, nodes: &[usize], sign: Sign) {
        let now = self.at(seconds);
        for node in nodes {
            self.journal
                .observe(*node, now, |it| it.handle_sign(sign, now, now));
            self.journal.observe(*node, now, |it| it.handle_ready(now));
        }
    }

    /// All nodes are silent from second 10 to 13, and then these serve again.
    fn fall_silent(&mut self, knock: Knock, back: &[usize]) {
        self.see(9, &[0, 1, 2], Sign::Serves);
        self.see(10, &[0, 1, 2], Sign::Silent);
        self.journal
            .sights
            .iter_mut()
            .for_each(|it| it.knock = Some(knock));
        self.see(12, &[0, 1, 2], Sign::Silent);
        assert_eq!(self.journal.life(2), Life::Changing);
        self.see(13, back, Sign::Serves);
        self.journal.handle_time(self.at(15));
    }

    fn record(&self, planned: usize) -> Record {
        self.journal
            .record(planned, &["a", "b", "c"].map(str::to_owned), self.at(60))
    }

    fn events(&self) -> String {
        let events = self.record(0).events.into_iter();
        Vec::from_iter(events.map(|it| format!("{} {}", it.what, it.node))).join(", ")
    }
}

#[test]
fn an_event_whose_time_has_not_come_is_dropped() {
    let mut ring = Ring::new();
    for (event, fate) in [(0, ORDER_FAILED), (0, Fate::Happened), (1, ORDER_FAILED)] {
        ring.journal.settle(event, None, fate);
    }
    assert_eq!(
        ring.record(3).fates,
        [Fate::Happened, ORDER_FAILED, TOO_LATE]
    );
}

/// Regression: a leave that outlasted its request was called dropped, although the node was gone.
#[test]
fn the_record_follows_the_signs_and_not_the_commands() {
    let mut ring = Ring::new();
    for (node, recalled_at) in [None, Some(ring.begin)].into_iter().enumerate() {
        ring.journal.sights[node].order = Some(Order {
            end: End::Leave,
            event: node,
            recalled_at,
        });
    }
    ring.see(0, &[0, 1, 2], Sign::Closed);
    ring.journal.settle(0, Some(0), ORDER_FAILED);
    ring.see(0, &[0], Sign::Refuses);
    assert_eq!(ring.events(), "leave a, leave b, kill c, start a");
    let record = ring.record(0);
    assert_eq!(
        (record.fates, record.unplanned),
        (vec![Fate::Happened; 2], 1)
    );
    assert_eq!(
        record.deviations,
        [
            "a came back before its return command",
            "b did not come back after its return command",
            "c ended without an order"
        ]
    );
}

#[test]
fn a_restart_explains_only_the_retries_of_its_time_and_a_failed_start_counts() {
    let mut ring = Ring::new();
    for (seconds, sign) in [
        (10, Sign::Closed),
        (11, Sign::Refuses),
        (12, Sign::Closed),
        (20, Sign::Serves),
    ] {
        ring.see(seconds, &[0], sign);
    }
    let explained = |retry| [5, 10, 15, 25].map(|it| ring.journal.explains(retry, ring.at(it)));
    assert_eq!(explained(Retry::Refused(0)), [false, true, true, false]);
    assert_eq!(explained(Retry::Failed), [false, true, true, false]);
    assert_eq!(explained(Retry::Refused(1)), [false; 4]);
    let record = ring.record(0);
    assert_eq!(
        (record.unplanned, &*record.deviations[0]),
        (2, "a ended during its start")
    );
}

#[test]
fn a_node_has_left_only_if_it_stops_and_the_ring_retires_it() {
    let mut ring = Ring::new();
    ring.see(1, &[0], Sign::Refuses);
    ring.see(2, &[0, 1], Sign::Closed);
    assert_eq!(ring.events(), "stop a, kill b");
    assert_eq!(ring.record(0).unplanned, 2);
    [0, 1]
        .into_iter()
        .for_each(|node| ring.journal.retire(node, ring.at(4)));
    assert_eq!(ring.events(), "leave a, kill b, retired a, retired b");
    assert_eq!(ring.record(0).deviations, ["b ended without an order"]);
    ring.see(9, &[0], Sign::Serves);
    assert!(ring.events().ends_with("join a, ready a"));
}

#[test]
fn a_silence_of_all_nodes_counts_against_the_ring_unless_contact_was_lost() {
    // The last two are the numbers of ends and of sentences about an unknown cause.
    for (knock, have_kept_each_other, ends, unexplained) in [
        (Knock::Unanswered, Some(true), 0, 0),
        (Knock::NoRoute, None, 0, 0),
        (Knock::Unanswered, None, 3, 1),
        (Knock::Unanswered, Some(false), 3, 0),
        (Knock::NoRoute, Some(false), 3, 0),
        (Knock::Answered, Some(true), 3, 0),
    ] {
        let mut ring = Ring::new();
        ring.fall_silent(knock, &[0, 1, 2]);
        ring.journal
            .contact
            .handle_evidence(have_kept_each_other, Duration::from_secs(2));
        let record = ring.record(0);
        let gaps = Vec::from_iter((ends == 0).then(|| Outage::lost_contact(9.0, 4.0)));
        assert_eq!(
            (
                record.events.len(),
                record.deviations.len(),
                record.lost_contact
            ),
            (3 * ends, ends + unexplained, gaps),
            "{knock:?}, {have_kept_each_other:?}"
        );
    }
}

#[test]
fn an_end_in_the_warm_up_lies_before_the_measured_part() {
    let mut ring = Ring::new();
    ring.journal.begin = Some(ring.at(3));
    ring.see(1, &[0], Sign::Closed);
    assert!(ring.record(0).events[0].at_s < 0.0);
}

#[test]
fn a_silence_that_the_nodes_would_not_have_noticed_proves_nothing() {
    let mut ring = Ring::new();
    ring.fall_silent(Knock::Unanswered, &[0, 1, 2]);
    ring.journal
        .contact
        .handle_evidence(Some(true), Duration::from_secs(12));
    let record = ring.record(0);
    assert_eq!((record.unplanned, record.lost_contact.len()), (3, 0));
}

#[test]
fn a_node_that_stays_silent_after_a_loss_of_contact_has_ended() {
    let mut ring = Ring::new();
    ring.fall_silent(Knock::NoRoute, &[0, 1]);
    ring.journal.contact.handle_evidence(None, Duration::ZERO);
    assert_eq!(ring.events(), "pause c");
    assert_eq!(ring.journal.life(2), Life::Gone(ring.at(10)));
}
