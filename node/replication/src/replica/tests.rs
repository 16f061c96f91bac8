//! Tests of a host that has a copy of a slot, and of what it asks other hosts.

mod streams;

use std::sync::Arc;

use proto::chord::{OwnMember, RoutingView};
use proto::key::Key;
use proto::mark::{Mark, Standing, Term};
use proto::message::RequestId;
use proto::message::copies::{Ask, Reply};
use proto::message::group::Mandate;
use proto::peer::Peer;
use proto::version::Version;
use storage::shard::ShardConfig;
use storage::shard::{Shard, WriteError};
use storage::store::copied::copy_of;
use storage::store::record::Record;

use super::*;
use crate::wire::NO_ROUND;

/// A host with a copy of one slot.
struct Holder {
    replica: Replica,
    records: Shard,
    slot: Slot,
    me: Peer,
    /// The other hosts, the nearest one first.
    others: Vec<NodeName>,
    /// Their members in the ring, in the same order.
    peers: Vec<Peer>,
    now: Now,
}

impl Holder {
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
        let mut holder = Self {
            replica,
            records: Shard::new(shard()),
            slot,
            me,
            others: peers.iter().map(|peer| peer.name().clone()).collect(),
            peers: peers.clone(),
            now: Now::at_ms(1_000_000),
        };
        // The hosts after this one come first.
        peers.rotate_left(nearer);
        holder.see(peers);
        holder
    }

    /// The ring consists of this host and these others now.
    fn see(&mut self, others: Vec<Peer>) {
        let own = OwnMember {
            me: self.me.clone(),
            predecessor: others.last().cloned(),
            successors: others.clone(),
            serving: true,
        };
        let view = Arc::new(RoutingView::new(1, vec![own], others));
        self.replica.handle_view(&view, &mut self.records, self.now);
    }

    /// Another host stores a record here.
    fn store(&mut self, from: usize) {
        let version = Version {
            stamp: 1,
            source: 1,
        };
        let record = Record::new(Key::from_name("key"), version, 0, b"value");
        let ask = Ask::Store {
            member: 0,
            number: 1,
            records: vec![copy_of(&record)],
        };
        self.ask(from, ask);
    }

    /// Another host asks this one.
    fn ask(&mut self, from: usize, ask: Ask) {
        let to = ReplyTo {
            core: 0,
            link: 0,
            request: RequestId(0),
        };
        let (from, records) = (&self.others[from], &mut self.records);
        self.replica
            .handle_ask(from, to, self.slot, ask, records, self.now);
    }

    /// Lets this time pass. Returns the hosts that were asked whether they need the copy, each with
    /// the number of the exchange.
    fn pass(&mut self, time: Duration) -> Vec<(NodeName, u32)> {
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
            self.replica.handle_timeout(&mut self.records, self.now);
        }
        due.is_some()
    }

    fn offers(&mut self) -> Vec<(NodeName, u32)> {
        let asked = self.asked().into_iter();
        let offers = asked.map(|(to, round, ask)| {
            assert!(matches!(ask, Ask::Spare { .. }), "{ask:?}");
            (to, round)
        });
        offers.collect()
    }

    /// The questions of this host to others.
    fn asked(&mut self) -> Vec<(NodeName, u32, Ask)> {
        let outputs = std::iter::from_fn(|| self.replica.poll_output());
        let asked = outputs.filter_map(|output| match output {
            ReplicaOutput::Ask { to, round, ask, .. } => Some((to, round, ask)),
            _ => None,
        });
        asked.collect()
    }

    /// The others answer the claims of this host, and have no records.
    fn answer_claims(&mut self) {
        for (to, round, _) in self.asked() {
            let held = Reply::Held {
                digest: 0,
                clock: 0,
            };
            let (slot, records) = (self.slot, &mut self.records);
            self.replica
                .handle_reply(&to, slot, round, held, records, self.now);
        }
        assert!(self.replica.is_serving(self.slot));
    }
}

