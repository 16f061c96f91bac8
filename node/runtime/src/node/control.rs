//! The calls of the admin thread to the shards, which are the only way between them. Each shard gets
//! its calls over a bounded channel, and answers over a channel that is made for the call.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use engine::cluster::peers::PeerState;
use engine::core::Core;
use engine::counters::Counters;
use engine::latency::Histogram;
use engine::operators::inquiries::Inquiry;
use engine::operators::member::advise_on_doubt;
use engine::operators::{AdminAnswer, AdminRequest};
use engine::scan::ScanRequest;
use monoio::time;
use proto::chord::Ring;
use proto::id::Id;
use proto::kademlia::{self, Kademlia};
use proto::message::health::ClockState;
use proto::message::level::{Format, FormatLevel};
use proto::message::{Answer, LookupMode, Request};
use proto::peer::NodeName;
use replication::{CopiesReport, DiskState, DoubtReport, Protocol, WorkCounts};
use storage::shard::{Phase, ShardCounters, ShardMemory};
use storage::store::TombstoneTimes;
use storage::wal::log::{AppendError, LogReport};
use storage::wal::recovery::RecoveryReport;
use tokio::sync::oneshot;

use super::connections::Connections;
use super::pending::Waiting;
use super::worker::Listeners;
use crate::front::connections::ApiConnections;
use crate::front::ticket::Front;
use crate::io::notify::race;
use crate::link::{Drain, LinkCounts};
use crate::shell::Shell;
use crate::shell::slices::Slices;

pub(crate) enum Call {
    /// An operator's request; shard 0 knows the ring.
    Admin(AdminRequest, oneshot::Sender<AdminAnswer>),
    /// A request on a key, in order with those of the HTTP connection that has this number.
    Request(
        Request<Vec<u8>>,
        Option<u32>,
        oneshot::Sender<Answer<Vec<u8>>>,
    ),
    Lookup(Id, LookupMode, oneshot::Sender<Answer<Vec<u8>>>),
    /// Do something that ends at once.
    Run(Box<Work>),
    /// List the members of the ring for a slot map.
    Census(oneshot::Sender<AdminAnswer>),
    /// Take a step of a scan.
    Scan(ScanRequest, oneshot::Sender<AdminAnswer>),
    /// Ask a shard of any host for its slots in doubt.
    Inquire(Inquiry, oneshot::Sender<AdminAnswer>),
    /// Join through these nodes.
    Bootstrappers(Vec<proto::peer::NodeName>),
    Open(oneshot::Sender<Opened>),
    /// Refuse new requests of clients, and finish the requests in progress.
    Drain(Drain, oneshot::Sender<()>),
    /// Stop to serve keys, for good or until the node starts again, and answer when the hosts with
    /// copies know it.
    Retire {
        is_for_good: bool,
        reply: oneshot::Sender<()>,
    },
    /// Answer when this shard has handed its records over.
    HandOver(oneshot::Sender<()>),
    /// Make all records of the log durable, and answer then.
    CloseLog(oneshot::Sender<()>),
    Finish,
}

type Work = dyn FnOnce(&Connections) + Send;

