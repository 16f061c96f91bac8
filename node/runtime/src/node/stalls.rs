//! Parks the clients whose requests get no answers, while others wait for `requests_max`.

use std::rc::Rc;
use std::sync::Once;

use engine::core::OPERATIONS_MAX;
use monoio::time;

use super::connections::Connections;
use crate::io::notify::{First, race};
use crate::limits::{OPERATIONS_BYTES_MAX, STALL_TIME};

/// Runs until the worker ends.
pub(super) async fn run(connections: Rc<Connections>) {
    let (shell, admission) = (&connections.shell, &connections.shell.admission);
    while let First::Left(()) = race(admission.shortage.notified(), shell.ending.opened()).await {
        static TOLD: Once = Once::new();
        TOLD.call_once(|| tracing::info!("requests_max is reached, so pipelines take turns"));
        park(&connections);
        let _ = race(time::sleep(STALL_TIME), shell.ending.opened()).await;
        if admission.ready.clients().requests > 0 {
            admission.shortage.notify();
        }
    }
}

fn park(connections: &Connections) {
    let Connections {
        shell, api, links, ..
    } = connections;
    // Parked requests still take places and memory, and new ones follow them.
    if !shell.look(|core| core.has_room_for(OPERATIONS_MAX / 2, OPERATIONS_BYTES_MAX / 2)) {
        return shell.warn("operations", |left_out| {
            tracing::warn!(
                left_out,
                "requests in progress fill half of a shard's table of operations, so pipelines wait"
            );
        });
    }
    if !shell.admission.buffers.has_backlog_room() {
        return;
    }
    let clients = api.park_stalled() + links.park_stalled();
    if clients > 0 {
        shell.admission.ready.note_room();
        shell.warn("stalled clients", |left_out| {
            tracing::info!(
                clients,
                left_out,
                "clients that get no answers leave their part of requests_max to others"
            );
        });
    }
}