/// Regression: a host asked for a copy that no other one knew, and stopped to serve before it had
/// the records. The holder followed it for minutes.
#[test]
fn a_copy_that_was_not_known_is_offered_soon() {
    let mut holder = Holder::new();
    holder.store(1);
    assert_eq!(holder.pass(Duration::from_millis(500)), []);
    holder.store(1);
    let asked = holder.pass(Duration::from_millis(600));
    let hosts: Vec<_> = asked.into_iter().map(|(host, _)| host).collect();
    assert_eq!(hosts, [holder.others[1].clone()]);
}

/// Regression: the answer of a host that had been out of reach was noted, and nothing followed.
#[test]
fn a_holder_asks_the_host_that_one_out_of_reach_has_named() {
    let mut holder = Holder::new();
    holder.store(1);
    let asked = holder.pass(Duration::from_millis(1_100));
    let (asked, round) = asked.into_iter().next().expect("the copy is offered");
    holder.replica.host.reach.lose(&asked, holder.now.mono);
    let host = holder.others[0].clone();
    let (reply, slot) = (Reply::Elsewhere { host }, holder.slot);
    let (records, now) = (&mut holder.records, holder.now);
    holder
        .replica
        .handle_reply(&asked, slot, round, reply, records, now);
    let asked = holder.pass(Duration::from_millis(100));
    assert_eq!(asked[0].0, holder.others[0]);
}

/// Regression, found by seeds 304826, 305120 and 335135: during a cut a host served a slot and had
/// a copy here, then it died. The copy had the newest records, and was offered again after minutes.
#[test]
fn a_copy_does_not_follow_a_dead_host_for_long() {
    let mut holder = Holder::new();
    holder.store(1);
    let (served, round) = holder.pass(Duration::from_millis(1_100)).remove(0);
    let (slot, now) = (holder.slot, holder.now);
    let reply = Reply::Keep {
        is_serving: true,
        has_all: true,
        are_level: true,
    };
    let records = &mut holder.records;
    holder
        .replica
        .handle_reply(&served, slot, round, reply, records, now);
    assert_eq!(holder.pass(Duration::from_secs(10)), []);
    let named = Peer::derive(&params(), &holder.others[0], 0).expect("a valid number");
    holder.see(vec![named]);
    let asked = holder.offers();
    assert_eq!(asked[0].0, served, "perhaps it serves no longer");
    let (records, now) = (&mut holder.records, holder.now);
    holder.replica.handle_unreachable(&served, records, now);
    let asked = holder.pass(Duration::from_secs(2));
    assert_eq!(asked[0].0, holder.others[0], "it is down");
}

/// Regression, found by seed 11337: the serving host began to take the records of an offered copy,
/// and the link broke. Neither host tried again for minutes.
#[test]
fn a_copy_is_offered_until_the_serving_host_has_all_of_it() {
    let mut holder = Holder::new();
    holder.store(1);
    let offered = holder.pass(Duration::from_millis(1_100));
    let answer = |holder: &mut Holder, offers: &[(NodeName, u32)], has_all| {
        let [(served, round)] = offers else {
            panic!("one offer at a time: {offers:?}");
        };
        let reply = Reply::Keep {
            is_serving: true,
            has_all,
            are_level: false,
        };
        let (records, now) = (&mut holder.records, holder.now);
        holder
            .replica
            .handle_reply(served, holder.slot, *round, reply, records, now);
    };
    let compare = |holder: &mut Holder| {
        let (digest, at_ms) = (0, holder.now.wall_ms);
        let member = 0;
        let ask = Ask::Compare {
            member,
            digest,
            at_ms,
        };
        holder.ask(1, ask);
    };
    answer(&mut holder, &offered, false);
    compare(&mut holder);
    let again = holder.pass(Duration::from_millis(1_100));
    // The request may come before the answer, which then belongs to an earlier exchange.
    compare(&mut holder);
    answer(&mut holder, &again, false);
    let pause = Duration::from_millis(1_100);
    assert_eq!(holder.pass(pause), [], "the pause grows");
    let again = holder.pass(Duration::from_secs(1));
    answer(&mut holder, &again, true);
    assert_eq!(holder.pass(Duration::from_secs(10)), []);
}

