//! Samples of the messages about the state of nodes, about scans and about reads.

use super::*;
use crate::message::health::{ClockReading, ClockState, Doubt};
use crate::message::level::{Format, FormatLevel, LevelReport};
use crate::message::peers::{Finding, Rumour, Tunnel};
use crate::message::report::{Report, Vitals};
use crate::message::round::{Confirmed, Probes, RoundAnswer, RoundProbe};
use crate::message::scan::{Listed, Page, Rank, Scan, Tally};
use crate::slot::Slot;

pub(super) fn samples() -> Vec<Message<'static>> {
    let key = Key::from_name(NAME);
    let rank = Rank::of(key.slot(), &key);
    let host = NodeName::parse("a:1").unwrap();
    let mut samples = vec![
        Message::GetClock,
        Message::Clock(ClockReading {
            host_ms: 1,
            ring_ms: 2,
            state: ClockState::Wrong,
        }),
        Message::GetDoubt,
        Message::AcceptLoss,
        Message::Doubt(Doubt {
            shards: 2,
            clock: ClockState::Right,
            slots: 5,
            without_room: 6,
            awaited: [peer(7501, 0).name().clone()].into(),
        }),
        Message::Level(LevelReport {
            format: Format::Names,
            level: FormatLevel::Compatible,
            lost: vec![peer(7501, 0).name().clone(); 2],
        }),
        Message::Scan(Scan {
            database: 0,
            kind: Default::default(),
            from: rank,
            until: Rank::END,
            count: 10,
            pattern: b"a*".to_vec(),
        }),
        Message::Page(Page {
            until: Rank::END,
            slots: vec![(
                Slot::new(9),
                Tally {
                    values: 3,
                    expiring: 1,
                },
            )],
            names: vec![
                (rank, Listed::Name(NAME.to_vec())),
                (rank, Listed::Unnamed(key)),
                (rank, Listed::Name(Vec::new())),
            ],
        }),
        Message::Probes(Probes {
            round: 1,
            slots: [0, 16_383].map(|it| (Slot::new(it), LAST_TERM)).into(),
        }),
        Message::Confirmed(Confirmed { round: 1 }),
    ];
    samples.extend(
        [(None, true), (Some(0), false)].map(|(epoch, wants_promise)| {
            Message::RoundProbe(RoundProbe {
                round: u64::MAX,
                tie: 9,
                epoch,
                wants_promise,
                wants_generation: false,
            })
        }),
    );
    samples.extend(
        [None, Some([0, 9, 64].map(Slot::new).into_iter().collect())].map(|slots| {
            Message::RoundAnswer(RoundAnswer {
                round: 1,
                tie: 2,
                shard: 3,
                shards: 4,
                epoch: Some(0),
                slots,
                has_promised: true,
                generation: None,
            })
        }),
    );
    samples.push(Message::RoundAnswer(RoundAnswer {
        round: 1,
        tie: 2,
        shard: 3,
        shards: 4,
        epoch: Some(0),
        slots: None,
        has_promised: true,
        generation: Some(crate::message::round::Generation(0x0102)),
    }));
    samples.extend([false, true].map(|is_disk_hung| {
        Message::Report(Report {
            vitals: Vitals {
                replication: 3,
                memory_max: 1 << 40,
                is_full: true,
                certificate_end_s: 7,
                is_disk_hung,
            },
            down: [host.clone()].into(),
            gone: [(host.clone(), 8)].into(),
        })
    }));
    let findings = [
        Finding::Suspect,
        Finding::Down,
        Finding::Reached(7),
        Finding::Unreached,
        Finding::OnProbation(std::time::Duration::from_secs(30)),
    ];
    samples.extend(findings.map(|finding| {
        Message::Rumour(Rumour {
            host: host.clone(),
            finding,
        })
    }));
    samples.extend(
        [
            Tunnel::Open(host.clone()),
            Tunnel::Frames(b"frames"),
            Tunnel::From(host, b"frames"),
            Tunnel::Closed,
        ]
        .map(Message::Tunnel),
    );
    samples.extend([Format::Ranks, Format::Deltas].map(|format| {
        Message::Level(LevelReport {
            format,
            level: FormatLevel::New,
            lost: Vec::new(),
        })
    }));
    samples
}

#[test]
fn a_report_arrives_with_its_lists_cut_to_their_limit() {
    let host = |port| NodeName::parse(&format!("[fd00::1]:{}", 1_000 + port)).unwrap();
    let report = |hosts: u64| {
        Message::Report(Report {
            down: (0..hosts).map(host).collect(),
            gone: (0..hosts).map(|it| (host(it), it)).collect(),
            ..Report::default()
        })
    };
    assert_eq!(decoded(&encoded(&report(3_000))), Ok(report(256)));
}

#[test]
fn the_slots_that_a_node_of_0_4_0_confirms_are_ignored() {
    let body = [1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 7, 0];
    assert_eq!(
        read(kind::CONFIRMED, &body),
        Ok(Message::Confirmed(Confirmed { round: 1 }))
    );
    assert!(read(kind::CONFIRMED, &body[..11]).is_err());
}