/// The outcome of [`Call::Open`]. The error names the setting with the address that failed.
pub(crate) type Opened = Result<(), (&'static str, io::Error)>;

/// The faults of a shard. This costs less than a whole report.
#[derive(Debug)]
pub(crate) struct Health {
    /// Why the log takes no writes until a restart.
    pub(crate) log_failure: Option<String>,
    pub(crate) is_disk_late: bool,
    pub(crate) is_disk_hung: bool,
    pub(crate) is_on_probation: bool,
    pub(crate) lacks_second_host: bool,
    /// Whether the ring keeps copies and has other hosts.
    pub(crate) is_replicated: bool,
    /// Whether the ring has other hosts, or the memberships in the log show that it had some.
    pub(crate) has_met_others: bool,
    pub(crate) protocol: Protocol,
    pub(crate) memory: ShardMemory,
    pub(crate) tombstone_times: TombstoneTimes,
    /// Writes refused at `memory_max` since the start.
    pub(crate) refused_full: u64,
    /// Whether the ring was founded with a format that is not final yet.
    pub(crate) has_new_format: bool,
    pub(crate) has_distrusted: bool,
    pub(crate) doubt: DoubtReport,
}

/// The meaning of a probation, for the log and the checks of readiness.
pub(crate) const PROBATION_ADVICE: &str = "the ring has given this host up twice in a minute, so others serve its slots \
    until it has run for 30 s without a stall: check its processors, swap and network";

/// The meaning of a founder's wait, for the log and the checks of readiness.
pub(crate) const SECONDING_ADVICE: &str = "this host has founded the ring, and serves a slot only when a second \
    host has a copy: check that the other hosts run and reach its peer port, or let it run alone with `chordite found`";

impl Health {
    pub(super) fn of(core: &Core) -> Self {
        let log_failure = match core.shard().phase() {
            Phase::Open(LogReport {
                refusal: Some(AppendError::Poisoned { reason }),
                ..
            }) => Some(reason),
            _ => None,
        };
        Self {
            log_failure,
            is_disk_late: core.replica().disk_state() != DiskState::Working,
            is_disk_hung: core.replica().is_disk_hung(),
            is_on_probation: core.replica().probation_end().is_some(),
            lacks_second_host: core.lacks_second_host(),
            is_replicated: core.replica().replication() > 1 && core.replica().places().has_others(),
            has_met_others: core.replica().places().has_others() || core.shard().has_memberships(),
            protocol: core.replica().protocol(),
            memory: core.shard().memory(),
            tombstone_times: core.shard().store().tombstone_times(),
            refused_full: core.shard().counters().refused_full,
            has_distrusted: core.has_distrusted(),
            has_new_format: [Format::Names, Format::Ranks, Format::Deltas]
                .into_iter()
                .any(|it| core.level(it) == Some(FormatLevel::New)),
            doubt: core.doubt_report(),
        }
    }
}

/// The figures of one thread. A spare one has no memory for records, and no log.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShardReport {
    /// The processor time of the thread.
    pub(crate) busy: Duration,
    /// Whether the node is a member of its ring, as this shard sees it.
    pub(crate) is_member: bool,
    /// Why it is none yet, if shard 0 knows.
    pub(crate) waiting: Option<String>,
    /// The hosts that are down, each with the reason. Only shard 0 knows them.
    pub(crate) hosts_down: BTreeMap<String, String>,
    /// Why running hosts may serve without this one, if shard 0 knows.
    pub(crate) exclusion: Option<String>,
    /// Whether a host runs although it counts as down.
    pub(super) misses_running_host: bool,
    /// Whether the node and its neighbours agree. Only shard 0, which holds the ring, knows it.
    pub(crate) is_settled: bool,
    pub(crate) level: FormatLevel,
    pub(crate) format: u8,
    /// Whether an upgrade would switch format 5 on.
    pub(crate) lacks_format_5: bool,
    /// Whether the ring could have ranks, and gets them only by `chordite upgrade`.
    pub(crate) awaits_upgrade: bool,
    pub(crate) counters: Counters,
    pub(crate) copies: CopiesReport,
    pub(crate) doubt: DoubtReport,
    pub(crate) clock: ClockState,
    pub(crate) clock_correction_ms: i64,
    pub(crate) clock_skew_ms: u64,
    pub(crate) shard: ShardCounters,
    pub(crate) index_bytes: u64,
    pub(crate) slot_work: WorkCounts,
    pub(crate) is_on_probation: bool,
    pub(crate) lacks_second_host: bool,
    pub(crate) memory: ShardMemory,
    /// The figures of the log, if it is open.
    pub(crate) log: Option<LogReport>,
    /// The age of the oldest unfinished job of the disk.
    pub(crate) disk_wait: Duration,
    pub(crate) is_disk_hung: bool,
    /// The progress of reading the log, and at the end the findings.
    pub(crate) recovery: RecoveryReport,
    pub(crate) operations: usize,
    /// Other members in the routing view. Only shard 0, which makes the view, knows them.
    pub(crate) members_known: usize,
    /// The peers in the shard's failure detector.
    pub(crate) peers: Vec<(NodeName, PeerState)>,
    pub(crate) peers_given_up: u64,
    /// By how much the shard's timers were late in the last seconds.
    pub(crate) lateness: Duration,
    /// The extra hops of lookups, and the round trips measured for proximity.
    pub(crate) hedges: u64,
    pub(crate) probes: u64,
    pub(crate) kademlia: kademlia::Counts,
    pub(crate) stale_contacts: usize,
    /// The numbers of contacts and of replacements in each bucket.
    pub(crate) buckets: Vec<(usize, usize)>,
    /// DHT API connections open.
    pub(crate) api_open: usize,
    /// Memory of the buffers of clients' connections, in bytes.
    pub(crate) buffers_bytes: usize,
    /// The limit of this memory.
    pub(crate) buffers_bytes_max: usize,
    /// The part of `requests_max` that is in use.
    pub(crate) requests_used: usize,
    pub(crate) api: ApiReport,
    /// Links open: accepted and dialled.
    pub(crate) links_open: (usize, usize),
    pub(crate) links: LinkReport,
    /// Parcels sent to other shards, and wakes for them.
    pub(crate) mail: (u64, u64),
    pub(crate) visit_waits: u64,
    pub(crate) turn_lengths: Histogram,
}

