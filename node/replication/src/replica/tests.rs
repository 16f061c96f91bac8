//! Tests of a host that has a copy of a slot, and of its requests to other hosts.

mod streams;

use std::sync::Arc;

use proto::chord::{OwnMember, RoutingView};
use proto::key::Key;
use proto::membership::{HardState, Membership, Term};
use proto::message::RequestId;
use proto::message::copies::{Authority, CopyInfo};
use proto::message::group::OwnerTerm;
use proto::peer::Peer;
use proto::version::Version;
use storage::shard::{Shard, ShardConfig};
use storage::store::copied::copy_of;
use storage::store::record::Record;
use storage::wal::memory_disk::MemoryDisk;
use storage::wal::settings::{LogConfig, SEGMENT_BYTES_MIN, SyncPolicy};

use super::*;
use crate::host::reach::TIMER_PAUSE;
use crate::repair::session::Stage;

/// A host with a copy of one slot.
struct TestHost {
    replica: Replica,
    records: Shard,
    disk: MemoryDisk,
    slot: Slot,
    me: Peer,
    /// The other hosts, the nearest one first.
    others: Vec<NodeName>,
    /// Their virtual nodes, in the same order.
    peers: Vec<Peer>,
    now: Now,
}

impl TestHost {
    /// Both other hosts are nearer to the slot.
    fn new() -> Self {
        Self::at(2)
    }

    /// `nearer` of the other two hosts are nearer to the slot.
    fn at(nearer: usize) -> Self {
        let (params, slot) = (params(), Key::from_name("key").slot());
        let peer = |node| Peer::derive(&params, &name(node), 0).expect("a valid number");
        let mut peers: Vec<_> = (0..3).map(peer).collect();
        peers.sort_by_key(|peer| slot.position().distance_to(&peer.id()));
        let me = peers.remove(nearer);
        let replica = Replica::new(no_copies(), &params, me.name(), vec![slot]);
        let mut node = Self {
            replica,
            records: Shard::new(shard()),
            disk: MemoryDisk::default(),
            slot,
            me,
            others: peers.iter().map(|peer| peer.name().clone()).collect(),
            peers: peers.clone(),
            now: Now::at_ms(1_000_000),
        };
        // The hosts after this one come first.
        peers.rotate_left(nearer);
        node.see(peers);
        node
    }

    /// Gives the host a log, so that its records wait for [`TestHost::sync`].
    fn open_log(&mut self) {
        self.records = Shard::with_log(shard(), LOG, None, &[]);
        self.sync();
    }

    fn sync(&mut self) {
        while let Some(job) = self.records.poll_job(self.now) {
            self.records.handle_disk(self.disk.carry_out(job), self.now);
        }
        self.replica.handle_committed(&mut self.records, self.now);
    }

    /// The ring consists of this host and these others now.
    fn see(&mut self, others: Vec<Peer>) {
        let view = self.view(others);
        self.replica.handle_view(&view, &mut self.records, self.now);
    }

    fn view(&self, others: Vec<Peer>) -> SharedView {
        let own = OwnMember {
            me: self.me.clone(),
            predecessor: others.last().cloned(),
            successors: others.clone(),
            serving: true,
        };
        Arc::new(RoutingView::new(1, vec![own], others))
    }

    /// Another host stores a record here.
    fn store(&mut self, from: usize) {
        let version = Version {
            stamp: 1,
            source: 1,
        };
        let record = Record::new(Key::from_name("key"), version, 0, b"value");
        let ask = Request::Store {
            authority: authority(0),
            write: Some(1),
            records: vec![copy_of(&record)],
        };
        self.ask(from, ask);
    }

    /// Another host asks this one.
    fn ask(&mut self, from: usize, ask: Request) {
        let to = ReplyTo {
            shard: 0,
            link: 0,
            request: RequestId(0),
        };
        let (from, records) = (&self.others[from], &mut self.records);
        self.replica
            .handle_request(from, to, self.slot, ask, records, self.now);
    }