/// Regression, found by seed 4770: a host went down while another one claimed its slots. When it
/// was back, the claimant did not ask for its copy, and served without it for minutes.
#[test]
fn a_claimant_asks_a_host_that_is_back_for_its_copy() {
    let mut holder = Holder::at(0);
    let claimed = |replica: &mut Replica| {
        let outputs = std::iter::from_fn(|| replica.poll_output());
        let hosts = outputs.filter_map(|output| match output {
            ReplicaOutput::Ask {
                to,
                ask: Ask::Claim { .. },
                ..
            } => Some(to),
            _ => None,
        });
        hosts.collect::<Vec<_>>()
    };
    let mut others = holder.others.clone();
    others.sort();
    assert_eq!(claimed(&mut holder.replica), others);
    let (back, now) = (holder.others[0].clone(), holder.now);
    let lose = |holder: &mut Holder| {
        let records = &mut holder.records;
        holder.replica.handle_unreachable(&back, records, now);
        claimed(&mut holder.replica)
    };
    let again = lose(&mut holder);
    assert_eq!(
        again.first(),
        Some(&back),
        "perhaps only the link has broken"
    );
    assert_eq!(lose(&mut holder), []);
    let ask = Ask::Spare {
        digest: 5,
        at_ms: now.wall_ms,
        is_gone: false,
    };
    holder.ask(0, ask);
    let asked = claimed(&mut holder.replica);
    assert_eq!(asked.first(), Some(&back));
}

/// Regression: a host was shut out, so the others refused its requests. It claimed its slots again
/// afterwards, but went on to refuse writes for lack of hosts.
#[test]
fn a_refusal_does_not_outlast_the_next_claim() {
    let mut holder = Holder::at(0);
    holder.answer_claims();
    let (slot, other, now) = (holder.slot, holder.others[0].clone(), holder.now);
    let (replica, records) = (&mut holder.replica, &mut holder.records);
    replica.handle_reply(&other, slot, NO_ROUND, Reply::Failed, records, now);
    assert!(replica.host.reach.is_away(slot, &other));
    replica.handle_given_up(records, now);
    holder.answer_claims();
    assert!(!holder.replica.host.reach.is_away(slot, &other));
}

/// Regression: the sender's log had failed, so it restarted with an older mark. The newest mark
/// named only a host without a copy, and the slot stayed in doubt although all hosts were back.
#[test]
fn a_copy_that_is_set_aside_points_to_the_host_that_replaces_it() {
    let mut holder = Holder::new();
    holder.replica.host.rules.set_marks(Some(1));
    let (me, term) = (holder.me.name().clone(), |counter| Term { counter, tie: 1 });
    let mark = Mark {
        term: term(4),
        step: 1,
        origin: 7,
        group: [me.clone()].into(),
    };
    let stale = Standing {
        term: term(4),
        mark: Some(mark),
        name: Some(me),
        is_stale: true,
        ..Standing::BLANK
    };
    holder.records.set_standing(holder.slot, stale);
    let mandate = Mandate {
        term: term(7),
        clock: 0,
        origin: Some(7),
    };
    let compare = Ask::Compare {
        member: 0,
        digest: 1,
        at_ms: 0,
    };
    holder.ask(0, Ask::InTerm(mandate, Box::new(compare)));
    let standing = holder.records.standing(holder.slot);
    assert!(standing.is_void && standing.is_member(), "{standing:?}");
    assert!(standing.mark.as_ref().unwrap().names(&holder.others[0]));
}

/// Records whose last write waits for the disk.
struct Unsynced<'a>(&'a mut Shard);

