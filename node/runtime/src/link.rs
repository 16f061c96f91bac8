//! The links of a shard. Those that peers and native clients have dialled are found by number.
//! Besides, the shard has one link of its own to each peer, dialled when there is something to send.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use files::config::Config;
use monoio::time;
use proto::link::{Link, LinkConfig};
use proto::peer::NodeName;

use self::delay::Delays;
use self::home::Homes;
use self::session::{PeerLink, Side};
use self::spare::Spare;
use super::count::bump;
use super::limits::{
    HANDSHAKE_AGE_MIN, HANDSHAKE_DEADLINE, LINK_DIALLING_BYTES_MAX, LINK_OUTPUT_BYTES_MAX,
    LINK_STUCK_AGES, REST_MIN, SHRINKS_PER_SWEEP,
};
use super::shell::Shell;
use crate::admission::ready_queue::Want;
use crate::io::deadlines::Watchdog;
use crate::io::descriptors::accepts_per_turn;
use crate::io::listen::Acceptor;
use crate::io::notify::{First, Gate, Notify, race};
use crate::io::socket::{self, Purpose};
use crate::shell::long_answers::Recipient;

mod delay;
mod dial;
mod dial_back;
mod end;
pub(crate) mod home;
mod partitions;
mod queue_time;
mod send_queue;
mod sent_bytes;
mod session;
mod spare;

pub(crate) struct Links {
    shell: Rc<Shell>,
    config: RefCell<Arc<LinkConfig>>,
    /// The links that others have dialled. Their numbers ascend, and are never reused.
    accepted: RefCell<BTreeMap<u64, Rc<PeerLink>>>,
    next_number: Cell<u64>,
    /// Accepted links in order of arrival, with the time. A link that has finished its handshake is
    /// removed when it comes to the front.
    strangers: RefCell<VecDeque<(u64, Duration)>>,
    /// This shard's own links, which are up or being dialled.
    dialled: RefCell<HashMap<NodeName, Rc<PeerLink>>>,
    /// Notified when an accepted link has ended.
    gone: Notify,
    homes: Homes,
    delays: Delays,
    /// `None` if no link is closed for being idle.
    spare: Option<Spare>,
    unreachable: RefCell<Vec<NodeName>>,
    is_congested: Cell<bool>,
    /// Opens when no further link is accepted or dialled.
    pub(crate) closing: Gate,
    pub(crate) counts: LinkCounts,
}

/// Counters of a shard's links since the start.
#[derive(Default)]
pub(crate) struct LinkCounts {
    pub(crate) accepted: Cell<u64>,
    pub(crate) dialled: Cell<u64>,
    /// Links that failed before they were up.
    pub(crate) refused: Cell<u64>,
    /// Links that failed after they were up.
    pub(crate) broken: Cell<u64>,
    /// Encrypted bytes sent.
    pub(crate) bytes_out: Cell<u64>,
    /// Encrypted bytes received.
    pub(crate) bytes_in: Cell<u64>,
}

/// The requests that a shard has to finish before its node goes on stopping.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Drain {
    /// Requests of DHT API clients, native clients and operators.
    Clients,
    /// These, and the requests of other nodes.
    All,
}

impl Links {
    pub(crate) fn new(
        shell: Rc<Shell>,
        config: Arc<LinkConfig>,
        settings: &Config,
        homes: Homes,
    ) -> Self {
        Self {
            homes,
            delays: Delays::of(settings),
            spare: Spare::of(settings, shell.connections_max.dialled),
            shell,
            config: RefCell::new(config),
            accepted: RefCell::default(),
            next_number: Cell::default(),
            strangers: RefCell::default(),
            gone: Notify::default(),
            dialled: RefCell::default(),
            unreachable: RefCell::default(),
            is_congested: Cell::default(),
            closing: Gate::default(),
            counts: LinkCounts::default(),
        }
    }

    /// Keeps the number of links down, until the node stops.
    pub(crate) async fn run_closer(self: Rc<Self>) {
        while let Some(spare) = self.spare
            && let First::Left(()) =
                race(time::sleep(Duration::from_secs(1)), self.closing.opened()).await
        {
            spare.close_idle(&mut self.dialled.borrow_mut(), self.shell.read_clock());
            // The upkeep of Kademlia's buckets dials links even on a thread that rests.
            if let Spare::Probed(_) = spare {
                race(self.shell.awake(), self.closing.opened()).await;
            }
        }
    }

