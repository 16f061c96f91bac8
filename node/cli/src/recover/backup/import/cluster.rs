//! The primaries of a Redis Cluster, and their slots. A scan misses the keys of a slot that moves.

use std::collections::BTreeSet;

use proto::slot::SLOTS;
use redis::{Value, cmd};

use super::connection::{Connection, Refusal, unreadable};
use crate::failure::Failure;

/// The slots that a primary has by its own account.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Claim {
    /// It grows when the primary gains a slot, so it shows one that has left and come back.
    epoch: String,
    slots: Vec<u16>,
}

/// The hosts and ports of the nodes with slots. An empty host is that of the asked node.
pub(super) fn primaries(connection: &mut Connection) -> Result<BTreeSet<(String, u16)>, Failure> {
    let state: String = connection.query(cmd("CLUSTER").arg("INFO"))?;
    if state.contains("cluster_state:fail") {
        let why = format!("its cluster is down, or has slots without a primary; {CHECK}");
        return Err(unreadable(&connection.address, &why));
    }
    let ranges: Vec<Vec<Value>> = connection.query(cmd("CLUSTER").arg("SLOTS"))?;
    let primary = |range: &Vec<Value>| {
        let [host, port, ..] = range.get(2)?.as_sequence()? else {
            return None;
        };
        let host: Option<String> = redis::from_redis_value(host).ok()?;
        Some((
            host.unwrap_or_default(),
            redis::from_redis_value(port).ok()?,
        ))
    };
    let all: Option<_> = ranges.iter().map(primary).collect();
    all.ok_or_else(|| connection.refused(&Refusal::Form))
}

impl Claim {
    /// Asks a primary. A node tells its moving slots only in its own line of `CLUSTER NODES`.
    pub(super) fn of(connection: &mut Connection) -> Result<Self, Failure> {
        let nodes: String = connection.query(cmd("CLUSTER").arg("NODES"))?;
        Self::parse(&nodes).map_err(|why| unreadable(&connection.address, &why))
    }

    fn parse(nodes: &str) -> Result<Self, String> {
        let unknown = "its answer to CLUSTER NODES has an unknown form";
        let mut lines = nodes
            .lines()
            .map(|it| Vec::from_iter(it.split_whitespace()));
        let own = lines.find(|it| it.get(2).is_some_and(|flags| flags.contains("myself")));
        let Some([_, _, _, _, _, _, epoch, _, ranges @ ..]) = own.as_deref() else {
            return Err(unknown.into());
        };
        let mut slots = Vec::new();
        for range in ranges {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            if let Some(slot) = first.strip_prefix('[') {
                return Err(format!(
                    "slot {slot} is moving between nodes; wait until the resharding has ended, and {CHECK}"
                ));
            }
            let (first, last): (u16, u16) =
                first.parse().ok().zip(last.parse().ok()).ok_or(unknown)?;
            slots.extend(first..=last);
        }
        Ok(Self {
            epoch: (*epoch).into(),
            slots,
        })
    }
}

/// Names the slots that do not have exactly one primary.
pub(super) fn gap<'a>(claims: impl Iterator<Item = &'a Claim>) -> Option<String> {
    let mut owners = vec![0_usize; SLOTS.into()];
    for slot in claims.flat_map(|it| &it.slots) {
        owners[usize::from(slot % SLOTS)] += 1;
    }
    let first = owners.iter().position(|it| *it != 1)?;
    let count = owners.iter().filter(|it| **it != 1).count();
    Some(format!(
        "{count} of the cluster's slots, from slot {first} on, have no primary or several: {CHECK}"
    ))
}

const CHECK: &str = "check it with `valkey-cli --cluster check`";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_needs_one_primary_and_must_not_move() {
        let claim = |slots| {
            Claim::parse(&format!(
                "a h:1@2 master - 0 0 1 connected 9\nb h:3@4 myself,master - 0 0 2 connected {slots}\n"
            ))
        };
        let gap = |slots: [_; 2]| gap(slots.map(|it| claim(it).unwrap()).iter());
        assert_eq!(gap(["0-6 8", "7 9-16383"]), None);
        for second in ["9-16383", "7-16383"] {
            assert!(gap(["0-6 8", second]).unwrap().starts_with("1 of"));
        }
        for moving in ["0-9 [7->-a]", "[7-<-a]"] {
            assert!(claim(moving).unwrap_err().starts_with("slot 7 is moving"));
        }
    }
}
