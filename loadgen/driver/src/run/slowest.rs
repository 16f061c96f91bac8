//! Keeps the slowest requests of one thread. A request that is too quick for them costs one comparison.

use proto::message::Route;
use reporting::slowest::{SLOWEST_MAX, SlowRequest, key_text, rounded};

use super::recorder::Way;
use super::window::Pending;
use crate::workload::Kind;
use crate::workload::dataset::Dataset;

#[derive(Default)]
pub(super) struct Slowest {
    /// Up to twice as many as are wanted, so that they seldom have to be ranked.
    ended: Vec<Ended>,
    /// Enough requests have waited for longer than this.
    floor_ns: u64,
}

#[derive(Clone, Copy)]
struct Ended {
    pending: Pending,
    waited_ns: u64,
    outcome: &'static str,
    route: Option<Route>,
}

impl Slowest {
    /// Notes a request that has ended at `now_ns`.
    #[inline]
    pub(super) fn note(
        &mut self,
        pending: &Pending,
        outcome: &'static str,
        route: Option<Route>,
        now_ns: u64,
    ) {
        let waited_ns = now_ns.saturating_sub(pending.intended_ns);
        if waited_ns > self.floor_ns {
            self.keep(Ended {
                pending: *pending,
                waited_ns,
                outcome,
                route,
            });
        }
    }

    #[cold]
    fn keep(&mut self, ended: Ended) {
        self.ended.push(ended);
        if self.ended.len() == 2 * SLOWEST_MAX {
            let slowest_first = |it: &Ended| std::cmp::Reverse(it.waited_ns);
            let (_, next, _) = self
                .ended
                .select_nth_unstable_by_key(SLOWEST_MAX, slowest_first);
            self.floor_ns = next.waited_ns;
            self.ended.truncate(SLOWEST_MAX);
        }
    }

    /// The requests in no order, among them the slowest. The measured part began at `begin_ns`, and `name_of` knows
    /// the targets by their numbers.
    pub(super) fn requests(
        &self,
        begin_ns: u64,
        data: &Dataset,
        name_of: impl Fn(usize) -> Option<String>,
    ) -> Vec<SlowRequest> {
        let ms = |ns: u64| (ns / 1_000) as f64 / 1e3;
        let request = |ended: &Ended| {
            let (pending, kind) = (&ended.pending, ended.pending.request.kind);
            let end_ns = pending.intended_ns + ended.waited_ns;
            let is_lookup = matches!(kind, Kind::Lookup(_));
            SlowRequest {
                due_s: rounded(pending.intended_ns.saturating_sub(begin_ns) as f64 / 1e9),
                latency_ms: ms(ended.waited_ns),
                service_ms: end_ns.checked_sub(pending.sent_ns).map(ms),
                kind: Kind::NAMES[kind.index()].to_owned(),
                mode: is_lookup.then(|| Way::NAMES[Way::of(kind) as usize].to_owned()),
                outcome: ended.outcome.to_owned(),
                repeated: pending.is_repeat,
                node: pending.target.and_then(|it| name_of(it.into())),
                key: key_text(&data.key(pending.request.key)),
                hops: ended.route.map(|it| it.rpcs),
                timeouts: ended.route.map(|it| it.timeouts),
                event_s: None,
                event: None,
            }
        };
        self.ended.iter().map(request).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Request;
    use crate::workload::dataset::Data;
    use crate::workload::keyspace::Popularity;
    use crate::workload::payload::ValueSizes;

    #[test]
    fn a_request_has_its_times_node_key_and_route() {
        let data = Dataset::new(&Data {
            keys: 9,
            popularity: Popularity::Uniform,
            data_seed: 1,
            sizes: ValueSizes::Fixed(8),
            ttl_s: 0,
        });
        let request = Request {
            kind: Kind::Lookup(proto::message::LookupMode::Iterative),
            key: 7,
            sequence: 0,
            bytes: 0,
        };
        let (mut slowest, mut pending) =
            (Slowest::default(), Pending::new(request, 3_000_000, true));
        slowest.note(&pending, "never sent", None, 4_000_000);
        (pending.sent_ns, pending.target) = (5_000_000, Some(2));
        let route = Route {
            rpcs: 3,
            timeouts: 1,
            cached: false,
        };
        slowest.note(&pending, "late", Some(route), 9_500_000);
        let unsent = SlowRequest {
            due_s: 0.002,
            latency_ms: 1.0,
            kind: "lookup".to_owned(),
            mode: Some("iterative".to_owned()),
            outcome: "never sent".to_owned(),
            key: key_text(&data.key(7)),
            ..SlowRequest::default()
        };
        let late = SlowRequest {
            latency_ms: 6.5,
            service_ms: Some(4.5),
            outcome: "late".to_owned(),
            node: Some("db2".to_owned()),
            hops: Some(3),
            timeouts: Some(1),
            ..unsent.clone()
        };
        let name_of = |number| Some(format!("db{number}"));
        assert_eq!(slowest.requests(1_000_000, &data, name_of), [unsent, late]);
    }

    #[test]
    fn the_slowest_are_kept_in_bounded_memory_whatever_their_order() {
        let request = Request {
            kind: Kind::Get,
            key: 0,
            sequence: 0,
            bytes: 0,
        };
        for step in [1, 7_919, 10_006] {
            let mut slowest = Slowest::default();
            for number in 1..10_007 {
                let now_ns = number * step % 10_007;
                slowest.note(&Pending::new(request, 0, true), "answered", None, now_ns);
                assert!(slowest.ended.len() < 2 * SLOWEST_MAX);
            }
            let first_ns = 10_007 - SLOWEST_MAX as u64;
            let kept = slowest.ended.iter().filter(|it| it.waited_ns >= first_ns);
            assert_eq!(kept.count(), SLOWEST_MAX);
        }
    }
}