    /// Uses `config` for new links. If it trusts other certificates, ends the links that it would
    /// refuse, and those whose peers have not shown a certificate yet.
    pub(crate) fn renew(&self, config: &Arc<LinkConfig>) {
        if self.config.replace(Arc::clone(config)).trust() != config.trust() {
            self.for_each(|link| link.end_if_untrusted(config));
        }
    }

    /// Sends frames to a peer over this shard's own link, dialling it when there is none.
    pub(crate) fn send(self: &Rc<Self>, to: NodeName, frames: Vec<u8>) {
        let shell = &self.shell;
        let mut dialled = self.dialled.borrow_mut();
        if let Some(link) = dialled.get(&to) {
            let limit = if link.is_up() {
                LINK_OUTPUT_BYTES_MAX
            } else {
                LINK_DIALLING_BYTES_MAX
            };
            link.send(self, frames, limit);
            return self
                .is_congested
                .update(|it| it || link.congestion().is_some());
        }
        let links_max = shell.connections_max.dialled;
        if dialled.len() >= links_max {
            shell.warn("dialled links full", |left_out| {
                tracing::warn!(
                    peer = %to, links_max, left_out,
                    "this shard has all the links that the limit on open files allows, so the peer counts as unreachable: raise that limit"
                );
            });
        }
        if self.closing.is_open() || dialled.len() >= links_max {
            return self.unreachable.borrow_mut().push(to);
        }
        let machine = match Link::dial(&self.config.borrow(), Some(&to)) {
            Ok(machine) => machine
                .with_shard(shell.number)
                .with_founding(shell.founding.for_link()),
            Err(error) => {
                tracing::warn!(peer = %to, %error, "cannot dial");
                return self.unreachable.borrow_mut().push(to);
            }
        };
        let link = Rc::new(PeerLink::new(shell, Side::Dialled(to.clone()), machine));
        link.send(self, frames, LINK_DIALLING_BYTES_MAX);
        bump(&self.counts.dialled, 1);
        dialled.insert(to.clone(), Rc::clone(&link));
        shell.spawn(dial::live(Rc::clone(self), to, link));
    }

    /// This shard's own link to a peer, which is dialled now if there is none.
    fn own_link(self: &Rc<Self>, to: &NodeName) -> Option<Rc<PeerLink>> {
        self.send(to.clone(), Vec::new());
        self.dialled.borrow().get(to).cloned()
    }

    /// Ends this shard's own link to a peer if the network does not deliver what was sent. The peer
    /// has not answered for as long as `silence`. A link without a connection connects again.
    pub(crate) fn end_if_stuck(&self, peer: &NodeName, silence: Duration) {
        let shell = &self.shell;
        let Some(link) = self.dialled.borrow().get(peer).cloned() else {
            return;
        };
        if link.is_connecting() {
            return link.connect_again(shell.now().mono);
        }
        // Later bytes may still be on their way, so the age must be well below `silence`.
        let [min, max] = LINK_STUCK_AGES;
        link.end_if_stuck((silence / 2).clamp(min, max), shell.now().mono);
        if silence < min * 2 {
            // The write may be too young to tell.
            let later = Rc::clone(shell);
            shell.spawn(async move {
                time::sleep(min * 2).await;
                link.end_if_stuck(min, later.now().mono);
            });
        }
    }

    /// Call this when a dialled link has ended. The engine paces the next attempts.
    fn remove_dialled(&self, name: &NodeName) {
        self.dialled.borrow_mut().remove(name);
    }

    /// Sends answers on an accepted link, if it still exists.
    pub(crate) fn reply(&self, number: u64, frames: Vec<u8>) {
        if let Some(link) = self.accepted.borrow().get(&number) {
            link.answer(self, frames);
        }
    }

    pub(crate) fn recipient(&self, number: u64) -> Option<Rc<dyn Recipient>> {
        Some(Rc::clone(self.accepted.borrow().get(&number)?) as _)
    }

