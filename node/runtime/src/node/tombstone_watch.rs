//! Counts the tombstones that the shards have dropped early while a copy may lack them, and warns of
//! these. A dropped tombstone brings its value back only if a copy that still has the value is merged.
//!
//! The node judges all its drops together, as an owner and as a replica, and whatever has caused them. In a ring
//! with ranks, a tombstone is *shared* once all hosts have been in sync after its write, and may then go. One that
//! was written while a host is down counts at once. The drops in between stay *open* until the hosts are in sync.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use engine::cluster::roster::Roster;
use engine::operators::{AdminAnswer, AdminRequest};
use files::config::Minority;
use proto::time::Now;
use storage::store::{Eviction, TombstoneTimes};
use tokio::sync::watch;

use super::control::{Call, Health};
use super::store_watch::is_in_sync;
use super::{NoAnswer, Node, roster};

/// The state of all shards at one look.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shards {
    /// The tombstones dropped since the start, also while the logs were read.
    dropped: u64,
    times: TombstoneTimes,
    bytes_used: u64,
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
    /// Since when a host is down, in milliseconds since 1970.
    down_since_ms: Option<u64>,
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

/// The verdicts on the drops.
#[derive(Debug, Default)]
struct Ledger {
    judged: u64,
    counted: u64,
    open_since: Option<Instant>,
    batch: Option<Batch>,
}

/// The drops and the tombstones up to the last mark in the stores, until they are known to be shared.
#[derive(Debug)]
struct Batch {
    upto: u64,
    /// The earliest end of those tombstones.
    end_ms: u64,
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
        // Once a host is down, it is too late to find out which tombstones it has.
        let is_early_due = shards.bytes_used >= config.memory_max / EARLY_MEMORY_PART
            && ledger.unshared_end_ms(shards) < u64::MAX
            && Instant::now() >= survey_at + EARLY_PAUSE;
        if shards.dropped > ledger.judged || is_early_due {
            let hosts = roster::with(node, |roster, now| Hosts::of(roster, now)).await;
            let risk = hosts.map_or(Risk::Unknown, |hosts| {
                let settings = (config.minority, config.eviction, config.tombstone_age);
                Risk::of(shards, hosts, settings)
            });
            ledger.look(shards, risk, Instant::now());
            let is_due = is_early_due || ledger.open_since.is_some() && Instant::now() >= survey_at;
            if risk == Risk::UntilInSync && is_due {
                if ledger.batch.is_none() {
                    ledger.begin(shards.dropped, mark(node).await);
                }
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

/// Marks the tombstones of all shards. Returns the earliest end among those that were new.
async fn mark(node: &Node) -> u64 {
    let ends = node.run_shards(|it| it.shell.input(|core, _| core.mark_tombstones()));
    // After an error, some shards may have forgotten their ends.
    ends.await.into_iter().flatten().min().unwrap_or(0)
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
            times: (shards.iter().map(|it| it.tombstone_times))
                .fold(TombstoneTimes::NONE, TombstoneTimes::join),
            bytes_used: shards.iter().map(|it| it.memory.bytes_used).sum(),
            has_met_others: shards.iter().any(|it| it.has_met_others),
            has_given_up: shards.iter().any(|it| it.doubt.given_up > 0),
            logs_memberships: shards.iter().all(|it| it.protocol.logs_memberships()),
            mirrors: shards.iter().all(|it| it.protocol.mirrors()),
        }
    }

    /// One of the dropped tombstones was written at this time or later. None ends more than `age` after its write.
    fn dropped_write_ms(self, age: Duration) -> u64 {
        let by_end_ms = self.times.dropped_end_ms.saturating_sub(millis(age));
        by_end_ms.max(self.times.dropped_version_ms)
    }
}

impl Hosts {
    fn of(roster: &Roster, now: Now) -> Self {
        let remembered = roster.remembered();
        Self {
            has_others: !remembered.members.is_empty() || !remembered.gone.is_empty(),
            is_any_missing: roster.misses_hosts(),
            down_since_ms: (roster.down_since()).map(|it| {
                now.wall_ms
                    .saturating_sub(millis(now.mono.saturating_sub(it)))
            }),
        }
    }
}

impl Risk {
    fn of(
        shards: Shards,
        hosts: Hosts,
        (minority, eviction, tombstone_age): (Minority, Eviction, Duration),
    ) -> Self {
        let is_missed = |since_ms| shards.dropped_write_ms(tombstone_age) >= since_ms;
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
        } else if hosts.down_since_ms.is_some_and(is_missed) || shards.has_given_up {
            // An accepted loss merges the copies, and later those of the hosts that return.
            Self::Present
        } else if shards.mirrors && !hosts.is_any_missing {
            Self::UntilInSync
        } else {
            // A missing host cannot tell what it has, and a node that starts does not know its protocol yet. A ring
            // without ranks stays here.
            Self::Unknown
        }
    }
}

impl Ledger {
    fn look(&mut self, shards: Shards, risk: Risk, now: Instant) {
        let is_shared = shards.times.dropped_end_ms < self.unshared_end_ms(shards);
        let is_harmless = risk == Risk::None || risk != Risk::Present && is_shared;
        if is_harmless || shards.dropped == self.judged {
            (self.judged, self.open_since) = (shards.dropped, None);
        } else if risk == Risk::Present || now >= *self.open_since.get_or_insert(now) + PATIENCE {
            self.counted += shards.dropped - self.judged;
            (self.judged, self.open_since) = (shards.dropped, None);
        }
    }