    /// Lets this time pass. Returns the hosts that were asked whether they need the copy, each with
    /// the number of the exchange.
    fn pass(&mut self, time: Duration) -> Vec<(NodeName, ExchangeId)> {
        let end = self.now.mono + time;
        let mut asked = Vec::new();
        while self.wait(end) {
            asked.extend(self.offers());
        }
        asked
    }

    /// Lets time pass until something is due, but not longer than until `end`. Returns whether
    /// anything was due.
    fn wait(&mut self, end: Duration) -> bool {
        let due = self.replica.poll_timeout().filter(|due| *due <= end);
        self.now.mono = due.unwrap_or(end);
        if due.is_some() {
            for host in self.replica.run_timers(&mut self.records, self.now) {
                self.replica
                    .handle_stalled(&host, &mut self.records, self.now);
            }
        }
        due.is_some()
    }

    fn offers(&mut self) -> Vec<(NodeName, ExchangeId)> {
        let asked = self.asked().into_iter();
        let offers = asked.map(|(to, exchange, ask)| {
            assert!(matches!(ask, Request::Offer { .. }), "{ask:?}");
            (to, exchange)
        });
        offers.collect()
    }

    /// The questions of this host to others.
    fn asked(&mut self) -> Vec<(NodeName, ExchangeId, Request)> {
        let outputs = std::iter::from_fn(|| self.replica.poll_output());
        let asked = outputs.filter_map(|output| match output {
            Output::Request {
                to,
                exchange,
                request,
                ..
            } => Some((to, exchange, *request)),
            _ => None,
        });
        asked.collect()
    }

    /// The others answer the claims of this host, and have no records.
    fn answer_claims(&mut self) {
        for (to, exchange, _) in self.asked() {
            let held = held_nothing();
            let (slot, records) = (self.slot, &mut self.records);
            self.replica
                .handle_response(&to, slot, exchange, held, records, self.now);
        }
        assert!(self.replica.is_serving(self.slot));
    }
}

/// Regression: a host asked for a copy that no other one knew, and stopped serving before it had
/// the records. The replica followed it for minutes.
#[test]
fn a_copy_that_no_owner_has_seen_is_offered_soon() {
    let mut node = TestHost::new();
    node.store(1);
    assert_eq!(node.pass(Duration::from_millis(500)), []);
    node.store(1);
    let asked = node.pass(Duration::from_millis(600));
    let hosts: Vec<_> = asked.into_iter().map(|(host, _)| host).collect();
    assert_eq!(hosts, [node.others[1].clone()]);
}

/// Regression: the answer of a host that had been out of reach was noted, and nothing followed.
#[test]
fn a_redirect_from_a_lost_host_is_followed() {
    let mut node = TestHost::new();
    node.store(1);
    let asked = node.pass(Duration::from_millis(1_100));
    let (asked, exchange) = asked.into_iter().next().expect("the copy is offered");
    node.replica.host.reach.lose(&asked, node.now.mono);
    let host = node.others[0].clone();
    let (reply, slot) = (Response::Elsewhere { host }, node.slot);
    let (records, now) = (&mut node.records, node.now);
    node.replica
        .handle_response(&asked, slot, exchange, reply, records, now);
    let asked = node.pass(Duration::from_millis(100));
    assert_eq!(asked[0].0, node.others[0]);
}

/// Regression, found by seeds 304826, 305120 and 335135: during a partition a host served a slot and had
/// a copy here, then it died. The copy had the newest records, and was offered again after minutes.
#[test]
fn a_copy_does_not_follow_a_dead_host_for_long() {
    let mut node = TestHost::new();
    node.store(1);
    let (served, exchange) = node.pass(Duration::from_millis(1_100)).remove(0);
    let (slot, now) = (node.slot, node.now);
    let reply = Response::Keep {
        is_serving: true,
        has_all: true,
        are_in_sync: true,
    };
    let records = &mut node.records;
    node.replica
        .handle_response(&served, slot, exchange, reply, records, now);
    assert_eq!(node.pass(Duration::from_secs(10)), []);
    let named = Peer::derive(&params(), &node.others[0], 0).expect("a valid number");
    node.see(vec![named]);
    let asked = node.offers();
    assert_eq!(asked[0].0, served, "perhaps it serves no longer");
    let (records, now) = (&mut node.records, node.now);
    node.replica.handle_unreachable(&served, records, now);
    let asked = node.pass(Duration::from_secs(2));
    assert_eq!(asked[0].0, node.others[0], "it is down");
}