    /// The peers whose links lag behind; `None` if there were none at the last call either.
    pub(crate) fn poll_congestion(&self) -> Option<BTreeMap<NodeName, usize>> {
        self.is_congested.get().then(|| {
            let dialled = self.dialled.borrow();
            let lagging = dialled.iter();
            let lagging = lagging.filter_map(|(name, it)| Some((name.clone(), it.congestion()?)));
            let peers = BTreeMap::from_iter(lagging);
            self.is_congested.set(!peers.is_empty());
            peers
        })
    }

    /// Closes an accepted link whose peer broke the protocol.
    pub(crate) fn refuse(&self, number: u64, reason: &str) {
        if let Some(link) = self.accepted.borrow().get(&number) {
            link.refuse(reason);
        }
    }

    fn start_accepted(self: &Rc<Self>, stream: TcpStream, from: SocketAddr, machine: Link) {
        let (shell, has_moved) = (&self.shell, machine.is_ready());
        if self.accepted.borrow().len() >= shell.connections_max.accepted
            && !(has_moved && self.displace_stranger() || self.displace_idle_client())
        {
            return shell.warn("links full", |left_out| {
                tracing::warn!(%from, left_out, "too many links for the limit of open files: closing this one");
            });
        }
        let (reader, writer, closer) = match socket::open(stream, Purpose::Link, &shell.first_sends)
        {
            Ok(parts) => parts,
            Err(error) => {
                return shell.warn("link open", |left_out| {
                    tracing::warn!(%from, %error, left_out, "cannot set up a link");
                });
            }
        };
        let number = self.next_number.replace(self.next_number.get() + 1);
        let side = Side::Accepted { number, from };
        let link = Rc::new(PeerLink::new(shell, side, machine));
        self.accepted.borrow_mut().insert(number, Rc::clone(&link));
        let now = shell.now().mono;
        self.strangers.borrow_mut().push_back((number, now));
        bump(&self.counts.accepted, u64::from(!has_moved));
        let watchdog = Watchdog::new(closer);
        shell.deadlines.arm(&watchdog, now + HANDSHAKE_DEADLINE);
        link.watch(watchdog);
        let links = Rc::clone(self);
        shell.spawn(async move {
            let end = session::live(&links, &link, reader, writer).await;
            links.remove_accepted(number);
            if let end::LinkEnd::Failed(error) = &end {
                links.shell.other_mode.note(error);
            }
            end::report(&links, &link, &end);
        });
    }

    /// Makes room for the link of a known node. Returns whether there was a stranger.
    fn displace_stranger(&self) -> bool {
        let oldest = self.oldest_stranger();
        let accepted = self.accepted.borrow();
        oldest
            .and_then(|(number, _)| accepted.get(&number))
            .inspect(|link| link.displace())
            .is_some()
    }

    /// Returns whether the link of a new native client may stay. Clients leave the last places to peers.
    fn make_room_for_client(&self) -> bool {
        let (accepted, room) = (
            self.accepted.borrow(),
            self.shell.connections_max.of_clients(),
        );
        let known = || {
            accepted
                .values()
                .filter(|it| it.is_up() && !it.is_ending())
                .count()
        };
        accepted.len() <= room || known() <= room || self.displace_idle_client()
    }

    /// Closes the native client that has been idle for the longest time. Returns whether there was one.
    fn displace_idle_client(&self) -> bool {
        let (accepted, now) = (self.accepted.borrow(), self.shell.now().mono);
        let resting = accepted
            .values()
            .filter_map(|link| Some((link.resting_since()?, link)));
        let longest = resting
            .min_by_key(|(since, _)| *since)
            .filter(|(since, _)| *since + REST_MIN <= now);
        longest.inspect(|(_, link)| link.displace()).is_some()
    }

    /// Takes the buffers of the native clients that have been idle `since` that time.
    pub(crate) fn shrink_idle(&self, since: Duration) {
        let accepted = self.accepted.borrow();
        let shrunk = accepted.values().filter(|it| it.shrink_if_idle(since));
        shrunk.take(SHRINKS_PER_SWEEP).for_each(drop);
    }

    /// Parks the native clients that have got no answer since the last call, and returns their number.
    pub(crate) fn park_stalled(&self) -> usize {
        let accepted = self.accepted.borrow();
        accepted.values().filter(|it| it.park_if_stalled()).count()
    }

    fn oldest_stranger(&self) -> Option<(u64, Duration)> {
        self.forget_known();
        self.strangers.borrow_mut().pop_front()
    }