/// A copy of `ApiCounts` for the admin thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ApiReport {
    pub(crate) connections: u64,
    pub(crate) moves: u64,
    pub(crate) commands: u64,
    pub(crate) gets: u64,
    pub(crate) puts: u64,
    pub(crate) hits: u64,
    pub(crate) failed_puts: u64,
    pub(crate) violations: u64,
    pub(crate) displaced: u64,
    pub(crate) split_transactions: u64,
    /// Refusals of commands, of sizes, and of keys in several slots.
    pub(crate) refusals: [u64; 3],
    pub(crate) slow_subscribers: u64,
}

/// A copy of [`LinkCounts`] for the admin thread.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LinkReport {
    pub(crate) accepted: u64,
    pub(crate) dialled: u64,
    pub(crate) refused: u64,
    pub(crate) broken: u64,
    pub(crate) bytes_out: u64,
    pub(crate) bytes_in: u64,
}

impl ShardReport {
    pub(super) fn of(connections: &Connections) -> Self {
        let Connections {
            shell, api, links, ..
        } = connections;
        shell.look(|core| {
            let kademlia = core.router().kademlia();
            let (log, recovery) = match core.shard().phase() {
                Phase::Open(log) => (Some(log), core.shard().recovered()),
                Phase::Recovering(recovery) => (None, Some(recovery)),
                Phase::Memory | Phase::Failed(_) => (None, None),
            };
            let is_shard = !shell.is_spare;
            Self {
                busy: shell.busy_time(),
                is_member: core.is_member(),
                waiting: core.ring().and_then(Ring::explain_waiting),
                hosts_down: core.roster().map(super::roster::down).unwrap_or_default(),
                misses_running_host: core
                    .roster()
                    .is_some_and(|it| it.down().any(|(_, fault)| fault.obstacle().is_some())),
                exclusion: core.roster().and_then(|it| it.exclusion(shell.last_turn())),
                is_settled: core.ring().is_some_and(Ring::is_settled),
                level: core.name_level(),
                format: core.format(),
                lacks_format_5: core.level(Format::Deltas) == Some(FormatLevel::Compatible),
                awaits_upgrade: core.level(Format::Ranks).is_some_and(|it| {
                    it == FormatLevel::Compatible
                        || it < FormatLevel::New && core.name_level().is_agreed()
                }),
                counters: core.counters(),
                copies: core.copies_report(),
                doubt: core.doubt_report(),
                clock: core.clock().state(),
                clock_correction_ms: core.clock().correction_ms(),
                clock_skew_ms: core.clock_skew_ms(),
                shard: *core.shard().counters(),
                slot_work: core.replica().work(),
                is_on_probation: core.replica().probation_end().is_some(),
                lacks_second_host: core.lacks_second_host(),
                index_bytes: core.index_bytes() as u64,
                memory: if is_shard {
                    core.shard().memory()
                } else {
                    ShardMemory::default()
                },
                log,
                disk_wait: core
                    .oldest_job_at()
                    .map_or(Duration::ZERO, |at| shell.read_clock().saturating_sub(at)),
                is_disk_hung: core.replica().is_disk_hung(),
                recovery: recovery.cloned().unwrap_or_default(),
                operations: core.operations_len(),
                members_known: core.members_known(),
                peers: Vec::from_iter(core.peers().states().map(|(it, state)| (it.clone(), state))),
                peers_given_up: core.peers().given_up(),
                lateness: core.peers().lateness(shell.last_turn()),
                hedges: core.router().hedges(),
                probes: core.ring().map_or(0, Ring::probes) + kademlia.map_or(0, Kademlia::probes),
                kademlia: kademlia.map(Kademlia::counts).unwrap_or_default(),
                stale_contacts: kademlia.map_or(0, |it| it.table().stale().count()),
                buckets: kademlia
                    .iter()
                    .flat_map(|it| it.table().buckets())
                    .map(|it| (it.0.len(), it.1.len()))
                    .collect(),
                api_open: api.open(),
                buffers_bytes: shell.admission.memory.taken(),
                buffers_bytes_max: usize::from(is_shard) * shell.admission.buffers.equal_part(),
                requests_used: shell.admission.requests.taken(),
                api: ApiReport::of(api),
                links_open: links.open(),
                links: LinkReport::of(&links.counts),
                mail: shell.mail_counts(),
                visit_waits: shell.visit_waits(),
                turn_lengths: shell.turn_lengths(),
            }
        })
    }
}