/// Regression, found by seed 11337: the owner began to take the records of an offered copy,
/// and the link broke. Neither host tried again for minutes.
#[test]
fn a_copy_is_offered_until_the_owner_has_all_of_it() {
    let mut node = TestHost::new();
    node.store(1);
    let offered = node.pass(Duration::from_millis(1_100));
    let answer = |node: &mut TestHost, offers: &[(NodeName, ExchangeId)], has_all| {
        let [(served, exchange)] = offers else {
            panic!("one offer at a time: {offers:?}");
        };
        let reply = Response::Keep {
            is_serving: true,
            has_all,
            are_in_sync: false,
        };
        let (records, now) = (&mut node.records, node.now);
        node.replica
            .handle_response(served, node.slot, *exchange, reply, records, now);
    };
    let compare = |node: &mut TestHost| {
        let (digest, at_ms) = (0, node.now.wall_ms);
        let ask = Request::Compare {
            authority: authority(0),
            digest,
            at_ms,
        };
        node.ask(1, ask);
    };
    answer(&mut node, &offered, false);
    compare(&mut node);
    let again = node.pass(Duration::from_millis(1_100));
    // The request may come before the answer, which then belongs to an earlier exchange.
    compare(&mut node);
    answer(&mut node, &again, false);
    let pause = Duration::from_millis(1_100);
    assert_eq!(node.pass(pause), [], "the pause grows");
    let again = node.pass(Duration::from_secs(1));
    answer(&mut node, &again, true);
    assert_eq!(node.pass(Duration::from_secs(10)), []);
}

/// Regression, found by seed 4770: a host went down while another one claimed its slots. When it
/// was back, the claimant did not ask for its copy, and served without it for minutes.
#[test]
fn a_claimant_asks_a_host_that_is_back_for_its_copy() {
    let mut node = TestHost::at(0);
    let claimed = |replica: &mut Replica| {
        let outputs = std::iter::from_fn(|| replica.poll_output());
        let hosts = outputs.filter_map(|output| match output {
            Output::Request { to, request, .. } if matches!(*request, Request::Claim { .. }) => {
                Some(to)
            }
            _ => None,
        });
        hosts.collect::<Vec<_>>()
    };
    let mut others = node.others.clone();
    others.sort();
    assert_eq!(claimed(&mut node.replica), others);
    let (back, now) = (node.others[0].clone(), node.now);
    let lose = |node: &mut TestHost| {
        let records = &mut node.records;
        node.replica.handle_unreachable(&back, records, now);
        claimed(&mut node.replica)
    };
    let again = lose(&mut node);
    assert_eq!(
        again.first(),
        Some(&back),
        "perhaps only the link has broken"
    );
    assert_eq!(lose(&mut node), []);
    let ask = offer(5, now.wall_ms);
    node.ask(0, ask);
    let asked = claimed(&mut node.replica);
    assert_eq!(asked.first(), Some(&back));
}

