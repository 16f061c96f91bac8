//! Stores the entries of a backup without replacing a value. The owner of a key checks that it is absent and stores
//! the entry in one step, so no write of another client can come in between.

use axum::http::StatusCode;
use data::backup::Entry;
use futures_util::future::try_join_all;
use proto::label::Kind;
use proto::message::{Answer, Condition, Request};
use redis_commands::packed::{Pair, Type};
use tokio::sync::Semaphore;

use super::{KEPT_BYTES_MAX, write};
use crate::admin::{Refusal, kv};
use crate::node::{NoAnswer, Node};

/// Returns the number of entries whose keys keep another value.
pub(super) async fn store(node: &Node, entries: &[Entry<'_>]) -> Result<usize, Refusal> {
    // The present values may be far longer than the entries.
    let read_bytes = &Semaphore::new(KEPT_BYTES_MAX);
    let stored = try_join_all(entries.iter().map(|it| store_one(node, it, read_bytes))).await?;
    Ok(stored.iter().filter(|is_stored| !**is_stored).count())
}

/// Returns whether the key has the entry's value. It may have had it before, as when a restore is repeated.
async fn store_one(
    node: &Node,
    entry: &Entry<'_>,
    read_bytes: &Semaphore,
) -> Result<bool, Refusal> {
    for _ in 0..ATTEMPTS_MAX {
        let present = match kv::ask(node, write(entry, Condition::IsAbsent)).await? {
            Answer::Changed(changed) if !changed.is_applied => changed,
            Answer::Changed(_) | Answer::Stored(_) => return Ok(true),
            _ => return Err(NoAnswer::Late.into()),
        };
        let _room = read_bytes
            .acquire_many(present.value_bytes.min(KEPT_BYTES_MAX as u32))
            .await;
        let (kind, found) = match kv::ask(node, Request::get(entry.key)).await? {
            Answer::Absent(_) => continue,
            answer => answer.into_found().ok_or(NoAnswer::Late)?,
        };
        // With `reads = local`, the read may be older than the value that has refused the write.
        if found.version >= present.version {
            return Ok(has_lifetime(entry, found.expiry_ms) && has_value(entry, kind, &found.value));
        }
    }
    let why = "a key changes too often to compare its value: stop its writers";
    Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.into()))
}

fn has_lifetime(entry: &Entry<'_>, expiry_ms: u64) -> bool {
    (entry.expiry_ms == 0) == (expiry_ms == 0)
        && entry.expiry_ms.abs_diff(expiry_ms) <= EXPIRY_DRIFT_MS_MAX
}

/// The source of an import may list the members of a collection in another order each time.
fn has_value(entry: &Entry<'_>, kind: Kind, value: &[u8]) -> bool {
    let of = Type::of(kind, value);
    of == Type::of(entry.kind, entry.value)
        && (value == entry.value
            || of != Type::String && sorted(of, value) == sorted(of, entry.value))
}

fn sorted(of: Type, value: &[u8]) -> Vec<Pair<'_>> {
    let mut pairs = Vec::from_iter(of.pairs(value));
    pairs.sort_unstable();
    pairs
}

const ATTEMPTS_MAX: usize = 4;
/// An import may have to compute an expiry from the time that is left, which gives another one in each run.
const EXPIRY_DRIFT_MS_MAX: u64 = 10_000;

#[cfg(test)]
mod tests {
    use proto::key::Key;

    use super::*;

    #[test]
    fn values_differ_by_type_members_and_lifetime_but_not_by_order() {
        let hash = |words: [&str; 4]| {
            words
                .map(|it| format!("$1\r\n{it}\r\n"))
                .concat()
                .into_bytes()
        };
        let value = hash(["a", "1", "b", "2"]);
        let entry = Entry {
            key: Key::from_name("k"),
            expiry_ms: 5_000,
            name: &[],
            value: &value,
            kind: Kind::Hash,
        };
        assert!(has_value(&entry, Kind::Hash, &hash(["b", "2", "a", "1"])));
        assert!(!has_value(&entry, Kind::Hash, &hash(["a", "2", "b", "1"])));
        assert!(!has_value(&entry, Kind::String, &value));
        assert_eq!(
            [0, 5_100, 60_000].map(|it| has_lifetime(&entry, it)),
            [false, true, false]
        );
    }
}