/// The way out, while slots of these shards are in doubt.
pub(crate) fn doubt_advice(shards: &[ShardReport]) -> Option<String> {
    let doubt = total_doubt(shards.iter().map(|shard| &shard.doubt));
    let exclusion = shards.first()?.exclusion.as_deref();
    let may_be_lost = !shards.first()?.misses_running_host;
    (doubt.in_doubt > 0)
        .then(|| advise_on_doubt(doubt.in_doubt, &doubt.awaited, exclusion, may_be_lost))
}

pub(crate) fn total_doubt<'a>(shards: impl IntoIterator<Item = &'a DoubtReport>) -> DoubtReport {
    let mut total = DoubtReport::default();
    for shard in shards {
        total.in_doubt += shard.in_doubt;
        total.awaited.extend(shard.awaited.iter().cloned());
        total.without_room += shard.without_room;
        total.presumed += shard.presumed;
        total.given_up += shard.given_up;
        total.possibly_lost += shard.possibly_lost;
    }
    total
}

impl ApiReport {
    fn of(api: &ApiConnections) -> Self {
        let counts = &api.counts;
        Self {
            split_transactions: counts.split_transactions.get(),
            refusals: counts.refusals.counts(),
            slow_subscribers: api.subscribers.laggards.closed.get(),
            connections: counts.connections.get(),
            moves: counts.moves.get(),
            commands: counts.commands.get(),
            gets: counts.gets.get(),
            puts: counts.puts.get(),
            hits: counts.hits.get(),
            failed_puts: counts.failed_puts.get(),
            violations: counts.violations.get(),
            displaced: counts.displaced.get(),
        }
    }
}

impl LinkReport {
    fn of(counts: &LinkCounts) -> Self {
        Self {
            accepted: counts.accepted.get(),
            dialled: counts.dialled.get(),
            refused: counts.refused.get(),
            broken: counts.broken.get(),
            bytes_out: counts.bytes_out.get(),
            bytes_in: counts.bytes_in.get(),
        }
    }
}

