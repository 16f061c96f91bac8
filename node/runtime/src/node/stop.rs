//! Starts a node, waits for a signal, and stops the node's parts in order.
//!
//! The first SIGTERM or SIGINT stops the node gracefully: it refuses new clients, answers the
//! requests of those it has, leaves the ring, hands its records over, answers other nodes, and
//! closes its log and its links. SIGQUIT is for a ring whose nodes all stop: the node answers its
//! clients and closes its log, and hands over nothing. A second signal ends the process at once.
//! SIGHUP reloads the configuration.

use std::net::TcpListener;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{mem, process};

use engine::operators::AdminRequest;
use files::config::Config;
use futures_util::future::join_all;
use sd_notify::NotifyState;
use tokio::runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::control::Call;
use super::reload::Reloader;
use super::start::Startup;
use super::worker::Worker;
use super::{
    Node, Started, aliases, balancing, certificate_watch, prepare, roster, second_ring, standstill,
    store_watch,
};
use crate::admission::rate_limits::Service;
use crate::error::ServeError;
use crate::limits::{DRAIN_DEADLINE, FINISH_DEADLINE, HAND_OVER_DEADLINE, LEAVE_DEADLINE};
use crate::link::Drain;

/// Prepares and starts the node, serves HTTP on this thread, waits for a signal and
/// stops the node. Signals are caught before the node writes anything or starts a thread, so that
/// one that comes during the start is not lost.
pub(crate) fn run_until_stopped<S>(
    config: &Config,
    reloader: Reloader,
    serve_http: impl FnOnce(Arc<Node>, Vec<(Service, TcpListener)>) -> S,
) -> Result<(), ServeError>
where
    S: Future<Output = ()> + Send + 'static,
{
    let built = runtime::Builder::new_current_thread().enable_all().build();
    let built = built.map_err(|error| super::system("starting the admin runtime", error))?;
    let (mut signals, hangups) = {
        let _context = built.enter();
        (Signals::new()?, listen(SignalKind::hangup())?)
    };
    let prepared = prepare::prepare(config)?;
    let Started {
        node,
        spares,
        lost,
        http,
        mut startup,
    } = Node::start(prepared, reloader)?;
    let result = built.block_on(async {
        let server = tokio::spawn(serve_http(Arc::clone(&node), http));
        tokio::spawn(certificate_watch::run(Arc::clone(&node)));
        aliases::watch(&node);
        tokio::spawn(Arc::clone(&node.rate_limits).run_sweeps());
        tokio::spawn(reload_at_hangups(Arc::clone(&node), hangups));
        let lived = live(&node, (&mut startup, spares), &mut signals, &lost).await;
        let end = match lived {
            Ok(end) => end,
            // The memory may have the last copy of some values.
            Err(ServeError::LogFailed { .. }) => End::Failed,
            Err(_) => End::Stopped,
        };
        let lived = lived.map(|_| ());
        // Workers that still wait to start end when their channel closes.
        startup.go.clear();
        if matches!(lived, Err(ServeError::WorkerLost)) {
            return lived;
        }
        let mut stopped = pin!(stop(&node, end));
        let mut is_first = end.moves_values();
        loop {
            tokio::select! {
                () = &mut stopped => break,
                name = signals.next() => {
                    if !mem::take(&mut is_first) {
                        tracing::warn!(signal = name, "a second signal: ending at once");
                        process::exit(SECOND_SIGNAL_EXIT);
                    }
                    announce_stop();
                    node.retirement.cut_short.notify_one();
                }
            }
        }
        server.abort();
        lived
    });
    if result.is_ok() {
        tracing::info!("stopped");
    }
    result
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// It was stopped, and may start again.
    Stopped,
    /// It was stopped together with the other nodes of its ring.
    StoppedWithAll,
    Retired,
    /// Its log has failed. Unlike a retired node, it counts as down afterwards.
    Failed,
}

impl End {
    const fn moves_values(self) -> bool {
        matches!(self, Self::Retired | Self::Failed)
    }
}

