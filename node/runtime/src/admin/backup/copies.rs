//! Pages through the values that this node stores, whether it serves them, replicates them or holds
//! them in doubt. It asks no other node.

use std::fmt;

use axum::http::StatusCode;
use data::backup::{BLOCK_BYTES, Entry};
use hex::FromHex as _;
use proto::key::{KEY_BYTES, Key};
use proto::slot::{SLOTS, Slot};
use storage::slice::Slice;
use storage::store::Store;

use crate::admin::{Refusal, bad};
use crate::node::Node;

/// A position in the stores, written as `NUMBER` or `NUMBER-KEY`.
#[derive(Clone, Copy)]
struct Cursor {
    /// Counts through all slots of shard 0, then through those of shard 1, and so on.
    number: usize,
    /// The last key of that slot that is done.
    after: Option<Key>,
}

/// The block of entries at `cursor`, and the next cursor. The first and the last cursor are 0.
pub(super) async fn page(
    node: &Node,
    cursor: &str,
    wall_ms: u64,
) -> Result<(String, Vec<u8>), Refusal> {
    let shards = usize::from(node.current().config.shards);
    let cursor = Cursor::parse(cursor).filter(|it| it.shard() < shards);
    let cursor =
        cursor.ok_or_else(|| bad("copies is 0, or the header chordite-next of the last answer"))?;
    let read = node.run(cursor.shard(), move |it| {
        it.shell.look(|core| {
            let shard = core.shard();
            shard
                .is_serving()
                .then(|| fill(shard.store(), cursor, wall_ms))
        })
    });
    let (mut next, block) = read.await?.ok_or_else(|| {
        Refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "the node has not read its log yet".into(),
        )
    })?;
    next.number %= shards * usize::from(SLOTS);
    Ok((next.to_string(), block))
}

fn fill(store: &Store, mut at: Cursor, wall_ms: u64) -> (Cursor, Vec<u8>) {
    let (shard, mut block, mut slice) = (at.shard(), Vec::new(), Slice::WALK);
    while at.shard() == shard && !slice.is_spent() {
        let (slot, mut keys) = (
            Slot::new((at.number % usize::from(SLOTS)) as u16),
            Vec::new(),
        );
        let last = store.walk_from(slot, at.after, |record| {
            slice.spend(0);
            keys.extend(record.shown(wall_ms).map(|_| record.key));
        });
        keys.sort_unstable();
        for record in keys.iter().filter_map(|key| store.record(key)) {
            Entry::of(&record).write(&mut block);
            if block.len() >= BLOCK_BYTES {
                at.after = Some(record.key);
                return (at, block);
            }
        }
        if last.is_some() {
            slice.spend_step();
        }
        at.after = last;
        at.number += usize::from(last.is_none());
    }
    (at, block)
}

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        let (number, after) = match text.split_once('-') {
            Some((number, key)) => (number, Some(<[u8; KEY_BYTES]>::from_hex(key).ok()?)),
            None => (text, None),
        };
        Some(Self {
            number: number.parse().ok()?,
            after: after.map(Key::from_bytes),
        })
    }

    fn shard(self) -> usize {
        self.number / usize::from(SLOTS)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number)?;
        self.after.map_or(Ok(()), |key| write!(f, "-{key}"))
    }
}