/// Regression: the replicas counted as in sync, although they lacked the records before the refused one.
#[test]
fn replicas_are_out_of_sync_once_a_merge_has_stored_any_record() {
    let version = Version {
        stamp: 1,
        source: 1,
    };
    let too_long = vec![0; 1 << 25];
    let [fits, is_refused] = [("{key}1", &b"value"[..]), ("{key}2", &too_long)]
        .map(|(name, value)| copy_of(&Record::new(Key::from_name(name), version, 0, value)));
    for (records, stays_in_sync) in [
        (vec![is_refused.clone()], true),
        (vec![fits, is_refused], false),
    ] {
        let mut node = TestHost::at(0);
        node.answer_claims();
        let Replica { slots, host, .. } = &mut node.replica;
        let (state, mut cx) = slots.open(node.slot, host, &mut node.records, node.now);
        let (sending, repair) = (state.sending(cx.stream, cx.host), &mut state.repair);
        repair.in_sync = vec![node.others[0].clone()];
        repair.take_newer(&node.others[1], &cx);
        repair.sessions[0].stage = Stage::Fetching;
        let fetched = Response::Fetched { records };
        let outcome = repair.handle_response(&node.others[1], &fetched, sending, false, &mut cx);
        assert!(outcome.is_err());
        assert_eq!(repair.is_in_sync(&node.others[0]), stays_in_sync);
    }
}

/// Regression: a host was shut out, so the others refused its requests. It claimed its slots again
/// afterwards, but went on to refuse writes for lack of hosts.
#[test]
fn a_refusal_does_not_outlast_the_next_claim() {
    let mut node = TestHost::at(0);
    node.answer_claims();
    let (slot, other, now) = (node.slot, node.others[0].clone(), node.now);
    let (replica, records) = (&mut node.replica, &mut node.records);
    replica.handle_response(&other, slot, None, Response::Failed, records, now);
    assert!(replica.host.reach.is_away(slot, &other));
    replica.handle_given_up(records, now);
    node.answer_claims();
    assert!(!node.replica.host.reach.is_away(slot, &other));
}

/// Regression: the sender's log had failed, so it restarted with an older membership. The newest membership
/// named only a host without a copy, and the slot stayed in doubt although all hosts were back.
#[test]
fn a_copy_that_is_set_aside_points_to_the_host_that_replaces_it() {
    let mut node = TestHost::new();
    node.replica.host.rules.set_memberships(Some(1));
    let (me, term) = (node.me.name().clone(), |counter| Term { counter, tie: 1 });
    let membership = Membership {
        term: term(4),
        step: 1,
        origin: 7,
        group: [me.clone()].into(),
    };
    let stale = HardState {
        term: term(4),
        membership: Some(membership),
        name: Some(me),
        is_stale: true,
        ..HardState::BLANK
    };
    node.records.set_hard_state(node.slot, stale);
    let owner_term = OwnerTerm {
        term: term(7),
        clock: 0,
        origin: Some(7),
    };
    let compare = Request::Compare {
        authority: Authority {
            owner_term: Some(owner_term),
            ..authority(0)
        },
        digest: 1,
        at_ms: 0,
    };
    node.ask(0, compare);
    let hard_state = node.records.hard_state(node.slot);
    assert!(
        hard_state.is_void && hard_state.is_member(),
        "{hard_state:?}"
    );
    assert!(
        hard_state
            .membership
            .as_ref()
            .unwrap()
            .names(&node.others[0])
    );
}

/// Regression: a slot that waited for its next claim kept its requests until the rings had merged.
#[test]
fn a_slot_whose_claim_was_refused_passes_requests_on_during_a_merge() {
    for is_healed in [false, true] {
        let mut node = TestHost::at(0);
        let (other, exchange, _) = node.asked().remove(0);
        let refusal = Response::Follows {
            host: other.clone(),
        };
        node.replica.handle_response(
            &other,
            node.slot,
            exchange,
            refusal,
            &mut node.records,
            node.now,
        );
        assert_eq!(node.replica.server(node.slot, Some(&other)), None);
        node.replica.host.rules.set_memberships(Some(1));
        if is_healed {
            // The host is alone and serves another slot. This one has not taken a step since.
            let alone = node.view(Vec::new());
            node.replica.host.placement.set_view(&alone, node.now.mono);
            node.replica.slots.serving.set(Slot::new(0), true);
            assert!(node.replica.begin_merge(&mut node.records, node.now));
        } else {
            assert!(node.replica.expect_merge(&mut node.records, node.now));
        }
        assert_eq!(node.replica.server(node.slot, Some(&other)), Some(&other));
    }
}

