//! Reads every value that was stored, when the run is over and all nodes are back.

use std::io;
use std::sync::Arc;

use driver::workload::dataset::Dataset;
use http_client::{Method, StatusCode};
use reporting::Kept;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::fleet::{Node, POLL};

/// Reads the keys from 0 to `keys`, each through one of the nodes.
pub(super) async fn read_all(nodes: Vec<Node>, data: &Arc<Dataset>, keys: u64) -> io::Result<Kept> {
    let nodes = Arc::new(nodes);
    let mut readers = JoinSet::new();
    for first in 0..READERS {
        let (nodes, data) = (Arc::clone(&nodes), Arc::clone(data));
        readers.spawn(async move {
            let mut kept = Kept::default();
            for key in (first..keys).step_by(READERS as usize) {
                if data.must_exist(key) {
                    read(&nodes, &data, key, &mut kept).await;
                }
            }
            kept
        });
    }
    let mut all = Kept::default();
    while let Some(kept) = readers.join_next().await {
        let kept = kept.map_err(io::Error::other)?;
        all.read += kept.read;
        all.lost += kept.lost;
        all.wrong += kept.wrong;
        all.old += kept.old;
        all.unread += kept.unread;
    }
    Ok(all)
}

/// Reads a value. While no node can tell whether it is there, asks the next one, for a while.
async fn read(nodes: &[Node], data: &Dataset, key: u64, kept: &mut Kept) {
    let path = format!("/kv/{}?hex=1", hex::encode(data.key(key).as_bytes()));
    kept.read += 1;
    for attempt in 0..ATTEMPTS_MAX {
        let node = &nodes[(key as usize + attempt) % nodes.len()];
        match node.admin.ask(Method::GET, &path).await {
            Ok((StatusCode::OK, value)) => {
                match data.verify(key, &value) {
                    Ok(sequence) => kept.old += u64::from(data.is_outdated(key, sequence)),
                    Err(_) => kept.wrong += 1,
                }
                return;
            }
            Ok((StatusCode::NOT_FOUND, _)) => {
                kept.lost += 1;
                return;
            }
            _ => sleep(POLL).await,
        }
    }
    kept.unread += 1;
}

const ATTEMPTS_MAX: usize = 50;

/// How many values are read at the same time.
const READERS: u64 = 16;
