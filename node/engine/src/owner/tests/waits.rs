//! Requests that wait for the disk: which ones do, for how long, and how they end.

use super::*;

#[test]
fn a_write_is_answered_and_served_when_it_is_committed_and_not_before() {
    let mut rig = Rig::durable();
    let put = rig.put(1, b"one");
    rig.end_turn();
    let (read, other) = (rig.get(1), rig.get(2));
    assert_eq!(
        rig.found(other),
        None,
        "a read of another key does not wait"
    );
    assert!(!rig.is_answered(put) && !rig.is_answered(read));
    assert_eq!((rig.held(1), rig.owner.waits_len()), (None, (2, 2)));
    assert_eq!(rig.owner.shard().writes_in_flight(), 1);
    rig.run();
    let version = rig.stored(put);
    assert_eq!(rig.found(read), Some(&b"one"[..]));
    assert_eq!(
        (rig.held(1), rig.owner.waits_len()),
        (Some(&b"one"[..]), (0, 0))
    );
    let read = rig.get(1);
    assert!(matches!(rig.answers.get(&read), Some(Answer::Value(it)) if it.version == version));
    assert_eq!(rig.owner.shard().writes_in_flight(), 0);
    assert_eq!(rig.owner.counters.waited_reads, 1);
}

#[test]
fn a_read_waits_for_the_last_write_that_was_there_when_it_came() {
    let mut rig = Rig::durable();
    let (first, second) = (rig.put(1, b"1"), rig.put(1, b"2"));
    let read = rig.get(1);
    rig.end_turn();
    let third = rig.put(1, b"3");
    let later_read = rig.get(1);
    while !rig.is_answered(read) {
        assert!(!rig.is_answered(later_read) && rig.step());
    }
    assert_eq!(rig.found(read), Some(&b"2"[..]));
    assert!(rig.stored(first) < rig.stored(second));
    assert!(!rig.is_answered(third) && !rig.is_answered(later_read));
    rig.run();
    assert_eq!(rig.found(later_read), Some(&b"3"[..]));
    assert!(rig.stored(second) < rig.stored(third));
}

#[test]
fn deletes_follow_the_writes_in_flight() {
    let mut rig = Rig::durable();
    let early = rig.delete(1);
    assert_eq!(rig.found(early), None, "there is nothing to wait for");
    let put = rig.put(1, b"one");
    let (delete, next_delete) = (rig.delete(1), rig.delete(1));
    let again = rig.put(1, b"again");
    let waiting = [put, delete, next_delete, again];
    assert!(waiting.iter().all(|ticket| !rig.is_answered(*ticket)));
    rig.run();
    assert!(rig.stored(put) < rig.stored(delete) && rig.stored(delete) < rig.stored(again));
    assert_eq!(rig.found(next_delete), None, "the key was deleted by then");
    assert_eq!(rig.held(1), Some(&b"again"[..]));
    let last = rig.delete(1);
    assert_eq!(
        rig.held(1),
        Some(&b"again"[..]),
        "the deletion is not committed"
    );
    rig.run();
    assert_eq!(rig.held(1), None);
    assert!(rig.stored(last) > rig.stored(again));
    assert_eq!(rig.owner.counters.deletes, 2);
}

/// The client must hear the reason before it gives up by itself.
#[test]
fn a_disk_that_is_stuck_ends_a_wait_shortly_before_the_deadline() {
    let mut rig = Rig::durable();
    let deadline = rig.now.mono + REQUEST_DEADLINE;
    let (put, read) = (rig.put(1, b"value"), rig.get(1));
    rig.end_turn();
    while !rig.is_answered(put) {
        let due = rig.owner.poll_timeout().expect("a deadline is due");
        assert!(due < deadline, "the client has given up");
        rig.now.mono = rig.now.mono.max(due);
        rig.owner.run_timers(rig.now);
        rig.collect();
    }
    assert!(deadline - rig.now.mono < Duration::from_millis(100));
    assert_eq!(rig.code(put), FailureCode::Unknown);
    assert_eq!(rig.code(read), FailureCode::Overloaded);
    assert_eq!(
        (rig.owner.waits_len(), rig.owner.counters.disk_timeouts),
        ((0, 0), 2)
    );
    rig.run();
    assert_eq!(
        rig.held(1),
        Some(&b"value"[..]),
        "an unknown end may mean yes"
    );
}

#[test]
fn requests_that_wait_for_the_disk_are_bounded_in_number() {
    let mut rig = Rig::durable();
    let begun: Vec<_> = (0..1_000).map(|tag| rig.put(tag, b"v")).collect();
    let in_flight = rig.owner.shard().writes_in_flight();
    let (put, read, other) = (rig.put(1_000, b"v"), rig.get(1), rig.get(2_000));
    assert_eq!(rig.code(put), FailureCode::Overloaded);
    assert_eq!(rig.code(read), FailureCode::Overloaded);
    assert_eq!(
        rig.found(other),
        None,
        "a read that need not wait is served"
    );
    assert_eq!(
        rig.owner.shard().writes_in_flight(),
        in_flight,
        "nothing was logged"
    );
    rig.run();
    rig.assert_stored(&begun);
    assert_eq!((rig.held(1_000), rig.owner.waits_len()), (None, (0, 0)));
}

#[test]
fn requests_that_wait_for_the_disk_are_bounded_in_bytes() {
    let bounded = OwnerConfig {
        waits_bytes_max: 1_000,
        ..config(Some(log(SyncPolicy::Always)))
    };
    let mut rig = Rig::start(MemoryDisk::default(), bounded, Now::at_ms(1_000_000));
    let first = rig.put(1, &[1; 600]);
    let (large, small) = (rig.put(2, &[1; 401]), rig.put(3, &[1; 400]));
    assert_eq!(rig.code(large), FailureCode::Overloaded);
    assert!(!rig.owner.has_room(1) && rig.owner.has_room(0));
    rig.run();
    assert!(rig.stored(first) < rig.stored(small));
    assert!(rig.owner.has_room(1_000) && !rig.owner.has_room(1_001));
}

#[test]
fn the_time_of_a_batch_on_the_disk_is_measured() {
    let mut rig = Rig::durable();
    let put = rig.put(1, b"one");
    rig.end_turn();
    rig.pass_ms(7);
    rig.run();
    rig.stored(put);
    let latencies = rig.owner.counters.latencies;
    let sums = (latencies.commits.sum(), latencies.writes.sum());
    assert_eq!(sums, (Duration::from_millis(7), Duration::from_millis(7)));
}
