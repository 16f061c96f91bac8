//! The times during which a thread cannot reach a target. An outage begins with a dial that fails or
//! hangs while no other connection to that target is open, or with a request after which the target
//! stays silent for a deadline. It ends with the next ready connection, or the next answer.

use std::collections::BTreeMap;

use reporting::Outage;

#[derive(Default)]
pub(crate) struct Outages {
    /// By the number of the target.
    open: BTreeMap<usize, Gap>,
    /// With the time of their end.
    closed: Vec<(Gap, u64)>,
}

impl Outages {
    pub(crate) fn begin(&mut self, target: usize, gap: Gap) {
        let held_requests = gap.held_requests;
        self.open.entry(target).or_insert(gap).held_requests |= held_requests;
    }

    pub(crate) fn end(&mut self, target: usize, now_ns: u64) {
        if let Some(gap) = self.open.remove(&target)
            && self.closed.len() < OUTAGES_MAX
        {
            self.closed.push((gap, now_ns));
        }
    }

    /// The target and the reason of an outage that has not ended.
    pub(crate) fn current(&self) -> Option<String> {
        let gap = self.open.values().next()?;
        Some(format!("{}: {}", gap.target, gap.reason))
    }

    /// The parts of the outages that lie in the measured part.
    pub(crate) fn within(&self, begin_ns: u64, end_ns: u64) -> Vec<Outage> {
        let closed = self
            .closed
            .iter()
            .map(|(gap, until_ns)| (gap, end_ns.min(*until_ns)));
        let all = closed.chain(self.open.values().map(|gap| (gap, end_ns)));
        all.filter_map(|(gap, until_ns)| {
            let since_ns = gap.since_ns.max(begin_ns);
            Some(Outage {
                target: gap.target.clone(),
                start_s: (since_ns - begin_ns) as f64 / 1e9,
                length_s: until_ns.checked_sub(since_ns)? as f64 / 1e9,
                reason: gap.reason.clone(),
                held_requests: gap.held_requests,
            })
        })
        .collect()
    }
}

/// The start of an [`Outage`], on the run's clock.
pub(crate) struct Gap {
    pub(crate) target: String,
    pub(crate) since_ns: u64,
    pub(crate) reason: String,
    pub(crate) held_requests: bool,
}

/// Joins the overlapping outages of a target, which several threads or generators have seen.
pub fn join(seen: impl Iterator<Item = Outage>) -> Vec<Outage> {
    let mut seen: Vec<_> = seen.collect();
    seen.sort_by(|a, b| a.start_s.total_cmp(&b.start_s));
    let mut joined = Vec::<Outage>::new();
    for next in seen {
        match joined.iter_mut().rfind(|it| it.target == next.target) {
            Some(last) if next.start_s <= last.start_s + last.length_s => {
                last.length_s = last
                    .length_s
                    .max(next.start_s + next.length_s - last.start_s);
                last.held_requests |= next.held_requests;
            }
            _ => joined.push(next),
        }
    }
    joined
}

/// Later outages of a thread appear only as errors.
const OUTAGES_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_outages_of_one_target_are_one() {
        let outage = |(target, start_s, length_s): (&str, f64, f64)| Outage {
            target: target.to_owned(),
            start_s,
            length_s,
            ..Outage::default()
        };
        let seen = [
            ("a", 2.0, 2.0),
            ("b", 1.5, 1.0),
            ("a", 1.0, 2.0),
            ("a", 5.0, 1.0),
        ];
        let joined = [("a", 1.0, 3.0), ("b", 1.5, 1.0), ("a", 5.0, 1.0)];
        assert_eq!(join(seen.into_iter().map(outage)), joined.map(outage));
    }
}
