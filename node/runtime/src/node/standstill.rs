//! Tells the operator which threads stand still. The admin thread watches the pulses itself, because
//! no shard may be left to do so.

use std::convert::Infallible;

use engine::standstill::StandstillWatch;
use tokio::time::sleep;

use super::Node;
use crate::io::clock;

pub(super) async fn watch(node: &Node) -> Infallible {
    let reach_timeout = node.current().config.reach_timeout;
    let mut watch = StandstillWatch::new(node.threads.len(), reach_timeout, clock::monotonic());
    loop {
        sleep(watch.interval()).await;
        watch.handle_pulses(node.pulses.read(), clock::monotonic());
        let still = Vec::from_iter(watch.still_shards());
        let before = node.still_threads.send_replace(still.clone());
        for thread in still.iter().filter(|it| !before.contains(it)) {
            tracing::error!("{}", explain(node, *thread));
        }
        for thread in before.iter().filter(|it| !still.contains(it)) {
            tracing::warn!("{} runs again", name(node, *thread));
        }
    }
}

/// Waits until threads stand still, and returns a line for each.
pub(crate) async fn found(node: &Node) -> Vec<String> {
    let mut changes = node.still_threads.subscribe();
    let still = changes.wait_for(|it| !it.is_empty()).await;
    let still = still.expect("the node has the sender");
    still.iter().map(|it| explain(node, *it)).collect()
}

fn explain(node: &Node, thread: usize) -> String {
    let name = name(node, thread);
    format!("{name} stands still: check the disk, and restart the node if that lasts")
}

fn name(node: &Node, thread: usize) -> String {
    match thread < node.shards {
        true => format!("shard {thread}"),
        false => format!("thread {thread}"),
    }
}
