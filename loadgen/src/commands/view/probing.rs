//! Probes one node for as long as the view lasts, asks its admin page whether it is ready, and checks whether a
//! partition explains the answers that pass it over.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use driver::console::say;
use driver::protocol::probe::{Knock, Probe, Sign};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::sight::{AILING_MAX, Stage};
use super::{SHORT_PAUSE, View, in_time};
use crate::commands::fleet::POLL;
use crate::commands::fleet::admin::Server;

/// The findings that the two tasks of a node share.
#[derive(Default)]
struct Hints {
    /// An order has cut the node off from its peers alone.
    is_aside: AtomicBool,
    /// Its admin page tells whether it is ready. Otherwise it is once it has found all its members.
    has_admin: AtomicBool,
}

impl View {
    pub(super) async fn follow(self: Arc<Self>, node: usize) {
        let (name, identity) = (self.owners.name(node), self.identity.clone());
        let resolve = spawn_blocking({
            let name = name.clone();
            move || Probe::new(&identity, name.as_str())
        });
        let probe = match resolve.await.expect("it does not panic") {
            Ok(probe) => probe,
            Err(error) => return say(format!("{name} cannot be watched: {error}")),
        };
        let hints = Hints::default();
        let admin = async {
            if let Some(fleet) = &self.fleet
                && let Some(admin) = fleet.admin_of(&name).await
            {
                // The port of a node that others have added may be closed to us.
                let is_listed = fleet.number_of(&name).is_some();
                hints.has_admin.store(is_listed, Relaxed);
                let readiness = self.ask_admin(node, &admin, !fleet.is_dev(), &hints);
                tokio::join!(readiness, self.meter(node, &admin));
            }
        };
        let reach = self.check_reach(node, probe.twin());
        tokio::join!(self.probe(node, probe, &hints), admin, reach);
    }

    /// A node that is parted from its peers still serves the probes, so only its lookups of the others show that.
    async fn check_reach(&self, node: usize, probe: Probe) {
        loop {
            sleep(POLL).await;
            if let Some(members) = self.owners.reach_to_check(node) {
                let asked = Instant::now();
                let reach = probe.reach(&members).await;
                self.owners.set_reach(node, reach, asked, Instant::now());
                sleep(CHECK_PAUSE).await;
            }
        }
    }

    async fn probe(self: &Arc<Self>, node: usize, mut probe: Probe, hints: &Hints) {
        for turn in 0_usize.. {
            let ids = self.owners.ids(node);
            let (asked, usual) = (Instant::now(), probe.usual_time());
            let mut knock = Some(probe.knock());
            let mut see = |sign| self.see(node, sign, asked, &mut knock);
            let is_late = || {
                asked.elapsed()
                    > usual.map_or(AILING_MAX, |it| {
                        2 * it + self.journal().sights[node].patience()
                    })
            };
            let sign = {
                let mut answer = pin!(probe.ask(ids[turn % ids.len()]));
                loop {
                    match timeout(SHORT_PAUSE, &mut answer).await {
                        Ok(sign) => break sign,
                        Err(_) if is_late() => see(Sign::Silent),
                        Err(_) => {}
                    }
                }
            };
            // A stop may be over between two probes.
            if sign == Sign::Closed && std::mem::take(&mut probe.news().has_said_goodbye) {
                see(Sign::Refuses);
            }
            let is_aside =
                hints.is_aside.fetch_and(sign == Sign::Serves, Relaxed) && sign == Sign::Serves;
            see(if is_aside { Sign::Refuses } else { sign });
            self.take_news(node, sign, &mut probe, hints);
            tokio::select! {
                () = sleep(self.pause(node, hints)) => {}
                () = self.alert.notified() => {}
                () = probe.await_end() => {}
            }
        }
    }

    /// At the start of a silence that no order explains, this also knocks at the node's host.
    fn see(
        self: &Arc<Self>,
        node: usize,
        sign: Sign,
        asked: Instant,
        knock: &mut Option<impl Future<Output = Knock> + Send + 'static>,
    ) {
        let mut falls_silent = false;
        self.observe(node, |it| {
            falls_silent = sign == Sign::Silent && it.sign != sign && it.order.is_none();
            it.handle_sign(sign, asked, Instant::now())
        });
        if matches!(sign, Sign::Closed | Sign::Silent) {
            self.owners.note_absence(node, Instant::now());
        }
        if let Some(knock) = knock.take_if(|_| falls_silent) {
            let view = Arc::clone(self);
            tokio::spawn(async move {
                let knock = knock.await;
                view.journal().sights[node].knock = Some(knock);
            });
        }
    }

    fn take_news(&self, node: usize, sign: Sign, probe: &mut Probe, hints: &Hints) {
        for member in probe.news().named.drain(..) {
            self.owners.learn(member.name(), member.vnode());
        }
        if sign != Sign::Serves {
            probe.news().found_in_a_row = 0;
            return;
        }
        self.owners.confirm(node, probe.target());
        let has_all = probe.news().found_in_a_row >= self.owners.ids(node).len();
        if has_all && !hints.has_admin.load(Relaxed) {
            self.observe(node, |it| it.handle_ready(Instant::now()));
        }
    }

    /// Nodes at rest get few probes, which would otherwise be a load of their own.
    fn pause(&self, node: usize, hints: &Hints) -> Duration {
        let sight = &self.journal().sights[node];
        let is_recalled = sight.order.is_some_and(|it| it.recalled_at.is_some());
        match (sight.stage, sight.sign) {
            _ if sight.awaits_end() => SHORT_PAUSE,
            (Stage::Member, Sign::Serves)
            | (Stage::Retired, _)
            | (Stage::Rumoured, Sign::Closed | Sign::Silent) => REST_PAUSE,
            (Stage::Ended(_), Sign::Closed) if !is_recalled => POLL,
            (_, Sign::Serves) if hints.has_admin.load(Relaxed) => POLL,
            _ => SHORT_PAUSE,
        }
    }

    /// Asks whether a starting node is ready, and whether the user's command has cut a node off from its peers alone.
    async fn ask_admin(&self, node: usize, admin: &Server, has_commands: bool, hints: &Hints) {
        let ask = async |query| in_time(admin.readiness(query)).await;
        loop {
            sleep(self.pause(node, hints).max(POLL)).await;
            let (is_starting, awaits_end) = {
                let sight = &self.journal().sights[node];
                (sight.stage == Stage::Starting, sight.awaits_end())
            };
            if awaits_end && has_commands || hints.is_aside.load(Relaxed) {
                hints
                    .is_aside
                    .store(ask("?serving").await == Some(false), Relaxed);
            } else if is_starting && let Some(is_ready) = ask("").await {
                hints.has_admin.store(true, Relaxed);
                self.observe(node, |it| {
                    is_ready.then(|| it.handle_ready(Instant::now()))?
                });
            }
        }
    }
}

const REST_PAUSE: Duration = Duration::from_millis(500);
/// Each check costs the node a handshake, and a lookup for each node of the ring.
const CHECK_PAUSE: Duration = Duration::from_millis(400);
