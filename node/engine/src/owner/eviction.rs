//! Eviction. Only the owner of a slot evicts, by a delete that goes to the log and to the replicas.
//!
//! A shard that is nearly full sends a *demand* to each owner of its records, itself among them, for
//! a share of the excess. Each owner chooses from a sample of the values that this shard has copies of.
//! A copy that is not in sync does not count: it may be full of values that are evicted already.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use proto::key::Key;
use proto::message::Request;
use proto::message::stream::Evict;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use redis_commands::change::Target as _;
use storage::pool::EVICT_PERCENT;
use storage::store::record::Record;
use storage::store::{Eviction, ScanCursor, Store};
use storage::wal::names::Lsn;

use super::Owner;
use super::recency::Recency;
use super::txn::Txn;

#[derive(Debug, Default)]
pub(crate) struct Evictor {
    pub(super) policy: Eviction,
    pub(crate) recency: Recency,
    /// The positions at which the next samples for demands and for victims begin.
    cursors: [ScanCursor; 2],
    /// The bytes of the longest write that has had to wait since the last demand.
    needed: u64,
    /// While memory is short: the time of the last progress, and the number of removals by then.
    stuck: Option<(Duration, u32)>,
    /// Whether the last sample had a value that may be evicted.
    has_candidates: bool,
    demand_at: Duration,
    floors_at: Duration,
    /// Writes wait until then, because a replica is full.
    held_until: Duration,
    /// The position of the last eviction for each shard of each host, in the log and in the streams.
    last_evictions: BTreeMap<(NodeName, u8), (Lsn, u64)>,
    /// The demands to send to other hosts. The slot selects the shard that receives one.
    pub(crate) demands: Vec<(NodeName, Slot, Evict)>,
}

impl Evictor {
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.policy != Eviction::None
    }

    /// Whether a write of so many bytes has to wait for evictions.
    pub(super) fn must_wait(&mut self, bytes: usize, store: &Store, now: Duration) -> bool {
        now < self.held_until
            || excess(store, bytes as u64, HOLD_PERCENT) > 0 && self.will_free(bytes, store, now)
    }

    /// Asks for room for a write. Returns false if evictions will not free any.
    pub(super) fn will_free(&mut self, bytes: usize, store: &Store, now: Duration) -> bool {
        self.needed = self.needed.max(bytes as u64);
        self.is_on() && excess(store, self.needed, EVICT_PERCENT) > 0 && !self.is_stuck(now)
    }

    pub(super) fn poll_timeout(&self, store: &Store) -> Option<Duration> {
        self.is_on().then(|| {
            if excess(store, self.needed, EVICT_PERCENT) > 0 {
                self.demand_at.min(self.floors_at)
            } else {
                self.floors_at
            }
        })
    }

    fn is_stuck(&self, now: Duration) -> bool {
        self.stuck
            .is_some_and(|(since, _)| since + STUCK_TIMEOUT <= now)
    }
}

impl Owner {
    /// Logs the floors when they are due, and asks for evictions if memory is short.
    pub(super) fn handle_eviction_timeout(&mut self, now: Now) {
        let Self {
            evictor,
            shard,
            replica,
            ..
        } = self;
        evictor.recency.fit(shard.store().len());
        if evictor.floors_at <= now.mono {
            evictor.floors_at = now.mono + FLOORS_INTERVAL;
            if shard.is_serving() {
                replica.log_floors(shard);
            }
            if evictor.demand_at + STUCK_TIMEOUT < now.mono {
                evictor.stuck = None;
                evictor.last_evictions.clear();
            }
        }
        let store = shard.store();
        if now.mono < evictor.demand_at || excess(store, evictor.needed, EVICT_PERCENT) == 0 {
            return;
        }
        let needed = std::mem::take(&mut evictor.needed);
        evictor.stuck = evictor
            .stuck
            .filter(|(_, moves)| !evictor.has_candidates || *moves == store.moves())
            .or(Some((now.mono, store.moves())));
        evictor.demand_at =
            now.mono + DEMAND_INTERVAL * if evictor.is_stuck(now.mono) { 25 } else { 1 };
        let step = store.cache_limit() / 50;
        let bytes =
            excess(store, needed, EVICT_PERCENT).clamp(step.min(DEMAND_BYTES_MIN), step + needed);
        let is_urgent = excess(store, 0, HOLD_PERCENT) > 0;
        if shard.is_serving() && self.may_evict {
            self.demand_evictions(bytes, is_urgent, now);
        }
    }

    /// Divides the bytes among the owners of a sample of this shard's values.
    fn demand_evictions(&mut self, bytes: u64, is_urgent: bool, now: Now) {
        let (own, mut cursor, mut shares, mut total) = (
            self.replica.places().name.clone(),
            self.evictor.cursors[0],
            BTreeMap::new(),
            0,
        );
        self.sample_values(&mut cursor, now, |record| {
            let slot = record.key.slot();
            let owner = if self.serves(|| slot) {
                Some(&own)
            } else {
                self.replica.share(slot).and_then(|it| it.followed())
            };
            if let Some(host) = owner.filter(|_| total < SAMPLE_MIN) {
                shares
                    .entry((host.clone(), slot.shard(self.replica.shards_of(host))))
                    .or_insert((slot, 0))
                    .1 += 1;
                total += 1;
            }
            total == SAMPLE_MIN
        });
        self.evictor.cursors[0] = cursor;
        self.evictor.has_candidates = total > 0;
        for ((host, _), (slot, share)) in shares {
            let evict = Evict {
                bytes: u32::try_from(bytes * share / total as u64).unwrap_or(u32::MAX),
                shards: self.config.shards,
                is_urgent: is_urgent && host != own,
            };
            if host == own {
                self.handle_demand(&own, self.config.shard, evict, now);
            } else {
                self.evictor.demands.push((host, slot, evict));
            }
        }
    }