/// Regression: a claim waited for the disk of a host whose own link to the claimant broke. The host
/// forgot the claim, and the claimant served in the end without its records.
#[test]
fn a_claimant_hears_that_a_host_does_not_follow_it_any_longer() {
    let mut node = TestHost::new();
    node.open_log();
    node.store(0);
    let (slot, now) = (node.slot, node.now);
    let (claimant, records) = (&node.others[0], &mut node.records);
    let to = ReplyTo {
        shard: 0,
        link: 7,
        request: RequestId(3),
    };
    let ask = claim(0, 1, now.wall_ms);
    let replica = &mut node.replica;
    let answers = |replica: &mut Replica| {
        let outputs = std::iter::from_fn(|| replica.poll_output());
        let answers = outputs.filter_map(|output| match output {
            Output::Response { to, response } => Some((to, response)),
            _ => None,
        });
        answers.collect::<Vec<_>>()
    };
    replica.handle_request(claimant, to, slot, ask, records, now);
    assert_eq!(answers(replica), []);
    replica.handle_unreachable(claimant, records, now);
    let host = replica.host.name().clone();
    assert!(answers(replica).contains(&(to, Response::Follows { host })));
}

/// Regression: a replica kept the distance that it had guessed for its offer. A further host won a claim
/// there, and the owner learned of that only when a write failed.
#[test]
fn a_replica_follows_the_virtual_node_that_the_owner_names() {
    let mut node = TestHost::new();
    let distance = |host: &NodeName, member| {
        let placement = &node.replica.host.placement;
        placement.distance(node.slot, host, member)
    };
    let pairs = (0..2).flat_map(|owner| (0..16).map(move |it| (owner, it / 4, it % 4)));
    let (owner, member, rival_member) = { pairs }
        .find(|(owner, member, rival_member)| {
            let (owner, rival) = (&node.others[*owner], &node.others[1 - owner]);
            let rival = distance(rival, *rival_member);
            distance(owner, *member) < rival && rival < distance(owner, 0)
        })
        .unwrap();
    let at_ms = node.now.wall_ms;
    let compare = |vnode| Request::Compare {
        authority: authority(vnode),
        digest: 0,
        at_ms,
    };
    node.ask(owner, compare(0));
    node.ask(owner, compare(member));
    node.ask(1 - owner, claim(rival_member, 1, at_ms));
    let followed = node.replica.slots.get_mut(node.slot).followed();
    assert_eq!(followed, Some(&node.others[owner]));
}

/// Regression, found by seed 11680: a host that had claimed a slot kept the longer time until a
/// replica compares its copy, and missed for four intervals that another copy lacked a record.
#[test]
fn a_host_that_has_claimed_a_slot_compares_the_copies_within_two_intervals() {
    let mut node = TestHost::at(0);
    node.answer_claims();
    let share = node.replica.slots.get(node.slot);
    let next = share.and_then(|share| share.compare_at);
    let next = next.expect("the copies are compared again");
    let bound = node.now.mono + no_copies().compare_interval * 2;
    assert!(next < bound, "{next:?}");
}

/// Regression, found by seed 3396: a host was reminded to serve while it waited for the answer of
/// the one that it followed. Later it never reminded another host to take the slot over.
#[test]
fn a_host_that_was_reminded_to_claim_still_sends_reminders() {
    let mut node = TestHost::at(1);
    let farther = node.peers[1].clone();
    node.ask(1, claim(0, 1, node.now.wall_ms));
    node.see(vec![farther]);
    assert_eq!(node.offers().len(), 1, "it asks the host that it follows");
    node.ask(1, Request::Remind);
    node.answer_claims();
    node.see(vec![node.peers[1].clone(), node.peers[0].clone()]);
    let (mut asked, end) = (Vec::new(), node.now.mono + Duration::from_secs(2));
    while node.wait(end) {
        asked.extend(node.asked());
    }
    let reminded = asked.iter().find(|(_, _, ask)| *ask == Request::Remind);
    let reminded = reminded.map(|(to, _, _)| to);
    assert_eq!(reminded, node.others.first());
}

