//! Collects the answers of the nodes and makes the view from them. It knows no terminal, no network
//! and no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::operators::member::{PeerStatus, RingMember};
use serde::Deserialize;

use super::questions::Reading;
use super::rates::Rates;
use super::view::{Answer, Host, Slots, View};
use crate::failure::Failure;
use crate::inspect::ring::{check, is_inside, shares};

/// The fields of `/status` that the view needs.
#[derive(Clone, PartialEq, Debug, Deserialize)]
pub(super) struct NodeStatus {
    pub(super) name: String,
    ring: String,
    successors: usize,
    memory: Memory,
    records: u64,
    copies: Slots,
    peers: Vec<PeerStatus>,
}

#[derive(Clone, Copy, PartialEq, Debug, Deserialize)]
struct Memory {
    store_bytes: u64,
    store_bytes_max: u64,
}

/// The state of the command: the latest answers and the selection.
#[derive(Debug)]
pub(super) struct Watch {
    given: String,
    /// The last answer of the node, and its time.
    last: Option<(Duration, Latest)>,
    trouble: Option<String>,
    rates: Rates,
    /// The name of the selected host. Its row moves when other hosts come and go.
    selected: Option<String>,
}

/// The parts of the last answer that the view needs.
#[derive(Debug)]
struct Latest {
    status: NodeStatus,
    hosts: Vec<Host>,
    flaw: Option<String>,
    certificate_days: Option<i64>,
}

impl Watch {
    pub(super) fn new(given: &str) -> Self {
        Self {
            given: given.to_owned(),
            last: None,
            trouble: None,
            rates: Rates::default(),
            selected: None,
        }
    }

    /// Notes the answers of the node asked. If there are none, the last ones stay.
    pub(super) fn handle_reading(&mut self, reading: Result<Box<Reading>, Failure>, now: Duration) {
        let reading = match reading {
            Ok(reading) => *reading,
            Err(failure) => {
                self.trouble = Some(failure.message);
                return;
            }
        };
        self.trouble = None;
        let end_s = reading.metrics.certificate_end_s;
        let days = end_s.map(|end_s| ((end_s - reading.time.as_secs_f64()) / DAY_S).floor() as i64);
        self.rates.handle_metrics(reading.metrics, now);
        let flaw = match check(&reading.members, reading.status.successors) {
            Ok(verdict) => verdict.first_flaw().map(str::to_owned),
            Err(failure) => Some(failure.message),
        };
        let latest = Latest {
            hosts: hosts(&reading.members, &reading.status),
            status: reading.status,
            flaw,
            certificate_days: days.filter(|days| *days < NEAR_DAYS),
        };
        self.last = Some((now, latest));
    }

    /// Moves the selection by `step` rows. The first step selects the first or the last host.
    pub(super) fn select(&mut self, step: isize) {
        let Some((_, latest)) = &self.last else {
            return;
        };
        let last = latest.hosts.len().saturating_sub(1);
        let next = match self.selected_index(&latest.hosts) {
            Some(index) => index.saturating_add_signed(step).min(last),
            None if step > 0 => 0,
            None => last,
        };
        self.selected = latest.hosts.get(next).map(|host| host.name.clone());
    }

    fn selected_index(&self, hosts: &[Host]) -> Option<usize> {
        let selected = self.selected.as_ref()?;
        hosts.iter().position(|host| host.name == *selected)
    }

    pub(super) fn view(&self, now: Duration) -> View {
        let node = self.last.as_ref().map(|(_, latest)| &latest.status.name);
        // A paused node still accepts connections, so that its failure comes only with the timeout.
        let is_late = self.last.as_ref().is_some_and(|(at, _)| *at + LATE < now);
        let late = is_late.then(|| "the node is slow or paused".to_owned());
        View {
            node: node.unwrap_or(&self.given).clone(),
            trouble: self.trouble.clone().or(late),
            answer: self.last.as_ref().map(|(at, latest)| {
                let age = now.saturating_sub(*at);
                self.answer(latest, age)
            }),
        }
    }

    fn answer(&self, latest: &Latest, age: Duration) -> Answer {
        let status = &latest.status;
        Answer {
            age_s: age.as_secs(),
            ring: status.ring.clone(),
            flaw: latest.flaw.clone(),
            selected: self.selected_index(&latest.hosts),
            hosts: latest.hosts.clone(),
            records: status.records,
            memory: status.memory.store_bytes,
            memory_max: status.memory.store_bytes_max,
            slots: status.copies,
            certificate_days: latest.certificate_days,
            loads: self.rates.loads(),
            threads: self.rates.threads(),
            history: self.rates.history(),
        }
    }
}

/// The hosts of `members` in the order of the circle. A host with several members has the place of
/// the first one.
fn hosts(members: &[RingMember], asked: &NodeStatus) -> Vec<Host> {
    let mut shares = shares(members.iter().filter(|member| is_inside(member))).into_iter();
    let mut hosts: Vec<Host> = Vec::new();
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    for member in members {
        let place = *places.entry(&member.node).or_insert(hosts.len());
        if place == hosts.len() {
            let mut peers = asked.peers.iter();
            let peer = peers.find(|peer| peer.node == member.node);
            let own = member.host.as_ref();
            hosts.push(Host {
                name: member.node.clone(),
                is_asked: member.node == asked.name,
                state: member.host_state().to_owned(),
                share: 0.0,
                zone: own.and_then(|own| own.zone.clone()),
                records: own.map(|own| own.records),
                memory: own.map(|own| own.store_bytes),
                rtt_us: peer.map(|peer| peer.rtt_us),
            });
        }
        if is_inside(member) {
            hosts[place].share += shares.next().unwrap_or(0.0);
        }
    }
    hosts
}

