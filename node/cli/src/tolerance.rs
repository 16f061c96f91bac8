//! Tells which single host or zone may fail without a slot losing its majority, for `init` and `ring --check`.

use std::collections::{BTreeMap, BTreeSet};

use engine::operators::layout::Layout;
use proto::slot::SLOTS;

/// One sentence a line.
pub(crate) fn render(layout: &Layout<'_>) -> String {
    let mut text = verdict("host", &losses(layout, Some));
    if layout.zones.is_empty() {
        return text;
    }
    let zones = losses(layout, |host| layout.zones.get(host).copied());
    text += &verdict("zone", &zones);
    if zones.values().any(|slots| *slots > 0) {
        let wanted = layout.replication.max(3);
        text += &format!(
            "To survive any zone, keep {wanted} copies, and spread the hosts evenly over {wanted} zones.\n"
        );
    }
    let hosts = BTreeSet::from_iter(layout.members.values().copied());
    let bare = Vec::from_iter(
        hosts
            .into_iter()
            .filter(|it| !layout.zones.contains_key(it)),
    );
    if !bare.is_empty() {
        text += &format!(
            "These hosts have no zone, and are taken to fail alone: {}.\n",
            bare.join(", ")
        );
    }
    text
}

/// For each host or zone, the number of slots that lose their majority with it.
fn losses<'a>(
    layout: &Layout<'a>,
    unit_of: impl Fn(&'a str) -> Option<&'a str>,
) -> BTreeMap<&'a str, usize> {
    let mut losses = BTreeMap::new();
    for group in layout.groups() {
        let mut units = Vec::from_iter(group.hosts.iter().filter_map(|it| unit_of(it)));
        units.sort_unstable();
        for failed in units.chunk_by(PartialEq::eq) {
            let is_lost = 2 * failed.len() >= group.hosts.len();
            *losses.entry(failed[0]).or_default() += if is_lost { group.slots } else { 0 };
        }
    }
    losses
}

fn verdict(unit: &str, losses: &BTreeMap<&str, usize>) -> String {
    if losses.values().all(|slots| *slots == 0) {
        return format!("Any one {unit} may fail without a slot losing its majority.\n");
    }
    let line = |(name, slots): (&&str, &usize)| match (100 * slots).div_ceil(SLOTS.into()) {
        0 => format!("If {unit} {name} fails, no slot loses its majority.\n"),
        percent => {
            format!("If {unit} {name} fails, {slots} slots ({percent} %) lose their majority.\n")
        }
    };
    losses.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four hosts with a quarter of the circle each.
    fn said(zones: &str, replication: usize) -> String {
        let hosts = ["w", "x", "y", "z"];
        render(&Layout {
            members: (0..4).map(|it| it << 62).zip(hosts).collect(),
            zones: hosts.into_iter().zip(zones.split_whitespace()).collect(),
            replication,
            successors: 16,
        })
    }

    #[test]
    fn a_host_or_zone_may_fail_if_it_has_less_than_half_of_each_group() {
        assert_eq!(
            said("", 3),
            "Any one host may fail without a slot losing its majority.\n"
        );
        for (zones, replication, line) in [
            ("", 2, "If host w fails, 8192 slots (50 %) lose"),
            ("a a b c", 3, "Any one zone may fail"),
            ("a a b c", 4, "If zone a fails, 16384 slots (100 %) lose"),
            ("a b a b", 3, "If zone b fails, 8192 slots (50 %) lose"),
            ("a a a b", 3, "If zone b fails, no slot loses"),
            ("a b", 3, "have no zone, and are taken to fail alone: y, z."),
        ] {
            let said = said(zones, replication);
            assert!(said.contains(line), "{zones}: {said}");
        }
    }
}