/// Finishes the node's start and waits for the first signal, or for an error that ends the node.
async fn live(
    node: &Node,
    (startup, spares): (&mut Startup, Vec<Worker>),
    signals: &mut Signals,
    lost: &flume::Receiver<()>,
) -> Result<End, ServeError> {
    let until_told = async {
        let name = tokio::select! {
            biased;
            risen = startup.run(node) => {
                risen?;
                announce(node);
                tokio::select! {
                    name = signals.next() => name,
                    error = store_watch::run(node) => return Err(error),
                    error = second_ring::watch(node) => return Err(error),
                    never = balancing::run(node, spares) => match never {},
                    never = roster::watch(node) => match never {},
                    never = standstill::watch(node) => match never {},
                    () = node.retirement.begun.notified() => {
                        tracing::info!("an operator retires this node");
                        return Ok(End::Retired);
                    }
                }
            }
            name = signals.next() => name,
        };
        tracing::info!(signal = name, "stopping");
        Ok(if name == QUIT {
            End::StoppedWithAll
        } else {
            End::Stopped
        })
    };
    tokio::select! {
        biased;
        lived = until_told => lived,
        _ = lost.recv_async() => Err(ServeError::WorkerLost),
    }
}

fn announce(node: &Node) {
    let current = node.current();
    let config = &current.config;
    let (driver, reason) = (node.choice.driver.name(), &node.choice.reason);
    tracing::info!(driver, "{reason}");
    if config.busy_poll_us > 0 && !node.choice.driver.is_uring() {
        tracing::warn!(
            driver,
            "busy_poll_us is ignored: it works with io_uring only"
        );
    }
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        name = %config.advertise,
        ring = config.ring,
        threads = node.threads.len(),
        shards = config.shards,
        api = %config.open_api_address().map_or("closed".to_owned(), |it| it.to_string()),
        resp = %config.resp_address,
        cluster = %config.cluster_address,
        p2p = %config.p2p_address,
        admin = %config.admin_address,
        http = config.http_address.map(tracing::field::display),
        "serving"
    );
    // Without systemd this does nothing.
    let _ = sd_notify::notify(&[NotifyState::Ready]);
}

async fn stop(node: &Node, end: End) {
    node.is_stopping.store(true, Ordering::Relaxed);
    // Retiring takes as long as the values need. Once told that the node stops, systemd would limit that
    // time, and would send no SIGTERM for `systemctl stop`.
    if !end.moves_values() {
        announce_stop();
    }
    if node.pulses.is_any_waiting() {
        // No shard takes calls, so each step would only wait for its deadline.
        return tracing::warn!("a shard stands still: ending without a handover");
    }
    if node.is_serving() {
        tokio::select! {
            () = retire(node, end) => {}
            never = standstill::watch(node) => match never {},
        }
    }
    for calls in &node.threads[..node.running()] {
        // The queue of a shard that stands still fills up.
        let _ = timeout(FINISH_DEADLINE, calls.send_async(Call::Finish)).await;
    }
    let by = Instant::now() + FINISH_DEADLINE * 3;
    while node.workers().iter().any(|worker| !worker.is_finished()) && Instant::now() < by {
        sleep(JOIN_PAUSE).await;
    }
}

fn announce_stop() {
    let _ = sd_notify::notify(&[
        NotifyState::Stopping,
        NotifyState::ExtendTimeoutUsec(STOP_US_MAX),
    ]);
}

/// Answers clients, hands over to the other nodes if they stay, and closes the logs.
async fn retire(node: &Node, end: End) {
    let drained = timeout(DRAIN_DEADLINE, drain(node, Drain::Clients)).await;
    if drained.is_err() {
        tracing::warn!("some clients did not read their last answers in time");
    }
    if end != End::StoppedWithAll {
        hand_over(node, end).await;
    }
    let written = timeout(FINISH_DEADLINE, all(node, node.shards, Call::CloseLog)).await;
    if written.is_err() {
        tracing::warn!("the log was not flushed in time");
    }
    if let Err(error) = roster::store(node).await {
        tracing::warn!("the list of peers was not saved: {error}");
    }
}

