//! The hosts of the ring with their slots and records, one row for each.

use std::collections::{BTreeMap, BTreeSet};

use engine::operators::member::{HostReport, HostStatus, RingMember};
use files::utc;

use super::{Reports, share};
use crate::table;

/// A table of the hosts in the order of their first members. `-` is a figure that is not known.
pub(super) fn render(members: &[RingMember], reports: &Reports) -> String {
    let down = reports.down(members);
    let lacks_hosts = reports.copies_left(members).is_some();
    let mut seen = down.clone();
    let first = members.iter().filter(|member| seen.insert(&member.node));
    let rows = first.map(|it| {
        row(
            &it.node,
            it.host_state(),
            it.host.as_ref(),
            reports,
            lacks_hosts,
        )
    });
    let rows = rows.chain(
        down.iter()
            .map(|host| row(host, "down", None, reports, lacks_hosts)),
    );
    let head = [
        "HOST",
        "STATE",
        "ZONE",
        "SLOTS",
        "UNSERVED",
        "LACKING",
        "RECORDS",
        "SENT",
        "BYTES_SENT",
        "SKEW_MS",
        "IN_DOUBT",
        "REPLICATION",
        "MEMORY",
        "CERT_END",
    ];
    table::render(head, rows)
}

/// A table of the hosts with their parts of the circle.
pub(super) fn render_shares(members: &[RingMember]) -> String {
    let row = |(host, share): (&str, f64)| {
        let own = members.iter().filter(|member| member.node == host);
        [
            host.to_owned(),
            format!("{:.1} %", share * 100.0),
            phases(own),
        ]
    };
    let rows = share::of_hosts(members).into_iter().map(row);
    table::render(["HOST", "SHARE", "PHASES"], rows)
}

/// The number of members in each phase: `joining 2, member 30`.
pub(super) fn phases<'a>(members: impl IntoIterator<Item = &'a RingMember>) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for member in members {
        *counts.entry(&member.phase).or_default() += 1;
    }
    let parts = counts
        .iter()
        .map(|(phase, count)| format!("{phase} {count}"));
    parts.collect::<Vec<_>>().join(", ")
}

/// The number of slots in doubt, and the hosts that they wait for.
pub(crate) fn doubt(members: &[RingMember]) -> (u64, Vec<&str>) {
    let hosts = || members.iter().filter_map(|member| member.host.as_ref());
    let awaited: BTreeSet<_> = hosts()
        .flat_map(|it| &it.awaited)
        .map(String::as_str)
        .collect();
    let slots = hosts()
        .map(|it| it.slots_in_doubt)
        .fold(0, u64::saturating_add);
    (slots, Vec::from_iter(awaited))
}

fn row(
    name: &str,
    state: &str,
    host: Option<&HostStatus>,
    reports: &Reports,
    lacks_hosts: bool,
) -> [String; 14] {
    let figure = |field: fn(&HostStatus) -> u64| {
        host.map_or_else(|| "-".to_owned(), |host| field(host).to_string())
    };
    let reported = |show: fn(&HostStatus, &HostReport) -> String| {
        host.zip(reports.0.get(name))
            .map_or_else(|| "-".to_owned(), |(host, report)| show(host, report))
    };
    let zone = host.map_or_else(|| reports.missed(name)?.zone.clone(), |it| it.zone.clone());
    [
        name.to_owned(),
        state.to_owned(),
        zone.unwrap_or_else(|| "-".to_owned()),
        figure(|host| host.slots_served),
        figure(|host| host.slots_unserved),
        match lacks_hosts {
            true => figure(|host| host.slots_lacking.max(host.slots_served)),
            false => figure(|host| host.slots_lacking),
        },
        figure(|host| host.records),
        figure(|host| host.records_sent),
        figure(|host| host.bytes_sent),
        figure(|host| host.clock_skew_ms),
        figure(|host| host.slots_in_doubt),
        reported(|_, it| it.replication.to_string()),
        reported(|host, it| {
            format!(
                "{}%",
                host.store_bytes.saturating_mul(100) / it.memory_max.max(1)
            )
        }),
        reported(|_, it| format!("{:.10}", utc::show(it.certificate_end_s))),
    ]
}

#[cfg(test)]
mod tests {
    use super::super::check::tests::member;
    use super::*;

    #[test]
    fn each_host_has_one_row() {
        let mut ring = [member(1, 3, &[2]), member(2, 1, &[3]), member(3, 2, &[1])];
        ring[0].host = Some(HostStatus {
            state: "claiming".into(),
            zone: Some("east".into()),
            slots_served: 5,
            slots_unserved: 2,
            slots_lacking: 3,
            records: 40,
            records_sent: 6,
            bytes_sent: 70,
            clock_skew_ms: 8,
            slots_in_doubt: 1,
            ..HostStatus::default()
        });
        let name = ring[0].node.clone();
        ring[1].node = name;
        ring[2].phase = "unreachable".into();
        let text = render(&ring, &Reports::default());
        let rows = text.lines().skip(1).map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            words.join(" ")
        });
        let rows: Vec<String> = rows.collect();
        assert_eq!(
            rows,
            [
                "n1:1 claiming east 5 2 3 40 6 70 8 1 - - -",
                "n3:1 unreachable - - - - - - - - - - - -"
            ]
        );
    }
}
