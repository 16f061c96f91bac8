//! Which keys a node serves, and the answers of an owner that need no disk.

use std::sync::Arc;

use proto::chord::{OwnMember, RoutingView};
use proto::message::copies::{self as copies, Authority, CopyInfo, Response};
use proto::message::{ReplyTo, RequestId};
use proto::peer::Peer;
use replication::{Output, ReplicaConfig};
use storage::store::copied::copy_of;
use storage::store::record::Record;

use super::*;
use crate::testnet::{name, no_copies, params};

fn peer(node: usize) -> Peer {
    Peer::derive(&params(), &name(node), 0).expect("a peer")
}

/// The view of node 0 in a ring with these other nodes.
fn view(others: &[Peer], serving: bool) -> SharedView {
    let own = OwnMember {
        me: peer(0),
        predecessor: others.first().cloned(),
        successors: others.to_vec(),
        serving,
    };
    Arc::new(RoutingView::new(1, vec![own], others.to_vec()))
}

fn serving(owner: &Owner) -> Vec<Serving> {
    (0..KEYS)
        .map(|i| owner.serving(&mut Request::<&[u8]>::get(named(i))))
        .collect()
}

fn named(i: u16) -> Key {
    Key::from_name(format!("key {i}"))
}

#[test]
fn a_node_serves_its_own_arc_once_it_is_a_member() {
    let mut owner = Owner::new(config(None), replica());
    let all = |serving| vec![serving; usize::from(KEYS)];
    assert_eq!(serving(&owner), all(Serving::NotYet));
    owner.handle_view(&view(&[], false), Now::default());
    assert_eq!(serving(&owner), all(Serving::NotYet));
    owner.handle_view(&view(&[], true), Now::default());
    assert_eq!(serving(&owner), all(Serving::Here), "the node is alone");
    owner.handle_view(&view(&[peer(1)], true), Now::default());
    let mine = proto::id::IdArc::new(peer(1).id(), peer(0).id());
    let want: Vec<_> = (0..KEYS)
        .map(|i| {
            if mine.contains(&named(i).position()) {
                Serving::Here
            } else {
                Serving::Elsewhere
            }
        })
        .collect();
    assert!(want.contains(&Serving::Here) && want.contains(&Serving::Elsewhere));
    assert_eq!(serving(&owner), want);
    owner.handle_view(&view(&[peer(1)], false), Now::default());
    assert_eq!(serving(&owner), all(Serving::NotYet), "the node leaves");
}

#[test]
fn a_member_that_still_reads_its_log_cannot_tell_yet() {
    let mut owner = Owner::new(config(Some(log(SyncPolicy::Always))), replica());
    owner.recover(&[], None);
    assert!(!owner.is_recovered());
    owner.handle_view(&view(&[peer(1)], true), Now::default());
    assert!(serving(&owner).iter().all(|it| *it == Serving::NotYet));
    let mut rig = Rig::durable();
    rig.owner.handle_view(&view(&[peer(1)], true), rig.now);
    assert!(rig.owner.is_recovered());
    assert!(!serving(&rig.owner).contains(&Serving::NotYet));
}

/// A host whose disk was replaced must not say "absent" because its neighbour is busy.
#[test]
fn a_host_that_has_just_joined_waits_for_its_neighbours() {
    let mut owner = Owner::new(config(None), replica());
    let view = view(&[peer(1)], true);
    let is_own = |slot: &Slot| view.owner_of(&slot.position()).is_some();
    let own = Slot::all().find(is_own).expect("its arc has a slot");
    owner.handle_view(&view, Now::default());
    let steps = (1..10_000).step_by(2);
    let waits = steps.take_while(|ms| {
        let now = Now::at_ms(*ms);
        // The other host answers no claim.
        for host in owner.run_timers(now) {
            owner.steer_copies(|it, shard| it.handle_stalled(&host, shard, now));
        }
        !owner.replica.is_serving(own)
    });
    let waited_ms = waits.last().expect("it waits");
    assert!((3_500..5_000).contains(&waited_ms), "{waited_ms} ms");
}

/// Found by `sim copies`: a host took over while a copy of the write was on the way to its disk. It
/// answered the repeated write as soon as its own disk had it, and no other host did.
#[test]
fn a_repeated_write_is_sent_to_the_copies_by_the_host_that_takes_over() {
    let view = view(&[peer(1)], true);
    let is_own = |key: &Key| view.owner_of(&key.position()).is_some();
    let key = (0..).map(named).find(is_own).expect("its arc has a key");
    let (slot, write) = (key.slot(), WriteId(5));
    let mut rig = Rig::durable();
    let copies = ReplicaConfig {
        copies: 2,
        write_quorum: 2,
        ..no_copies()
    };
    rig.owner.replica = Replica::new(copies, &params(), &name(0), vec![slot]);
    let version = VersionClock::new(0).next(rig.now.wall_ms, write);
    let store = copies::Request::Store {
        authority: Authority {
            vnode: 0,
            owner_term: None,
            expected: None,
        },
        write: Some(1),
        records: vec![copy_of(&Record::new(key, version, 0, b"x"))],
    };
    let to = ReplyTo {
        shard: 0,
        link: 0,
        request: RequestId::of(0, 0, slot.number(), 1),
    };
    rig.owner.handle_copy_request(&name(2), to, store, rig.now);
    rig.owner.handle_unreachable(&name(2), rig.now);
    rig.owner.handle_view(&view, rig.now);
    rig.owner.follow_view(rig.now);
    let claim = std::iter::from_fn(|| rig.owner.poll_copy_output()).last();
    let Some(Output::Request { exchange, .. }) = claim else {
        panic!("{claim:?} is no claim");
    };
    let held = Response::Held {
        copy: CopyInfo::of_digest(0),
        clock: 0,
    };
    rig.owner
        .handle_copy_response(&name(1), slot, exchange, held, rig.now);
    assert!(rig.owner.replica.is_serving(slot));
    let mut put = Request::put(key, 0, &b"x"[..]);
    put.set_write_id(write);
    rig.ask(put);
    let mut sent = std::iter::from_fn(|| rig.owner.poll_copy_output());
    let is_store = |sent| matches!(sent, Output::Request { request, .. } if matches!(*request, copies::Request::Store { .. }));
    assert!(sent.any(is_store), "the other host gets the write");
}

