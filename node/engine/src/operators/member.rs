//! Members of the ring as operators see them: in `/status`, `/ring` and the commands that show
//! these.

use std::collections::BTreeMap;

use proto::message::health::{ClockState, Doubt};
use proto::message::report::Report;
use proto::message::{LATENCY_BOUNDS_US, Summary};
use proto::peer::Peer;
use serde::{Deserialize, Serialize};

/// The ring as this node's own members see it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RingStatus {
    /// Every virtual node of this node.
    pub members: Vec<RingMember>,
    /// Peers this shard has measured: smoothed round trip and timeout in microseconds.
    pub peers: Vec<PeerStatus>,
    /// Routing view epoch: grows with every change of neighbours or fingers.
    pub epoch: u64,
}

/// One member of the ring.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RingMember {
    /// Its id, 64 hexadecimal digits.
    pub id: String,
    /// The node it belongs to, `host:port`.
    pub node: String,
    /// Its index among the virtual nodes of that node.
    pub vnode: u16,
    /// `joining`, `member`, `leaving`, `left`, or `unreachable` for another node that did not
    /// answer.
    pub phase: String,
    /// Its predecessor.
    pub predecessor: Option<MemberName>,
    /// Its successor list, nearest first.
    pub successors: Vec<MemberName>,
    /// Its distinct fingers, nearest first; only known of this node's own members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fingers: Vec<MemberName>,
    /// The port of its node for clients of Redis Cluster; 0 if it has none for other hosts, or if
    /// it is not known.
    #[serde(default)]
    pub cluster_port: u16,
    /// Its node, at the first member of each node in `/ring`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostStatus>,
}

impl RingMember {
    /// The state of its node, or the phase of the member if that is not in the ring.
    #[must_use]
    pub fn host_state(&self) -> &str {
        if self.phase != "member" {
            return &self.phase;
        }
        self.host.as_ref().map_or("silent", |host| &host.state)
    }
}

/// The state and the load of a node. Its counts begin with its start.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HostStatus {
    /// `ready`, `claiming` if it does not serve all its slots yet, `in-doubt`, `wrong-clock`, or
    /// `read-only` if its log takes no writes. `/ring` shows `disk-hangs` if that is the reason.
    pub state: String,
    /// Its zone, if it has one.
    pub zone: Option<String>,
    /// Slots whose values it serves.
    pub slots_served: u64,
    /// Slots that it should serve, and does not yet.
    pub slots_unserved: u64,
    /// Slots of which some copy may lack values.
    pub slots_lacking: u64,
    /// Records held, with copies of other nodes' values.
    pub records: u64,
    /// Memory of the records, in bytes.
    pub store_bytes: u64,
    /// Records sent to other nodes that lacked them.
    pub records_sent: u64,
    /// Bytes of their values.
    pub bytes_sent: u64,
    /// The greatest difference between its clock and that of another node, in milliseconds.
    pub clock_skew_ms: u64,
    /// Clients' reads and writes by latency. Latencies that none of them had are left out.
    pub requests: Vec<RequestCount>,
    /// Slots of which it cannot tell whether it has all records.
    #[serde(default)]
    pub slots_in_doubt: u64,
    /// The hosts that these slots wait for.
    #[serde(default)]
    pub awaited: Vec<String>,
    /// Slots that another host serves, because this one has no room for them.
    #[serde(default)]
    pub slots_without_room: u64,
}

/// The fields of `host` in `/ring` that come from a node's report.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HostReport {
    /// Its own setting.
    pub replication: u8,
    /// Its setting, in bytes.
    pub memory_max: u64,
    /// The first end among its certificates, in seconds since 1970.
    pub certificate_end_s: u64,
    /// The hosts that it misses.
    pub down: Vec<String>,
    /// Sentences about this node for the operator.
    pub warnings: Vec<String>,
    /// Why running hosts may serve without it. Only the asked node tells that.
    pub exclusion: Option<String>,
    /// The facts about the hosts in `down`. Only the asked node tells them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missed: BTreeMap<String, MissedHost>,
}

/// A host that is down, as the asked node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MissedHost {
    /// The zone that it has last told.
    pub zone: Option<String>,
    /// Why it is no member although it runs; `None` if it shows no sign of life.
    pub obstacle: Option<String>,
}