impl Copies for Unsynced<'_> {
    fn apply(&mut self, record: &Record<'_>, slot: Slot, now: Now) -> Result<(), WriteError> {
        Copies::apply(self.0, record, slot, now)
    }

    fn walk(&self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.0.walk(slot, visit);
    }

    fn is_storing(&self, _: Slot) -> bool {
        true
    }

    fn appended(&self) -> Lsn {
        self.committed().next()
    }

    fn committed(&self) -> Lsn {
        Copies::committed(self.0)
    }

    fn stamp(&self) -> u64 {
        Copies::stamp(self.0)
    }

    fn observe(&mut self, stamp: u64) {
        Copies::observe(self.0, stamp);
    }
}

/// Regression: a claim waited for the disk of a host whose own link to the claimant broke. The host
/// forgot the claim, and the claimant served in the end without its records.
#[test]
fn a_claimant_hears_that_a_host_does_not_follow_it_any_longer() {
    let mut holder = Holder::new();
    let (slot, now) = (holder.slot, holder.now);
    let (claimant, mut records) = (&holder.others[0], Unsynced(&mut holder.records));
    let to = ReplyTo {
        core: 0,
        link: 7,
        request: RequestId(3),
    };
    let ask = Ask::Claim {
        member: 0,
        clock: 1,
        at_ms: now.wall_ms,
    };
    let replica = &mut holder.replica;
    let answers = |replica: &mut Replica| {
        let outputs = std::iter::from_fn(|| replica.poll_output());
        let answers = outputs.filter_map(|output| match output {
            ReplicaOutput::Reply { to, reply } => Some((to, reply)),
            _ => None,
        });
        answers.collect::<Vec<_>>()
    };
    replica.handle_ask(claimant, to, slot, ask, &mut records, now);
    assert_eq!(answers(replica), []);
    replica.handle_unreachable(claimant, &mut records, now);
    let host = replica.host.name().clone();
    assert_eq!(answers(replica), [(to, Reply::Follows { host })]);
}

/// Regression: a holder kept the distance that it had guessed for its offer. A further host won a claim
/// there, and the serving host learned of that only when a write failed.
#[test]
fn a_holder_follows_the_member_that_the_serving_host_names() {
    let mut holder = Holder::new();
    let distance = |host: &NodeName, member| {
        let placement = &holder.replica.host.placement;
        placement.distance(holder.slot, host, member)
    };
    let pairs = (0..2).flat_map(|owner| (0..16).map(move |it| (owner, it / 4, it % 4)));
    let (owner, member, rival_member) = { pairs }
        .find(|(owner, member, rival_member)| {
            let (owner, rival) = (&holder.others[*owner], &holder.others[1 - owner]);
            let rival = distance(rival, *rival_member);
            distance(owner, *member) < rival && rival < distance(owner, 0)
        })
        .unwrap();
    let at_ms = holder.now.wall_ms;
    let compare = |member| Ask::Compare {
        member,
        digest: 0,
        at_ms,
    };
    holder.ask(owner, compare(0));
    holder.ask(owner, compare(member));
    holder.ask(
        1 - owner,
        Ask::Claim {
            member: rival_member,
            clock: 1,
            at_ms,
        },
    );
    let followed = holder.replica.slots.get_mut(holder.slot).followed();
    assert_eq!(followed, Some(&holder.others[owner]));
}

/// Regression, found by seed 11680: a host that had claimed a slot kept the longer time until a
/// holder compares its copy, and missed for four intervals that another copy lacked a record.
#[test]
fn a_host_that_has_claimed_a_slot_compares_the_copies_within_two_intervals() {
    let mut holder = Holder::at(0);
    holder.answer_claims();
    let share = holder.replica.slots.get(holder.slot);
    let next = share.and_then(|share| share.compare_at);
    let next = next.expect("the copies are compared again");
    let bound = holder.now.mono + no_copies().compare_interval * 2;
    assert!(next < bound, "{next:?}");
}