/// Answers calls until [`Call::Finish`], or until the admin thread has ended.
pub(crate) async fn serve(
    connections: &Rc<Connections>,
    calls: flume::Receiver<Call>,
    mut listeners: Option<Listeners>,
) {
    let (shell, pending) = (&connections.shell, &connections.pending);
    let mut slices = Slices::default();
    while let Ok(call) = calls.recv_async().await
        && !matches!(call, Call::Finish)
    {
        slices.run(shell, "scans and requests over HTTP", || match call {
            Call::Admin(request, reply) => {
                let ticket = pending.start(Waiting::Admin(reply));
                shell.input(|core, now| core.handle_admin(ticket, request, now));
            }
            Call::Request(request, connection, reply) => {
                let ticket = pending.start(Waiting::Client(reply));
                let ticket = connection.map_or(ticket, |it| Front::of_http(ticket, it));
                let request = request.borrowed();
                let _ = shell.input(|core, now| core.handle_request(ticket, request, now));
            }
            Call::Lookup(target, mode, reply) => {
                let ticket = pending.start(Waiting::Client(reply));
                shell.input(|core, now| core.handle_lookup(ticket, target, mode, now));
            }
            Call::Run(work) => work(connections),
            Call::Scan(request, reply) => {
                let ticket = pending.start(Waiting::Admin(reply));
                shell.input(|core, now| core.handle_scan(ticket, request, now));
            }
            Call::Census(reply) => {
                let ticket = pending.start(Waiting::Admin(reply));
                shell.input(|core, now| core.handle_census(ticket, now));
            }
            Call::Inquire(inquiry, reply) => {
                let ticket = pending.start(Waiting::Admin(reply));
                shell.input(|core, now| core.handle_inquiry(ticket, &inquiry, now));
            }
            Call::Bootstrappers(names) => shell.input(|core, _| {
                if let Some(ring) = core.ring_mut() {
                    ring.set_bootstrappers(&names);
                }
            }),
            Call::Open(reply) => {
                let _ = reply.send(open(connections, listeners.take()));
            }
            Call::CloseLog(reply) => {
                shell.input(Core::close_log);
                shell.spawn(until(Rc::clone(shell), Core::is_log_at_rest, reply));
            }
            Call::Retire { is_for_good, reply } => {
                shell.input(|core, now| core.retire(is_for_good, now));
                let has_told = |core: &Core| core.replica().has_told();
                shell.spawn(until(Rc::clone(shell), has_told, reply));
            }
            Call::HandOver(reply) => {
                let is_done = |core: &Core| core.replica().has_handed_over();
                shell.spawn(until(Rc::clone(shell), is_done, reply));
            }
            Call::Drain(what, reply) => {
                connections.api.closing.open();
                shell.input(|core, _| core.refuse_clients());
                shell.spawn(drain(Rc::clone(connections), what, reply));
            }
            Call::Finish => {}
        });
        slices.pause(shell).await;
    }
}

/// Listens, and starts or joins the ring.
fn open(connections: &Rc<Connections>, listeners: Option<Listeners>) -> Opened {
    listeners.map_or(Ok(()), |it| it.open(connections))?;
    connections.shell.input(Core::start);
    connections.shell.watch_shards();
    connections.shell.allow_visits(true);
    Ok(())
}

/// Waits until all requests are answered and the links have sent the answers. It checks that at
/// intervals, so that a running node need not keep track of it.
async fn drain(connections: Rc<Connections>, what: Drain, reply: oneshot::Sender<()>) {
    let Connections {
        shell, api, links, ..
    } = &*connections;
    api.stop_reading();
    while what == Drain::Clients && api.open() > 0 && !reply.is_closed() {
        let _ = race(api.closed.notified(), time::sleep(DRAIN_PAUSE)).await;
    }
    loop {
        shell.settle();
        let under_way = shell.look(|core| match what {
            Drain::Clients => core.client_operations_len(),
            Drain::All => core.operations_len(),
        });
        if under_way == 0 && links.are_flushed(what) || reply.is_closed() {
            break;
        }
        time::sleep(DRAIN_PAUSE).await;
    }
    let _ = reply.send(());
}

/// Waits until the shard has finished something.
async fn until(shell: Rc<Shell>, is_done: fn(&Core) -> bool, reply: oneshot::Sender<()>) {
    while !shell.look(is_done) && !reply.is_closed() {
        let _ = race(shell.disk_moved.notified(), time::sleep(DRAIN_PAUSE)).await;
    }
    let _ = reply.send(());
}

const DRAIN_PAUSE: Duration = Duration::from_millis(2);