/// An answer to an earlier offer may come after the link to the owner was broken. The copy
/// may have changed since then.
#[test]
fn a_late_answer_does_not_release_a_copy() {
    let mut node = TestHost::new();
    node.store(0);
    let (served, old) = node.pass(Duration::from_millis(1_100)).remove(0);
    let (records, now) = (&mut node.records, node.now);
    node.replica.handle_unreachable(&served, records, now);
    let again = node.pass(Duration::from_millis(1_100)).remove(0);
    assert_eq!(again.0, served);
    let mut is_released = |exchange| {
        let (slot, records, now) = (node.slot, &mut node.records, node.now);
        let replica = &mut node.replica;
        replica.handle_response(&served, slot, exchange, Response::Release, records, now);
        let mut outputs = std::iter::from_fn(|| replica.poll_output());
        outputs.any(|output| matches!(output, Output::Drop { .. }))
    };
    assert!(!is_released(old));
    assert!(is_released(again.1));
}

/// Regression: in a busy ring, each host that was given up made the others answer later still.
#[test]
fn a_host_that_answers_other_requests_gets_more_time_but_not_for_ever() {
    let mut node = TestHost::at(0);
    let (start, timeout) = (node.now.mono, node.replica.host.timeout());
    let mut lost_after = |time| {
        while node.now.mono < start + time && !node.replica.host.reach.is_lost(&node.others[0]) {
            node.replica
                .host
                .reach
                .note_answer(&node.others[0], node.now.mono);
            node.wait(node.now.mono + TIMER_PAUSE);
        }
        [0, 1].map(|at| {
            node.replica
                .share(node.slot)
                .is_some_and(|it| it.repair.session(&node.others[at]).is_none())
        })
    };
    assert_eq!(lost_after(timeout * 3 / 2), [false, true]);
    assert_eq!(lost_after(timeout * 5 / 2), [true, true]);
}

/// Regression, found by seed 19475: two replicas sent an offer to each other without end.
#[test]
fn an_offer_is_not_sent_on_to_a_farther_host() {
    let mut node = TestHost::at(1);
    node.store(1);
    node.asked();
    node.ask(0, offer(5, 0));
    let output = node.replica.poll_output();
    assert!(
        matches!(
            output,
            Some(Output::Response {
                response: Response::Keep {
                    is_serving: false,
                    ..
                },
                ..
            })
        ),
        "{output:?}"
    );
}

/// Regression, found by seed 13414: a claimant gave way to one that never served, and no host asked
/// for its records.
#[test]
fn a_claimant_that_gives_way_offers_its_copy_soon() {
    let mut node = TestHost::at(1);
    node.store(1);
    let [nearer, farther] = [0, 1].map(|at| node.peers[at].clone());
    node.see(vec![farther.clone()]);
    node.see(vec![farther, nearer]);
    node.asked();
    node.ask(0, claim(0, 0, 0));
    assert_eq!(node.pass(Duration::from_millis(1_100))[0].0, node.others[0]);
}

/// Regression: a host that had been alone stepped all its slots in one turn for each host that returned.
#[test]
fn a_lone_host_steps_its_slots_in_portions_when_others_return() {
    let mut node = TestHost::new();
    let slots = Vec::from_iter(Slot::all().take(1_000));
    node.replica = Replica::new(no_copies(), &params(), node.me.name(), slots);
    let own = OwnMember {
        me: node.me.clone(),
        predecessor: Some(node.me.clone()),
        successors: vec![node.me.clone()],
        serving: true,
    };
    let view = Arc::new(RoutingView::new(1, vec![own], Vec::new()));
    node.replica.handle_view(&view, &mut node.records, node.now);
    for host in &node.others {
        node.replica
            .handle_unreachable(host, &mut node.records, node.now);
    }
    let before = node.replica.steps();
    for host in &node.others {
        node.replica.handle_up(host, &mut node.records, node.now);
    }
    assert!(node.replica.steps() - before <= 128);
    node.pass(Duration::from_millis(500));
    assert!(node.replica.steps() - before >= 1_000);
}