    /// The time left to a handshake that began at `since`, before it may be closed. `None` if it is over.
    fn grace_of(&self, number: u64, since: Duration) -> Option<Duration> {
        let (accepted, now) = (self.accepted.borrow(), self.shell.read_clock());
        let link = accepted.get(&number).filter(|link| !link.is_up())?;
        Some((since + HANDSHAKE_AGE_MIN + link.queue_time.get().total(now)).saturating_sub(now))
    }

    /// Removes links that are up or have ended from the front of `strangers`.
    fn forget_known(&self) {
        let accepted = self.accepted.borrow();
        let is_known = |number| accepted.get(&number).is_none_or(|link| link.is_up());
        let mut strangers = self.strangers.borrow_mut();
        while strangers
            .front()
            .is_some_and(|(number, _)| is_known(*number))
        {
            strangers.pop_front();
        }
    }

    fn remove_accepted(&self, number: u64) {
        self.accepted.borrow_mut().remove(&number);
        self.forget_known();
        self.gone.notify();
    }

    /// Whether a send has found a peer unreachable since `take_unreachable`.
    pub(crate) fn has_unreachable(&self) -> bool {
        !self.unreachable.borrow().is_empty()
    }

    /// Peers that a send found unreachable since the last call.
    pub(crate) fn take_unreachable(&self) -> Vec<NodeName> {
        self.unreachable.take()
    }

    /// Whether accepted links, or only those of native clients, have sent everything that was
    /// queued.
    pub(crate) fn are_flushed(&self, what: Drain) -> bool {
        let is_meant = |link: &&Rc<PeerLink>| what == Drain::All || link.is_of_client();
        let accepted = self.accepted.borrow();
        accepted
            .values()
            .filter(is_meant)
            .all(|link| link.is_flushed())
    }

    pub(crate) fn end_all(&self) {
        self.closing.open();
        self.for_each(PeerLink::end);
    }

    fn for_each(&self, act: impl Fn(&PeerLink)) {
        for link in self.accepted.borrow().values() {
            act(link);
        }
        for link in self.dialled.borrow().values() {
            act(link);
        }
    }

    /// How many links are open: accepted, and dialled ones that are up.
    pub(crate) fn open(&self) -> (usize, usize) {
        let is_up = |link: &&Rc<PeerLink>| link.is_up();
        let dialled = self.dialled.borrow().values().filter(is_up).count();
        (self.accepted.borrow().len(), dialled)
    }
}

impl Acceptor for Links {
    fn report(&self, error: &std::io::Error) {
        self.shell.warn_of_accept(error);
    }

    fn closing(&self) -> &Gate {
        &self.closing
    }

    fn connections_max(&self) -> usize {
        self.shell.connections_max.accepted
    }

    /// Waits until there is room for the links of one turn. If all places are taken, closes the
    /// oldest links that have not finished their handshake, but each peer gets
    /// [`HANDSHAKE_AGE_MIN`] for its own part.
    async fn make_room(&self) {
        let shell = &self.shell;
        shell
            .admission
            .ready
            .handshakes_wanted(Want::Handshake)
            .await;
        let max = shell.connections_max.accepted;
        let room = max - accepts_per_turn(max);
        let len = || self.accepted.borrow().len();
        let before = len();
        let mut left = before;
        while left > room
            && let Some((number, since)) = self.oldest_stranger()
        {
            while let Some(rest) = self.grace_of(number, since).filter(|it| !it.is_zero()) {
                time::sleep(rest).await;
            }
            let accepted = self.accepted.borrow();
            // Other links may have ended meanwhile.
            left = left.min(accepted.len());
            if let Some(link) = accepted.get(&number).filter(|link| !link.is_up()) {
                link.displace();
                left -= 1;
            }
        }
        while left < before && len() > left {
            self.gone.notified().await;
        }
    }

    fn take(self: &Rc<Self>, stream: TcpStream, from: SocketAddr) {
        let mut machine =
            Link::accept(&self.config.borrow()).with_founding(self.shell.founding.for_link());
        if self.offers_shard_links() {
            machine = machine.with_shard_links();
        }
        if crate::shell::format_1::may_exist(&self.shell) == Some(false) {
            machine = machine.without_format_1();
        }
        self.start_accepted(stream, from, machine);
    }
}
