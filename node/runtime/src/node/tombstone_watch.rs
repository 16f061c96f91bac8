//! Counts the tombstones that the shards have dropped early while a copy may lack them, and warns of
//! these. A dropped tombstone brings its value back only if a copy that still has the value is merged.
//!
//! The node judges all its drops together, as an owner and as a replica, and whatever has caused them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use engine::cluster::roster::Roster;
use engine::operators::{AdminAnswer, AdminRequest};
use files::config::Minority;
use storage::store::Eviction;
use tokio::sync::watch;

use super::control::{Call, Health};
use super::store_watch::is_in_sync;
use super::{NoAnswer, Node, roster};

/// The state of all shards at one look.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shards {
    /// The tombstones dropped since the start, also while the logs were read.
    dropped: u64,
    has_met_others: bool,
    has_given_up: bool,
    logs_memberships: bool,
    mirrors: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Hosts {
    /// Whether the roster remembers another host, even one that is gone.
    has_others: bool,
    is_any_missing: bool,
    is_any_down: bool,
}

/// Whether a copy may lack the dropped tombstones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Risk {
    None,
    Present,
    /// No copy lacks them once every owner has had its replicas in sync.
    UntilInSync,
    /// The node cannot tell yet.
    Unknown,
}

/// The verdicts on the drops. A drop without a verdict is open.
#[derive(Debug, Default)]
struct Ledger {
    judged: u64,
    counted: u64,
    batch: Option<Batch>,
}

/// The oldest open drops.
#[derive(Debug)]
struct Batch {
    upto: u64,
    since: Instant,
    /// The hosts that have been in sync since. A comparison takes a slot out of sync for a moment, so a
    /// healthy ring may never show all its hosts in sync at once.
    in_sync: BTreeSet<String>,
}

/// Judges the new drops after each look at the shards.
pub(super) async fn run(node: &Node, mut looks: watch::Receiver<Shards>) -> Infallible {
    let mut ledger = Ledger::default();
    let (mut told, mut tell_at, mut survey_at) = (0, Instant::now(), Instant::now());
    let mut has_reassured = false;
    while looks.changed().await.is_ok() {
        let (shards, current) = (*looks.borrow_and_update(), node.current());
        let config = &current.config;
        if shards.dropped > ledger.judged {
            let hosts = roster::with(node, |roster, _| Hosts::of(roster)).await;
            let risk = hosts.map_or(Risk::Unknown, |hosts| {
                Risk::of(shards, hosts, config.minority, config.eviction)
            });
            ledger.look(shards.dropped, risk, Instant::now());
            if risk == Risk::UntilInSync && Instant::now() >= survey_at {
                if let Ok(hosts) = survey(node).await {
                    ledger.confirm(&hosts);
                }
                survey_at = Instant::now() + SURVEY_PAUSE;
            }
            node.risky_drops.store(ledger.counted, Ordering::Relaxed);
        }
        // A cache drops tombstones all the time, and more memory would not change that.
        if config.eviction != Eviction::None {
            continue;
        }
        if ledger.judged > ledger.counted && !std::mem::replace(&mut has_reassured, true) {
            tracing::info!("dropping tombstones early is harmless while no copy lacks them");
        }
        if ledger.counted > told && Instant::now() >= tell_at {
            tracing::warn!(
                count = ledger.counted - told,
                "tombstones had no room, and a copy may lack them, so deleted values may come back: \
                 bring all hosts in sync, or raise memory_max"
            );
            (told, tell_at) = (ledger.counted, Instant::now() + WARNING_PAUSE);
        }
    }
    std::future::pending().await
}

/// Whether each host of the ring has the replicas of all its slots in sync. A replica cannot tell that
/// from its own state.
async fn survey(node: &Node) -> Result<BTreeMap<String, bool>, NoAnswer> {
    let answer = node.ask(0, |reply| Call::Admin(AdminRequest::Hosts, reply));
    let AdminAnswer::Ring(members) = answer.await? else {
        return Err(NoAnswer::Late);
    };
    let mut hosts = BTreeMap::new();
    for member in members {
        // Only one member of each host carries its state.
        *hosts.entry(member.node).or_default() |= member.phase == "member"
            && (member.host).is_some_and(|it| it.slots_lacking + it.slots_unserved == 0);
    }
    let own = node.current().config.advertise.to_string();
    hosts.insert(own, node.reports().await?.iter().all(is_in_sync));
    Ok(hosts)
}

impl Shards {
    pub(super) fn of(shards: &[Health]) -> Self {
        Self {
            dropped: shards.iter().map(|it| it.memory.dropped_tombstones).sum(),
            has_met_others: shards.iter().any(|it| it.has_met_others),
            has_given_up: shards.iter().any(|it| it.doubt.given_up > 0),
            logs_memberships: shards.iter().all(|it| it.protocol.logs_memberships()),
            mirrors: shards.iter().all(|it| it.protocol.mirrors()),
        }
    }
}

impl Hosts {
    fn of(roster: &Roster) -> Self {
        let remembered = roster.remembered();
        Self {
            has_others: !remembered.members.is_empty() || !remembered.gone.is_empty(),
            is_any_missing: roster.misses_hosts(),
            is_any_down: roster.down().next().is_some(),
        }
    }
}