impl From<&Report> for HostReport {
    fn from(report: &Report) -> Self {
        Self {
            replication: report.vitals.replication,
            memory_max: report.vitals.memory_max,
            certificate_end_s: report.vitals.certificate_end_s,
            down: report.down.iter().map(ToString::to_string).collect(),
            warnings: Vec::new(),
            exclusion: None,
            missed: BTreeMap::new(),
        }
    }
}

impl HostStatus {
    /// Adds the facts that a summary lacks.
    pub fn add_doubt(&mut self, doubt: &Doubt) {
        self.slots_in_doubt = doubt.slots;
        self.awaited = doubt.awaited.iter().map(ToString::to_string).collect();
        self.slots_without_room = doubt.without_room;
        if self.state == "read-only" {
            return;
        }
        if doubt.slots > 0 {
            self.state = "in-doubt".into();
        } else if doubt.clock == ClockState::Wrong {
            self.state = "wrong-clock".into();
        }
    }
}

/// Tells an operator about slots in doubt. It names only safe steps, unless the data `may_be_lost` and
/// no running hosts exclude this one.
#[must_use]
pub fn advise_on_doubt(
    slots: u64,
    awaited: impl IntoIterator<Item = impl ToString>,
    exclusion: Option<&str>,
    may_be_lost: bool,
) -> String {
    if let Some(why) = exclusion {
        return format!(
            "slots in doubt: {slots}, because {why}; the ring may serve without this host, so \
             correct that and give up no data"
        );
    }
    let mut hosts: Vec<_> = awaited.into_iter().map(|it| it.to_string()).collect();
    if hosts.is_empty() {
        hosts.push("the hosts that have the records".into());
    }
    let subject = if slots == 1 { "slot is" } else { "slots are" };
    let next = match may_be_lost {
        true => "only if their data is gone for good, run `chordite accept-loss`",
        false => "`chordite ring` shows their state",
    };
    format!(
        "{slots} {subject} in doubt: start or reconnect {}, and check that no data folder is empty or unmounted; {next}",
        hosts.join(", ")
    )
}

/// The number of requests up to a latency and above the next lower one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestCount {
    /// The latency in microseconds; `None` for all requests that took longer than the others.
    up_to_us: Option<u64>,
    /// Their number.
    pub count: u64,
}

impl From<&Summary> for HostStatus {
    fn from(summary: &Summary) -> Self {
        let state = if summary.refuses_writes {
            "read-only"
        } else if summary.slots_unserved > 0 {
            "claiming"
        } else {
            "ready"
        };
        let bounds = LATENCY_BOUNDS_US.into_iter().map(Some).chain([None]);
        let counts = bounds.zip(summary.requests);
        let counts = counts.map(|(up_to_us, count)| RequestCount { up_to_us, count });
        Self {
            state: state.to_owned(),
            zone: (!summary.zone.is_blank()).then(|| summary.zone.as_str().to_owned()),
            slots_served: summary.slots_served,
            slots_unserved: summary.slots_unserved,
            slots_lacking: summary.slots_lacking,
            records: summary.records,
            store_bytes: summary.store_bytes,
            records_sent: summary.records_sent,
            bytes_sent: summary.bytes_sent,
            clock_skew_ms: summary.clock_skew_ms,
            requests: counts.filter(|it| it.count > 0).collect(),
            ..Self::default()
        }
    }
}

/// A member as others name it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberName {
    /// Its id, 64 hexadecimal digits.
    pub id: String,
    /// The node it belongs to, `host:port`.
    pub node: String,
    /// Its index among the virtual nodes of that node.
    pub vnode: u16,
}

impl From<&Peer> for MemberName {
    fn from(peer: &Peer) -> Self {
        let (id, node) = (peer.id().to_string(), peer.name().to_string());
        Self {
            id,
            node,
            vnode: peer.vnode(),
        }
    }
}

/// The latency of a peer, as this shard has measured it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The peer, `host:port`.
    pub node: String,
    /// Smoothed round-trip time, microseconds.
    pub rtt_us: u64,
    /// Retransmission timeout, microseconds.
    pub rto_us: u64,
}