/// Regression: a founder's copies counted as live only after their next step, so its claims with ranks asked every
/// host that joined meanwhile. The first mend also counted a slot in doubt, which may lack records.
#[test]
fn a_founder_counts_the_copy_of_a_known_slot_as_live_before_its_next_step() {
    let is_live_after = |mut node: TestHost, founding| {
        let Replica { slots, host, .. } = &mut node.replica;
        host.rules.set_memberships(Some(1));
        let (state, mut cx) = slots.open(node.slot, host, &mut node.records, node.now);
        assert!(!state.is_live());
        state.begin_memberships(founding, 0, &mut cx);
        state.is_live()
    };
    let owner = || {
        let mut node = TestHost::at(0);
        node.answer_claims();
        node
    };
    assert!(is_live_after(owner(), Some(1)));
    assert!(!is_live_after(owner(), None), "it is no founder");
    assert!(!is_live_after(TestHost::new(), Some(1)), "it is a replica");

    let mut node = TestHost::at(0);
    let (replica, records) = (&mut node.replica, &mut node.records);
    replica.set_doubt_rules(DoubtRules::standard(true));
    replica.begin_memberships(1, false, records, node.now);
    let end = node.now.mono + Duration::from_secs(20);
    while node.replica.slots.doubtful.iter().next().is_none() {
        assert!(node.wait(end), "a claim without answers ends in doubt");
    }
    assert!(!is_live_after(node, Some(1)), "the slot is in doubt");
}

fn claim(vnode: u16, clock: u64, at_ms: u64) -> Request {
    Request::Claim {
        vnode,
        owner_term: None,
        clock,
        at_ms,
        wants_rank: false,
    }
}

fn offer(digest: u64, at_ms: u64) -> Request {
    Request::Offer {
        copy: CopyInfo::of_digest(digest),
        at_ms,
        is_gone: false,
    }
}

fn held_nothing() -> Response {
    Response::Held {
        copy: CopyInfo::of_digest(0),
        clock: 0,
    }
}

const fn authority(vnode: u16) -> Authority {
    Authority {
        vnode,
        owner_term: None,
        expected: None,
    }
}

/// The name of a node.
fn name(node: usize) -> NodeName {
    let port = 9_000 + u16::try_from(node).expect("few nodes");
    NodeName::parse(&format!("127.0.0.1:{port}")).expect("a name")
}

/// The parameters of the test ring.
fn params() -> RingParams {
    RingParams {
        ring: "test".into(),
        successors: 4,
        virtual_nodes_max: 4,
        value_max: 1_000,
    }
}

/// Settings for a host that keeps no copies on others.
fn no_copies() -> ReplicaConfig {
    ReplicaConfig {
        copies: 1,
        write_quorum: 1,
        write_quorum_min: 1,
        zone: Zone::default(),
        compare_interval: Duration::from_secs(60),
        reach_timeout: Duration::from_millis(500),
        repair_delay: Duration::ZERO,
        repair_rate: u64::MAX,
    }
}

/// The configuration of a shard.
const fn shard() -> ShardConfig {
    ShardConfig {
        memory_max: 1 << 24,
        tombstone_age_ms: 86_400_000,
        seed: 1,
    }
}

const LOG: LogConfig = LogConfig {
    node: 7,
    shard: 0,
    segment_bytes: SEGMENT_BYTES_MIN,
    sync: SyncPolicy::Always,
    space_percent: 200,
    seed: 0,
};

/// Regression: the last view had no other host, so the copy was never offered, and the host never ended.
#[test]
fn a_host_that_has_lost_all_others_while_it_leaves_still_offers_its_copy() {
    let mut node = TestHost::new();
    node.store(0);
    node.see(node.peers[..1].to_vec());
    node.see(Vec::new());
    node.replica.retire(true, &node.records, node.now);
    let offers = node.pass(Duration::from_secs(3));
    assert_eq!(offers.first().map(|it| &it.0), Some(&node.others[0]));
    assert!(!node.replica.has_handed_over());
}