/// Regression, found by seed 3396: a host was reminded to serve while it waited for the answer of
/// the one that it followed. Later it never reminded another host to take the slot over.
#[test]
fn a_host_that_was_reminded_reminds_others_later() {
    let mut holder = Holder::at(1);
    let farther = holder.peers[1].clone();
    let claim = Ask::Claim {
        member: 0,
        clock: 1,
        at_ms: holder.now.wall_ms,
    };
    holder.ask(1, claim);
    holder.see(vec![farther]);
    assert_eq!(holder.offers().len(), 1, "it asks the host that it follows");
    holder.ask(1, Ask::Remind);
    holder.answer_claims();
    holder.see(vec![holder.peers[1].clone(), holder.peers[0].clone()]);
    let (mut asked, end) = (Vec::new(), holder.now.mono + Duration::from_secs(2));
    while holder.wait(end) {
        asked.extend(holder.asked());
    }
    let reminded = asked.iter().find(|(_, _, ask)| *ask == Ask::Remind);
    let reminded = reminded.map(|(to, _, _)| to);
    assert_eq!(reminded, holder.others.first());
}

/// An answer to an earlier offer may come after the link to the serving host was broken. The copy
/// may have changed since then.
#[test]
fn a_late_answer_does_not_release_a_copy() {
    let mut holder = Holder::new();
    holder.store(0);
    let (served, old) = holder.pass(Duration::from_millis(1_100)).remove(0);
    let (records, now) = (&mut holder.records, holder.now);
    holder.replica.handle_unreachable(&served, records, now);
    let again = holder.pass(Duration::from_millis(1_100)).remove(0);
    assert_eq!(again.0, served);
    let mut is_released = |round| {
        let (slot, records, now) = (holder.slot, &mut holder.records, holder.now);
        let replica = &mut holder.replica;
        replica.handle_reply(&served, slot, round, Reply::Release, records, now);
        let mut outputs = std::iter::from_fn(|| replica.poll_output());
        outputs.any(|output| matches!(output, ReplicaOutput::Drop { .. }))
    };
    assert!(!is_released(old));
    assert!(is_released(again.1));
}

/// Regression: in a busy ring, each host that was given up made the others answer later still.
#[test]
fn a_host_that_answers_other_requests_gets_more_time_but_not_for_ever() {
    let mut holder = Holder::at(0);
    let (start, patience) = (holder.now.mono, holder.replica.host.patience());
    let mut lost_after = |time| {
        while holder.now.mono < start + time
            && !holder.replica.host.reach.is_lost(&holder.others[0])
        {
            holder
                .replica
                .host
                .reach
                .note_answer(&holder.others[0], holder.now.mono);
            holder.wait(holder.now.mono + LOOK_PAUSE);
        }
        [0, 1].map(|at| {
            holder
                .replica
                .share(holder.slot)
                .is_some_and(|it| it.repair.session(&holder.others[at]).is_none())
        })
    };
    assert_eq!(lost_after(patience * 3 / 2), [false, true]);
    assert_eq!(lost_after(patience * 5 / 2), [true, true]);
}

/// Regression, found by seed 19475: two holders sent an offer to each other without end.
#[test]
fn an_offer_is_not_sent_on_to_a_farther_host() {
    let mut holder = Holder::at(1);
    holder.store(1);
    holder.asked();
    holder.ask(
        0,
        Ask::Spare {
            digest: 5,
            at_ms: 0,
            is_gone: false,
        },
    );
    let output = holder.replica.poll_output();
    assert!(
        matches!(
            output,
            Some(ReplicaOutput::Reply {
                reply: Reply::Keep {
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
    let mut holder = Holder::at(1);
    holder.store(1);
    let [nearer, farther] = [0, 1].map(|at| holder.peers[at].clone());
    holder.see(vec![farther.clone()]);
    holder.see(vec![farther, nearer]);
    holder.asked();
    holder.ask(
        0,
        Ask::Claim {
            member: 0,
            clock: 0,
            at_ms: 0,
        },
    );
    assert_eq!(
        holder.pass(Duration::from_millis(1_100))[0].0,
        holder.others[0]
    );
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