    /// The earliest end among the tombstones that are not known to be shared.
    fn unshared_end_ms(&self, shards: Shards) -> u64 {
        let marked_ms = self.batch.as_ref().map_or(u64::MAX, |it| it.end_ms);
        marked_ms.min(shards.times.new_end_ms)
    }

    fn begin(&mut self, upto: u64, end_ms: u64) {
        self.batch = Some(Batch {
            upto,
            end_ms,
            in_sync: BTreeSet::new(),
        });
    }

    /// Takes a survey that has begun after the batch.
    fn confirm(&mut self, hosts: &BTreeMap<String, bool>) {
        let Some(batch) = &mut self.batch else { return };
        let in_sync = hosts.iter().filter(|(_, is_in_sync)| **is_in_sync);
        batch.in_sync.extend(in_sync.map(|(host, _)| host.clone()));
        if hosts.keys().all(|host| batch.in_sync.contains(host)) {
            (self.judged, self.open_since) = (self.judged.max(batch.upto), None);
            self.batch = None;
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Open drops count after this time. It can be long, because copies with ranks merge only after an
/// accepted loss, and the drops count at once then.
const PATIENCE: Duration = Duration::from_secs(300);
/// A survey asks every virtual node of the ring.
const SURVEY_PAUSE: Duration = Duration::from_secs(10);
/// Without open drops, surveys pause for so much longer, and only a host that uses one part in so many of its
/// memory makes them.
const EARLY_PAUSE: Duration = Duration::from_secs(50);
const EARLY_MEMORY_PART: u64 = 8;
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
        Risk::of(shards, hosts, (minority, eviction, Duration::from_secs(60)))
    }

    /// Shards that have dropped so many tombstones, with the latest end of those, and the earliest of the new ones.
    fn dropped(dropped: u64, dropped_end_ms: u64, new_end_ms: u64) -> Shards {
        let times = TombstoneTimes {
            new_end_ms,
            dropped_end_ms,
            dropped_version_ms: 0,
        };
        Shards {
            dropped,
            times,
            ..Shards::default()
        }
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
        assert_eq!(of(|it, _| it.has_given_up = true), Risk::Present);
        assert_eq!(of(|_, it| it.is_any_missing = true), Risk::Unknown);
        assert_eq!(of(|it, _| it.mirrors = false), Risk::Unknown);
    }

    #[test]
    fn a_host_that_is_down_has_missed_only_the_later_writes() {
        let of = |version_ms, end_ms| {
            risk(Minority::Refuse, Eviction::None, |shards, hosts| {
                (hosts.is_any_missing, hosts.down_since_ms) = (true, Some(1_000));
                shards.times.dropped_version_ms = version_ms;
                shards.times.dropped_end_ms = end_ms;
            })
        };
        assert_eq!(of(999, 60_999), Risk::Unknown);
        assert_eq!([of(1_000, 2_000), of(1, 61_000)], [Risk::Present; 2]);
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
                (shards.logs_memberships, hosts.down_since_ms) = (logs_memberships, Some(0));
            })
        };
        assert_eq!(of(Eviction::AllKeysLru, true), Risk::None);
        assert_eq!(of(Eviction::AllKeysLru, false), Risk::Unknown);
        assert_eq!(of(Eviction::VolatileLru, true), Risk::Present);
    }

    #[test]
    fn hosts_confirm_one_by_one_and_only_earlier_drops() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.look(dropped(10, 10, 1), Risk::UntilInSync, now);
        ledger.begin(10, 1);
        ledger.confirm(&hosts([true, false]));
        assert_eq!(ledger.judged, 0);
        ledger.look(dropped(25, 25, 20), Risk::UntilInSync, now);
        ledger.confirm(&hosts([false, true]));
        assert_eq!((ledger.judged, ledger.counted), (10, 0));
        ledger.look(dropped(27, 27, 20), Risk::Present, now);
        assert_eq!((ledger.judged, ledger.counted), (27, 17));
    }

    #[test]
    fn shared_tombstones_may_go_however_long_a_host_is_down() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.begin(0, 1);
        ledger.confirm(&hosts([true, true]));
        for (count, passed) in [(50, 0), (99, 1), (100, 2)] {
            ledger.look(
                dropped(count, count, 100),
                Risk::Unknown,
                now + PATIENCE * passed,
            );
        }
        assert_eq!((ledger.judged, ledger.counted), (99, 0));
        ledger.look(dropped(100, 100, 100), Risk::Unknown, now + PATIENCE * 3);
        assert_eq!(ledger.counted, 1);
    }

    #[test]
    fn drops_count_if_the_node_cannot_tell_or_a_host_stays_out_of_sync() {
        for risk in [Risk::Unknown, Risk::UntilInSync] {
            let (mut ledger, now) = (Ledger::default(), Instant::now());
            ledger.look(dropped(10, 10, 1), risk, now);
            ledger.begin(10, 1);
            ledger.confirm(&hosts([true, false]));
            ledger.look(dropped(20, 20, 100), risk, now + PATIENCE / 2);
            assert_eq!(ledger.counted, 0);
            ledger.look(dropped(30, 30, 100), risk, now + PATIENCE);
            assert_eq!(ledger.counted, 30);
        }
    }
}