    /// Evicts for a shard of a host, unless that shard has not seen the last evictions yet.
    pub(crate) fn handle_demand(&mut self, host: &NodeName, shard: u8, evict: Evict, now: Now) {
        let requester = (host.clone(), shard);
        let is_early = self
            .evictor
            .last_evictions
            .get(&requester)
            .is_some_and(|(lsn, sent)| {
                self.shard.committed() < self.shard.appended().min(*lsn)
                    || self.replica.is_lagging(host, *sent)
            });
        let evicted = self.counters.evicted;
        if !is_early && self.evictor.is_on() && self.may_evict {
            for key in self.choose_victims(&requester, evict, now) {
                let (request, probe) = (Request::delete(key), self.shard.prepare(&key));
                if self.can_run(&request, probe, now)
                    && Txn::new(self, &request, probe, now).delete().is_ok()
                {
                    self.counters.evicted += 1;
                }
            }
        }
        let has_evicted = self.counters.evicted > evicted;
        if has_evicted {
            self.evictor
                .last_evictions
                .insert(requester, (self.shard.appended(), self.replica.last_sent()));
        }
        if evict.is_urgent && (is_early || has_evicted) {
            self.evictor.held_until = now.mono + 2 * DEMAND_INTERVAL;
        }
    }

    fn choose_victims(
        &mut self,
        (host, shard): &(NodeName, u8),
        evict: Evict,
        now: Now,
    ) -> Vec<Key> {
        let (mut cursor, mut found, mut found_bytes, wanted) =
            (self.evictor.cursors[1], Vec::new(), 0, evict.bytes as usize);
        let places = self.replica.places();
        let is_own = *host == places.name;
        self.sample_values(&mut cursor, now, |record| {
            let slot = record.key.slot();
            if self.serves(|| slot)
                && slot.shard(evict.shards) == *shard
                && (is_own || self.replica.is_in_sync(slot, host))
            {
                let probe = self.shard.store().probe(&record.key);
                let age =
                    match self.evictor.policy {
                        Eviction::VolatileTtl => u64::MAX - record.expiry_ms,
                        _ => self.evictor.recency.idle_ms(probe, now).min(
                            now.wall_ms.saturating_sub(
                                record.version.wall_ms().saturating_sub(STAMP_LEAD_MS),
                            ),
                        ),
                    };
                if self
                    .shard
                    .pending()
                    .last_write(probe, &record.key)
                    .is_none()
                {
                    let bytes = record.content_bytes() + RECORD_BYTES;
                    found_bytes += bytes;
                    found.push((Reverse(age), record.version.stamp, bytes, record.key));
                }
            }
            found_bytes >= wanted * SAMPLES_PER_VICTIM && found.len() >= SAMPLE_MIN
        });
        self.evictor.cursors[1] = cursor;
        let (most, mut freed) = (found.len().div_ceil(SAMPLES_PER_VICTIM / 2), 0);
        if most < found.len() {
            found.select_nth_unstable(most);
            found.truncate(most);
        }
        found.sort_unstable();
        found
            .into_iter()
            .take_while(|it| {
                freed += it.2;
                freed - it.2 < wanted
            })
            .map(|it| it.3)
            .collect()
    }

    /// Visits the next values that the policy may evict, until `visit` has enough, and each at most once.
    fn sample_values(
        &self,
        cursor: &mut ScanCursor,
        now: Now,
        mut visit: impl FnMut(&Record<'_>) -> bool,
    ) {
        let (start, mut visits, mut has_enough, mut has_wrapped) =
            (cursor.place(), 0, false, false);
        while !has_enough && visits < VISITS_MAX && !(has_wrapped && cursor.place() >= start) {
            let next = self.shard.store().scan(*cursor, now.wall_ms, |record| {
                visits += 1;
                if record.value.is_some() && self.evictor.policy.may_evict(record.expiry_ms) {
                    has_enough |= visit(record);
                }
            });
            has_enough |= has_wrapped && next.is_none();
            has_wrapped |= next.is_none();
            *cursor = next.unwrap_or_default();
        }
    }
}

/// The bytes above a part of the cap, with a further write and the pages that it may need.
fn excess(store: &Store, more: u64, percent: u64) -> u64 {
    let cap = store.cache_limit();
    (store.bytes_used() + store.promised_growth() + more + (cap / 8).min(64 << 10))
        .saturating_sub(cap / 100 * percent)
}

/// About the memory of a record besides its value and name.
pub(super) const RECORD_BYTES: usize = 90;
const HOLD_PERCENT: u64 = 97;
const DEMAND_INTERVAL: Duration = Duration::from_millis(4);
/// Memory is freed in pages.
const DEMAND_BYTES_MIN: u64 = 32 << 10;
const FLOORS_INTERVAL: Duration = Duration::from_secs(1);
/// Writes are refused when no record was removed for this time.
const STUCK_TIMEOUT: Duration = Duration::from_secs(1);
const SAMPLES_PER_VICTIM: usize = 10;
const SAMPLE_MIN: usize = 64;
const VISITS_MAX: usize = 16 * 1024;
/// The version tells the age of a value that another host has served so far. It may be ahead by this time.
const STAMP_LEAD_MS: u64 = 1_000;