#[test]
fn a_local_read_says_where_the_key_lies() {
    let two_shards = OwnerConfig {
        shards: 2,
        ..config(Some(log(SyncPolicy::Always)))
    };
    let mut rig = Rig::start(MemoryDisk::default(), two_shards, Now::at_ms(1_000_000));
    let of_shard = |shard| {
        (0..KEYS)
            .map(named)
            .find(|key| key.slot().shard(2) == shard)
    };
    let (own, near) = (of_shard(0).unwrap(), of_shard(1).unwrap());
    let now = rig.now;
    let read = |rig: &mut Rig, key: Key| {
        let mut prepared = rig.owner.locate(&key).prepared;
        rig.owner.warm(&mut prepared);
        let located = Located {
            prepared,
            slot: None,
        };
        format!("{:?}", rig.owner.read_local(&located, &key, None, now))
    };
    let elsewhere = format!("{:?}", LocalRead::Elsewhere(own.slot()));
    assert_eq!(read(&mut rig, own), elsewhere, "the node is no member");
    rig.owner.handle_view(&view(&[], true), rig.now);
    let is_near = format!("{:?}", LocalRead::Near(near.slot()));
    assert_eq!(read(&mut rig, near), is_near);
    assert_eq!(read(&mut rig, own), "Absent");
    rig.ask(Request::put(own, 0, b"value"));
    assert_eq!(read(&mut rig, own), "Pending");
    rig.run();
    assert!(read(&mut rig, own).starts_with("Value"));
    let counters = rig.owner.counters;
    assert_eq!((counters.gets, counters.hits), (2, 1));
}

#[test]
fn a_value_is_read_until_it_is_deleted() {
    let mut rig = Rig::in_memory();
    let put = rig.put(1, b"one");
    let read = rig.get(1);
    assert_eq!(rig.found(read), Some(&b"one"[..]));
    let Some(Answer::Value(found)) = rig.answers.get(&read) else {
        unreachable!("it was found")
    };
    assert_eq!(found.version, rig.stored(put));
    let delete = rig.delete(1);
    assert!(rig.stored(delete) > rig.stored(put));
    let (read, again) = (rig.get(1), rig.delete(1));
    assert_eq!((rig.found(read), rig.found(again)), (None, None));
    let counters = rig.owner.counters;
    assert_eq!((counters.gets, counters.hits), (2, 1));
    assert_eq!((counters.puts, counters.deletes), (1, 1));
}

#[test]
fn a_value_expires_after_its_lifetime() {
    let mut rig = Rig::in_memory();
    let now_ms = rig.now.wall_ms;
    for (ttl_s, want) in [
        (0, 0),
        (1, now_ms + 1_000),
        (u32::MAX, now_ms + 4_294_967_295_000),
    ] {
        rig.ask(Request::put(key(1), ttl_s, b"x"));
        let read = rig.get(1);
        let Some(Answer::Value(found)) = rig.answers.get(&read) else {
            panic!("it lives")
        };
        assert_eq!(found.expiry_ms, want);
    }
    rig.ask(Request::put(key(1), 1, b"x"));
    for (ms, is_there) in [(999, true), (1, false)] {
        rig.pass_ms(ms);
        let read = rig.get(1);
        assert_eq!(rig.found(read).is_some(), is_there);
    }
}

#[test]
fn a_version_names_the_node_and_the_write() {
    let mut rig = Rig::in_memory();
    let action = Action::Put {
        ttl_s: 0,
        write: WriteId(5),
        value: &b"x"[..],
    };
    let put = rig.ask(Request::new(key(1), action));
    let version = rig.stored(put);
    assert_eq!((version.host(), version.write()), (7, WriteId(5)));
    assert_eq!(version.wall_ms(), rig.now.wall_ms);
}

#[test]
fn a_refusal_of_a_doubtful_write_leaves_its_end_unknown() {
    let mut rig = Rig::in_memory();
    // The value is beyond the owner's budget for requests.
    let long = vec![1; proto::limits::LONG_VALUE_BYTES_MAX + 1];
    let put = rig.put(1, &long);
    assert_eq!(rig.code(put), FailureCode::Overloaded);
    rig.is_doubtful = true;
    let put = rig.put(1, &long);
    assert_eq!(rig.code(put), FailureCode::Unknown);
    let put = rig.put(1, b"x");
    rig.stored(put);
}

const KEYS: u16 = 50;
