//! Locks the pool of memory that the shards of a node or of a rewrite share.

use std::sync::{Arc, Mutex, PoisonError};

use storage::pool::{Lender, Pool};

/// A new pool for so many shards; `None` for a single one, which needs none.
pub fn lender(shards: u8) -> Option<Lender> {
    let pool = (shards > 1).then(|| Mutex::new(Pool::new(shards)))?;
    Some(Arc::new(move |usage| {
        (pool.lock().unwrap_or_else(PoisonError::into_inner)).settle(usage)
    }))
}
