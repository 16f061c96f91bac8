//! Checks that the right hosts have the copies of each key. The checks look into the stores and do
//! not rely on the reports of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use proto::id::Id;
use proto::key::Key;
use proto::message::copies::Entry;
use proto::peer::Peer;
use proto::slot::Slot;
use storage::store::record::is_expired;

use super::coverage::RarePath;
use super::held::held_in;
use super::node_events::NodeState;
use super::run::Run;
use super::setup::{COMPARE_INTERVAL, Setup};
use super::world::World;

/// The records in the stores of nodes.
pub(super) struct Copies {
    /// The records of each node that have not ended by the clock of any host.
    lasting: BTreeMap<usize, BTreeMap<Key, Entry>>,
    /// The keys of the other records. Until a host forgets such a record, it takes no older one,
    /// although that one may live longer.
    ended: BTreeSet<Key>,
}

impl Run {
    /// The records that these nodes have now.
    pub(super) fn copies(&self, nodes: &[usize]) -> Copies {
        let books = self.history.hosts.iter().enumerate();
        let clocks = books.map(|(node, book)| book.wall.latest(self.world.clocks(node).wall_ms));
        let latest_ms = clocks.max().unwrap_or(0);
        let mut copies = Copies {
            lasting: BTreeMap::new(),
            ended: BTreeSet::new(),
        };
        let is_up = |node: &&usize| self.world.state(**node) == NodeState::Serving;
        for &node in nodes.iter().filter(is_up) {
            let entries = self.held(node).into_iter();
            let entries = entries.map(|(key, copied)| (key, copied.entry));
            let (ended, lasting): (Vec<_>, Vec<_>) =
                entries.partition(|(_, entry)| is_expired(entry.end_ms, latest_ms));
            copies.ended.extend(ended.into_iter().map(|(key, _)| key));
            copies.lasting.insert(node, lasting.into_iter().collect());
        }
        copies
    }

    /// Waits until the hosts that should have a key have the same version of it. If one of them has
    /// forgotten its record, it takes an older one that lives longer at the next comparison.
    pub(super) fn check_copies(&mut self, survivors: &[usize]) -> Result<(), String> {
        self.await_copies(survivors, Self::find_difference, COMPARISON_INTERVALS)
    }

    /// Waits until the records of all hosts that should have a key also have the same end, and no
    /// other host has the key. That takes several comparisons.
    pub(super) fn check_rest(&mut self, survivors: &[usize]) -> Result<(), String> {
        let before = self.copies(survivors);
        self.await_copies(survivors, Self::find_misplaced, REST_INTERVALS)?;
        let after = self.copies(survivors);
        let has_less = |node: &usize| after.has_less(*node, &before);
        self.coverage
            .hit_if(RarePath::CopyReleased, survivors.iter().any(has_less));
        Ok(())
    }

    fn await_copies(
        &mut self,
        survivors: &[usize],
        find_fault: fn(&Self, &[usize]) -> Option<String>,
        intervals: u32,
    ) -> Result<(), String> {
        let bound = self.world.now() + COMPARE_INTERVAL * intervals;
        while let Some(fault) = find_fault(self, survivors) {
            if self.world.now() >= bound {
                return Err(fault);
            }
            self.run_to(self.world.now() + COMPARE_INTERVAL / 4)?;
        }
        Ok(())
    }

    /// A key of which the hosts that should have it have different versions.
    fn find_difference(&self, survivors: &[usize]) -> Option<String> {
        let (copies, hosts_of) = (self.copies(survivors), self.world.placement());
        copies.keys().into_iter().find_map(|key| {
            let version = |node: &usize| copies.entry(*node, &key).map(|entry| entry.version);
            let hosts = hosts_of(key.slot());
            let versions: Vec<_> = hosts.iter().map(|node| (*node, version(node))).collect();
            let differs = versions.iter().any(|(_, it)| *it != versions[0].1);
            differs.then(|| format!("the copies of {key:?} differ: {versions:?}"))
        })
    }

    /// A record with a wrong end, or one on a host that should not have it.
    fn find_misplaced(&self, survivors: &[usize]) -> Option<String> {
        let (copies, hosts_of) = (self.copies(survivors), self.world.placement());
        copies.keys().into_iter().find_map(|key| {
            let hosts = hosts_of(key.slot());
            let entry = |node: &usize| copies.entry(*node, &key);
            let is_equal = hosts.iter().all(|node| entry(node) == entry(&hosts[0]));
            // While fewer hosts have a copy than should, no copy is removed.
            let has_enough = hosts.len() == self.swarm.setup.copies;
            let is_surplus = |node: &usize| entry(node).is_some() && !hosts.contains(node);
            let is_well = is_equal && !(has_enough && survivors.iter().any(is_surplus));
            (!is_well).then(|| {
                let found: Vec<_> = survivors.iter().map(|node| (node, entry(node))).collect();
                format!("only {hosts:?} should have {key:?}, and the same: {found:?}")
            })
        })
    }