impl Risk {
    fn of(shards: Shards, hosts: Hosts, minority: Minority, eviction: Eviction) -> Self {
        if !shards.has_met_others && !hosts.has_others && !hosts.is_any_missing {
            // The node's own log is no such copy, because it frees a value before its tombstone.
            Self::None
        } else if eviction.may_evict(0) {
            // Floors stand in for all tombstones, if the ring logs them.
            match shards.logs_memberships {
                true => Self::None,
                false => Self::Unknown,
            }
        } else if minority == Minority::Serve {
            // Every comparison merges, also with a former replica of which the node knows nothing.
            Self::Present
        } else if hosts.is_any_down || shards.has_given_up {
            // An accepted loss merges the copies, and later those of the hosts that return.
            Self::Present
        } else if shards.mirrors && !hosts.is_any_missing {
            Self::UntilInSync
        } else {
            // A node that starts does not know its protocol yet. A ring without ranks stays here.
            Self::Unknown
        }
    }
}

impl Ledger {
    /// Takes the number of all drops since the start.
    fn look(&mut self, dropped: u64, risk: Risk, now: Instant) {
        let is_overdue = (self.batch.as_ref()).is_some_and(|it| now >= it.since + PATIENCE);
        if risk == Risk::None {
            (self.judged, self.batch) = (dropped, None);
        } else if risk == Risk::Present || is_overdue {
            self.counted += dropped - self.judged;
            (self.judged, self.batch) = (dropped, None);
        } else {
            self.batch.get_or_insert(Batch {
                upto: dropped,
                since: now,
                in_sync: BTreeSet::new(),
            });
        }
    }

    /// Takes a survey that has begun after the last look.
    fn confirm(&mut self, hosts: &BTreeMap<String, bool>) {
        let Some(batch) = &mut self.batch else { return };
        let in_sync = hosts.iter().filter(|(_, is_in_sync)| **is_in_sync);
        batch.in_sync.extend(in_sync.map(|(host, _)| host.clone()));
        if hosts.keys().all(|host| batch.in_sync.contains(host)) {
            (self.judged, self.batch) = (batch.upto, None);
        }
    }
}

/// Open drops count after this time. It can be long, because copies with ranks merge only after hosts
/// have been down, and the drops count at once then.
const PATIENCE: Duration = Duration::from_secs(300);
/// A survey asks every virtual node of the ring.
const SURVEY_PAUSE: Duration = Duration::from_secs(10);
const WARNING_PAUSE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn risk(
        minority: Minority,
        eviction: Eviction,
        change: impl FnOnce(&mut Shards, &mut Hosts),
    ) -> Risk {
        let (mut shards, mut hosts) = (Shards::default(), Hosts::default());
        (
            shards.has_met_others,
            shards.logs_memberships,
            hosts.has_others,
        ) = (true, true, true);
        shards.mirrors = minority == Minority::Refuse;
        change(&mut shards, &mut hosts);
        Risk::of(shards, hosts, minority, eviction)
    }

    fn hosts(in_sync: [bool; 2]) -> BTreeMap<String, bool> {
        ["a", "b"]
            .map(String::from)
            .into_iter()
            .zip(in_sync)
            .collect()
    }

    #[test]
    fn a_ring_with_ranks_is_at_risk_while_a_merge_may_come() {
        let of =
            |change: fn(&mut Shards, &mut Hosts)| risk(Minority::Refuse, Eviction::None, change);
        assert_eq!(of(|_, _| ()), Risk::UntilInSync);
        assert_eq!(of(|_, it| it.is_any_down = true), Risk::Present);
        assert_eq!(of(|it, _| it.has_given_up = true), Risk::Present);
        assert_eq!(of(|_, it| it.is_any_missing = true), Risk::Unknown);
        assert_eq!(of(|it, _| it.mirrors = false), Risk::Unknown);
    }

    #[test]
    fn a_ring_that_merges_is_at_risk_unless_it_never_had_a_second_host() {
        let of = |has_met_others, has_others| {
            risk(Minority::Serve, Eviction::None, |shards, hosts| {
                (shards.has_met_others, hosts.has_others) = (has_met_others, has_others);
            })
        };
        assert_eq!(of(false, false), Risk::None);
        assert_eq!(
            [of(true, true), of(true, false), of(false, true)],
            [Risk::Present; 3]
        );
    }

    #[test]
    fn floors_end_the_risk_only_if_they_cover_all_values() {
        let of = |eviction, logs_memberships| {
            risk(Minority::Refuse, eviction, |shards, hosts| {
                (shards.logs_memberships, hosts.is_any_down) = (logs_memberships, true);
            })
        };
        assert_eq!(of(Eviction::AllKeysLru, true), Risk::None);
        assert_eq!(of(Eviction::AllKeysLru, false), Risk::Unknown);
        assert_eq!(of(Eviction::VolatileLru, true), Risk::Present);
    }

    #[test]
    fn hosts_confirm_one_by_one_and_only_earlier_drops() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.look(10, Risk::UntilInSync, now);
        ledger.confirm(&hosts([true, false]));
        assert_eq!(ledger.judged, 0);
        ledger.look(25, Risk::UntilInSync, now);
        ledger.confirm(&hosts([false, true]));
        assert_eq!((ledger.judged, ledger.counted), (10, 0));
        ledger.look(27, Risk::Present, now);
        assert_eq!((ledger.judged, ledger.counted), (27, 17));
    }

    #[test]
    fn drops_count_if_the_node_cannot_tell_or_a_host_stays_out_of_sync() {
        for risk in [Risk::Unknown, Risk::UntilInSync] {
            let (mut ledger, now) = (Ledger::default(), Instant::now());
            ledger.look(10, risk, now);
            ledger.confirm(&hosts([true, false]));
            ledger.look(20, risk, now + PATIENCE / 2);
            assert_eq!(ledger.counted, 0);
            ledger.look(30, risk, now + PATIENCE);
            assert_eq!(ledger.counted, 30);
        }
    }
}