/// Leaves the ring, hands the records over and answers other nodes.
async fn hand_over(node: &Node, end: End) {
    let is_for_good = end.moves_values();
    // The other hosts must know that this one still has records before they serve its keys.
    let told = all(node, node.shards, |reply| Call::Retire {
        is_for_good,
        reply,
    });
    let told = timeout(FINISH_DEADLINE, told).await;
    if told.is_err() {
        tracing::warn!("some hosts could not be told that this one leaves");
    }
    let leave = node.ask(0, |reply| Call::Admin(AdminRequest::Leave, reply));
    match timeout(LEAVE_DEADLINE, leave).await {
        Ok(Ok(_)) => tracing::info!("left the ring"),
        Ok(Err(_)) | Err(_) => tracing::warn!("could not leave the ring in time"),
    }
    let handed_over = all(node, node.shards, Call::HandOver);
    if is_for_good {
        tokio::select! {
            () = handed_over => {
                tracing::info!("other nodes have all values of this one");
                if end == End::Retired && roster::take_leave(node).await.is_err() {
                    tracing::warn!("other hosts may show this one as down: run `chordite forget` there");
                }
                node.retirement.done.notify_waiters();
            }
            () = warn_while_waiting() => {}
            () = node.retirement.cut_short.notified() => {
                tracing::warn!("stopped before all values were moved: keep the data folder");
            }
        }
    } else if timeout(HAND_OVER_DEADLINE, handed_over).await.is_err() {
        tracing::warn!("other hosts do not have all records of this one yet");
    }
    // Other nodes may have sent requests before they learned that this node leaves. They send no
    // new ones now.
    if timeout(FINISH_DEADLINE, drain(node, Drain::All))
        .await
        .is_err()
    {
        tracing::warn!("some requests of other nodes were not answered in time");
    }
}

/// Tells the operator why a node that has left the ring still runs. Never returns.
async fn warn_while_waiting() {
    loop {
        sleep(HAND_OVER_DEADLINE).await;
        tracing::warn!(
            "other nodes do not have all values of this one yet: check that they run and accept \
             writes, or stop this node with SIGTERM and keep its data folder"
        );
    }
}

/// Waits until every thread has finished the requests that `what` names.
async fn drain(node: &Node, what: Drain) {
    all(node, node.running(), |reply| Call::Drain(what, reply)).await;
}

/// Sends a call to the first `threads` at once, and waits for all answers.
async fn all(node: &Node, threads: usize, call: impl Fn(oneshot::Sender<()>) -> Call) {
    let call = &call;
    let answers = node.threads[..threads].iter().map(|calls| async move {
        let (sender, receiver) = oneshot::channel();
        if calls.send_async(call(sender)).await.is_ok() {
            let _ = receiver.await;
        }
    });
    join_all(answers).await;
}

/// The signals that stop a node, and SIGXFSZ, which must not end it.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    quit: Signal,
    _file_size: Signal,
}

impl Signals {
    pub(super) fn new() -> Result<Self, ServeError> {
        let terminate = listen(SignalKind::terminate())?;
        let interrupt = listen(SignalKind::interrupt())?;
        let quit = listen(SignalKind::quit())?;
        // A write beyond the limit of file sizes (ulimit -f) would end the process. If the signal
        // is caught, the write fails instead, and the log reports a full disk.
        let file_size = listen(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?;
        Ok(Self {
            terminate,
            interrupt,
            quit,
            _file_size: file_size,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.quit.recv() => QUIT,
        }
    }
}

fn listen(kind: SignalKind) -> Result<Signal, ServeError> {
    let what = "listening for signals";
    signal(kind).map_err(|error| ServeError::System { what, error })
}

/// Reloads the configuration at each SIGHUP.
async fn reload_at_hangups(node: Arc<Node>, mut hangups: Signal) {
    while hangups.recv().await.is_some() {
        // `reload` logs the result.
        let _ = node.reload().await;
    }
}

/// More than the deadlines of all steps of a stop together.
const STOP_US_MAX: u32 = 60_000_000;

const QUIT: &str = "SIGQUIT";

/// The exit code that a shell reports for a process ended by SIGINT.
const SECOND_SIGNAL_EXIT: i32 = 130;

const JOIN_PAUSE: Duration = Duration::from_millis(2);
