//! Scans through simulated nodes, and checks their results against the owners' records.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::core::Core;
use engine::scan::{Listing, ScanRequest};
use proto::key::Key;
use proto::message::level::FormatLevel;
use storage::store::record::is_expired;

use super::host::Input;
use super::ledger::LEDGER_KEYS;
use super::run::Run;
use crate::log_script::{key_of, name_of};

/// Checks that a scan of the healed ring lists the values that were there before and after it, and
/// no others.
pub(super) fn check(run: &mut Run, healed: &[usize]) -> Result<(), String> {
    let node = healed[run.dice.index(healed.len())];
    let before = served(run, healed)?;
    let (mut cursor, mut listed, mut unnamed) = (0, BTreeSet::new(), Vec::new());
    loop {
        let step = step(run, node, cursor)?;
        if !step
            .names
            .iter()
            .all(|name| listed.insert(Key::from_name(name)))
        {
            return Err(format!("node {node} lists a key twice: {step:?}"));
        }
        cursor = step.cursor;
        unnamed.extend(step.unnamed);
        if cursor == 0 {
            break;
        }
    }
    let after = served(run, healed)?;
    let [least, most] = [&before & &after, &before | &after];
    let is_right = least
        .iter()
        .all(|(key, has_name)| listed.contains(key) || !has_name && unnamed.contains(key))
        && listed.iter().all(|key| most.contains(&(*key, true)))
        && (least.len()..=most.len()).contains(&(listed.len() + unnamed.len()));
    if !is_right {
        return Err(format!(
            "node {node} lists {listed:?} and {unnamed:?} of {before:?}"
        ));
    }
    let is_upgraded = |node: &usize| run.world.hosts[*node].level == FormatLevel::Upgraded;
    if healed.iter().any(is_upgraded) && !healed.iter().all(is_upgraded) {
        return Err("only a part of the ring is upgraded".into());
    }
    Ok(())
}

pub(super) fn request(cursor: u64) -> ScanRequest {
    ScanRequest {
        database: 0,
        first_slot: 0,
        kind: Default::default(),
        cursor,
        pattern: b"*".to_vec(),
        count: 10,
        slots: None,
    }
}

/// A step may fail while the nodes still wait for a host that has no power.
fn step(run: &mut Run, node: usize, cursor: u64) -> Result<Listing, String> {
    let mut last = None;
    for _ in 0..4 {
        let ticket = run
            .world
            .tell(node, |ticket| Input::Scan(ticket, request(cursor)));
        let ticket = ticket.ok_or("the node takes no scan")?;
        while !run.listings.contains_key(&ticket) {
            run.run_to(run.world.now() + Duration::from_millis(2))?;
        }
        last = run.listings.remove(&ticket);
        if let Some(Ok(listing)) = last {
            return Ok(listing);
        }
    }
    Err(format!("a scan through node {node} ends in {last:?}"))
}

/// The keys whose owners have a value, each with whether its name is known.
fn served(run: &Run, healed: &[usize]) -> Result<BTreeSet<(Key, bool)>, String> {
    let mut found = BTreeSet::new();
    for &node in healed {
        let (held, wall_ms) = (run.held(node), run.world.clocks(node).wall_ms);
        for number in (0..run.swarm.load.keys + LEDGER_KEYS).filter(|key| run.owns(node, *key)) {
            let (key, name) = (key_of(number as u16), name_of(number as u16));
            let record = held.get(&key).filter(|it| it.value.is_some());
            let Some(record) = record.filter(|it| !is_expired(it.expiry_ms, wall_ms)) else {
                continue;
            };
            if !run.swarm.has_format_2 && record.name.as_deref() != name {
                return Err(format!("key {number} has lost its name on node {node}"));
            }
            found.insert((key, record.name.is_some() || !key.is_hashed()));
        }
        let ring = run.world.core(node, 0).and_then(Core::ring);
        let owns = |key: &Key| ring.is_some_and(|it| it.view().owner_of(&key.position()).is_some());
        let values = held.iter().filter(|(_, it)| it.value.is_some());
        let is_object = |key: &Key| run.workload.has(key) || run.pipelines.has(key);
        let objects = values.filter(|(key, _)| key.database() == 0 && is_object(key) && owns(key));
        found.extend(objects.map(|(key, _)| (*key, true)));
    }
    Ok(found)
}