/// The age from which figures are marked as old, even if the node may still answer.
const LATE: Duration = Duration::from_secs(3);

const DAY_S: f64 = 86_400.0;

/// The end of the certificates is shown when it is this near. The alarm in
/// `deploy/prometheus-rules.yml` has the same limit.
const NEAR_DAYS: i64 = 14;

#[cfg(test)]
pub(super) mod tests {
    use engine::operators::member::HostStatus;

    use super::super::metrics::tests::reads;
    use super::*;
    use crate::inspect::ring::member;

    const STATUS: &str = r#"{"name":"n64:1","ring":"test","successors":16,
        "memory":{"store_bytes":3145728,"store_bytes_max":67108864},"records":42,
        "copies":{"slots_served":8192,"slots_unserved":7,"slots_lacking":5},
        "peers":[{"node":"n2:1","rtt_us":300,"rto_us":50000}]}"#;

    /// A member of a host that has answered.
    fn host(id: u8, records: u64, member: RingMember) -> RingMember {
        let host = Some(HostStatus {
            state: "ready".into(),
            zone: Some(format!("rack-{id}")),
            records,
            store_bytes: 3_145_728,
            ..HostStatus::default()
        });
        RingMember { host, ..member }
    }

    /// The answers of the first node in a ring of three, which own about a half and two quarters.
    fn reading(reads_until_now: u64) -> Result<Box<Reading>, Failure> {
        Ok(Box::new(Reading {
            status: serde_json::from_str(STATUS).unwrap(),
            members: vec![
                host(64, 42, member(64, 192, &[128, 192])),
                host(128, 43, member(128, 64, &[192, 64])),
                member(192, 128, &[64, 128]),
            ],
            metrics: reads(1, [reads_until_now; 3]),
            time: Duration::from_secs(2_000_000 - 3 * 86_400 - 5),
        }))
    }

    /// A ring with two nodes that show their figures, and one that does not.
    pub(in super::super) fn watch() -> Watch {
        let mut watch = Watch::new("127.0.0.1:7601");
        watch.handle_reading(reading(0), secs(0));
        watch.handle_reading(reading(20), secs(1));
        watch
    }

    pub(in super::super) fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn hosts_have_only_figures_that_are_known() {
        let answer = watch().view(secs(1)).answer.unwrap();
        let records: Vec<_> = answer.hosts.iter().map(|host| host.records).collect();
        assert_eq!(records, [Some(42), Some(43), None]);
        let zones = answer.hosts.iter().map(|host| host.zone.as_deref());
        assert_eq!(
            zones.collect::<Vec<_>>(),
            [Some("rack-64"), Some("rack-128"), None]
        );
        let shares: Vec<_> = answer.hosts.iter().map(|host| host.share).collect();
        let wanted = [127.0, 64.0, 64.0].map(|part| part / 255.0);
        let mut pairs = shares.iter().zip(wanted);
        assert!(
            pairs.all(|(share, wanted)| (share - wanted).abs() < 1e-6),
            "{shares:?}"
        );
        assert_eq!((answer.flaw, answer.certificate_days), (None, Some(3)));
        assert_eq!(answer.loads[0].per_s, Some(20.0));
    }

    #[test]
    fn the_last_figures_stay_while_the_node_is_silent() {
        let mut watch = watch();
        let failure = Failure::usage("no connection");
        watch.handle_reading(Err(failure), secs(9));
        let view = watch.view(secs(9));
        assert_eq!(view.trouble.as_deref(), Some("no connection"));
        let answer = view.answer.unwrap();
        assert_eq!((answer.age_s, answer.records), (8, 42));
        watch.handle_reading(reading(30), secs(10));
        assert_eq!(watch.view(secs(13)).trouble, None);
        assert!(watch.view(secs(14)).trouble.is_some(), "a paused node");
    }

    #[test]
    fn the_selection_stays_with_its_host_and_inside_the_table() {
        let mut watch = watch();
        let mut selected = |step| {
            watch.select(step);
            watch.view(secs(1)).answer.unwrap().selected
        };
        assert_eq!(selected(1), Some(0));
        assert_eq!(selected(-1), Some(0));
        assert_eq!(
            (selected(1), selected(1), selected(1)),
            (Some(1), Some(2), Some(2))
        );
        let mut smaller = reading(0).unwrap();
        smaller.members.remove(0);
        watch.handle_reading(Ok(smaller), secs(2));
        assert_eq!(watch.view(secs(2)).answer.unwrap().selected, Some(1));
    }

    #[test]
    fn before_the_first_answer_there_is_only_the_address() {
        let mut watch = Watch::new("127.0.0.1:7601");
        watch.select(1);
        let view = watch.view(secs(0));
        assert_eq!((view.node.as_str(), view.answer), ("127.0.0.1:7601", None));
    }
}
