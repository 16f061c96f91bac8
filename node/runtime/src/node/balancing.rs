//! Runs the balancer of the connections on the admin thread: measures the threads, starts spare ones, and passes the
//! orders on. `engine::balance` decides, and `front::moves` moves the connections.

use std::convert::Infallible;
use std::future;

use engine::balance::{Balancer, Load, Order, Policy};
use engine::core::Core;
use engine::latency::Histogram;
use files::config::Balancing;
use tokio::time::sleep;

use super::worker::{Go, Worker};
use super::{NoAnswer, Node, core_config, launch, seed};
use crate::error::ServeError;
use crate::io::clock;

/// Runs while the node serves. `spares` are the workers that have not started, in their order.
pub(super) async fn run(node: &Node, spares: Vec<Worker>) -> Infallible {
    if node.threads.len() == 1 {
        return future::pending().await;
    }
    let (shards, threads) = (node.shards as u8, node.threads.len() as u8);
    let mut balancer = Balancer::new(shards, threads, clock::monotonic());
    let (mut spares, mut told) = (spares.into_iter(), Histogram::default());
    loop {
        sleep(balancer.interval()).await;
        if !balancer.has_plans() {
            node.balancer.notified().await;
        }
        // The watch for standstills reports a thread that gives no answer.
        let Ok(loads) = measure(node, &mut told).await else {
            continue;
        };
        balancer.set_policy(policy(node.current().config.balancing));
        let orders = balancer.handle_loads(&loads, clock::monotonic());
        node.note_shard_limit(balancer.limited_at());
        let needed = orders.iter().map(|it| usize::from(it.to) + 1).max();
        for worker in (spares.by_ref()).take(needed.unwrap_or(0).saturating_sub(node.running())) {
            if let Err(error) = start(node, worker).await {
                tracing::warn!(
                    threads = node.running(),
                    "no further thread takes connections: {error}"
                );
                balancer.limit_threads(node.running() as u8);
                break;
            }
        }
        for order in orders {
            let _ = pass_on(node, order).await;
        }
    }
}

/// Returns the load of each running thread. `told` is the count of requests that shard 0 has from the spare ones.
async fn measure(node: &Node, told: &mut Histogram) -> Result<Vec<Load>, NoAnswer> {
    let measured = node.run_all(|it| {
        let requests = || it.shell.look(|core| core.counters().latencies.requests());
        (it.api.measure(), it.shell.is_spare.then(requests))
    });
    let (loads, requests): (Vec<_>, Vec<_>) = measured.await?.into_iter().unzip();
    let sum = (requests.iter().flatten()).fold(Histogram::default(), Histogram::plus);
    if std::mem::replace(told, sum) != sum {
        node.input(move |core, _| core.note_spare_requests(&sum))
            .await?;
    }
    Ok(loads)
}

async fn pass_on(node: &Node, order: Order) -> Result<(), NoAnswer> {
    if usize::from(order.to) >= node.running() {
        return Ok(());
    }
    node.run(order.from.into(), move |it| it.api.shed(order))
        .await
}

/// Starts the next spare thread. Its event loop comes first, because shard 0 cannot take its announcement back.
async fn start(node: &Node, mut worker: Worker) -> Result<(), ServeError> {
    // A reload would miss a thread that has the old settings and does not count as running yet.
    let _turn = node.reloader.turn.lock().await;
    worker.current = node.current();
    worker.core = core_config(&worker.current.config, worker.core.thread, seed()?, seed()?);
    let ((ready, readiness), (go, waiting)) = (flume::bounded(1), flume::bounded(1));
    let thread = launch(worker, ready, waiting, None)?;
    let built = readiness.recv_async().await;
    let built = built.map_err(|_| ServeError::WorkerLost)?;
    built.map_err(|error| ServeError::driver(&node.current().config, error))?;
    let announced = node.run(0, |it| {
        it.shell.input(Core::add_thread);
        it.shell.settle_decided();
    });
    announced.await.map_err(|_| ServeError::WorkerLost)?;
    let _ = go.send(Go::default());
    node.add_thread(thread);
    Ok(())
}

const fn policy(setting: Balancing) -> Policy {
    match setting {
        Balancing::Fill => Policy::Fill,
        Balancing::Off => Policy::Stay,
        Balancing::Spare => Policy::Spare,
        Balancing::Rotate => Policy::Rotate,
    }
}