    /// Notes whether a host got records of which a lost host had a copy.
    pub(super) fn note_repair(&mut self, survivors: &[usize], before: &Copies) {
        let lost = (0..self.nodes.len()).filter(|node| !survivors.contains(node));
        let lost = lost
            .flat_map(|node| (0..self.swarm.setup.shards_of(node)).map(move |shard| (node, shard)));
        let lost = lost.filter_map(|(node, shard)| self.world.last_core(node, shard));
        let lost: BTreeSet<Key> = lost
            .flat_map(|core| held_in(core.shard().store()).into_keys())
            .collect();
        let after = self.copies(survivors);
        let has_new = |node: &usize| {
            let (had, now) = (before.lasting.get(node), after.lasting.get(node));
            had.zip(now).is_some_and(|(had, now)| {
                let mut new = now.keys().filter(|key| !had.contains_key(key));
                new.any(|key| lost.contains(key))
            })
        };
        let is_repaired = survivors.iter().any(has_new);
        self.coverage.hit_if(RarePath::CopyReplaced, is_repaired);
    }
}

impl World {
    /// Tells the nodes that should have a slot, the serving one first: the next ones on the ring,
    /// as far as the successor list of the first one reaches. A zone gets a second copy only when
    /// all other zones have one.
    pub(super) fn placement(&self) -> impl Fn(Slot) -> Vec<usize> + '_ {
        let (setup, mut members) = (self.setup(), self.member_states());
        members.retain(|member| member.live);
        let all = (0..setup.nodes)
            .flat_map(|node| (0..setup.virtual_nodes).map(move |number| (node, number)));
        let ids = all.filter_map(|(node, number)| {
            let peer = Peer::derive(&setup.params, &Setup::name(node), number);
            Some((peer?.id(), node))
        });
        let ids: BTreeMap<Id, usize> = ids.collect();
        let zone = |host: &usize| setup.zone_of(&Setup::name(*host));
        move |slot| {
            let first = members
                .iter()
                .min_by_key(|member| slot.position().distance_to(&member.id));
            let Some(first) = first else {
                return Vec::new();
            };
            let mut hosts: Vec<usize> = Vec::new();
            // The view also has the further hosts behind a list that names few.
            let ring = self
                .core(ids[&first.id], 0)
                .and_then(engine::core::Core::ring);
            let own = ring.and_then(|ring| ring.view().member_after(&first.id));
            let further: Vec<_> = own
                .iter()
                .flat_map(|own| &own.successors)
                .map(Peer::id)
                .collect();
            for id in [first.id].iter().chain(&first.successors).chain(&further) {
                if !hosts.contains(&ids[id]) {
                    hosts.push(ids[id]);
                }
            }
            let mut zones = Vec::new();
            let (mut chosen, others): (Vec<_>, Vec<_>) = hosts.into_iter().partition(|host| {
                let is_new = setup.zones == 0 || !zones.contains(&zone(host));
                zones.push(zone(host));
                is_new
            });
            chosen.extend(others);
            chosen.truncate(setup.copies);
            chosen
        }
    }
}

impl Copies {
    /// The keys of which the hosts should have equal copies.
    fn keys(&self) -> BTreeSet<Key> {
        let keys = self.lasting.values().flat_map(BTreeMap::keys);
        let keys = keys.filter(|key| !self.ended.contains(key));
        keys.copied().collect()
    }

    fn entry(&self, node: usize, key: &Key) -> Option<Entry> {
        self.lasting.get(&node)?.get(key).copied()
    }

    /// Whether a node lacks keys that it had at an earlier time, and that others still have.
    fn has_less(&self, node: usize, before: &Self) -> bool {
        let keys = self.keys();
        let mut had = before
            .lasting
            .get(&node)
            .into_iter()
            .flat_map(BTreeMap::keys);
        had.any(|key| self.entry(node, key).is_none() && keys.contains(key))
    }
}

/// Two copies are compared again within two intervals.
const COMPARISON_INTERVALS: u32 = 3;

/// A host offers a copy that is not compared any more within four intervals. It may have to offer
/// the copy twice.
const REST_INTERVALS: u32 = 8;
