//! Tests of the order of requests and answers on one connection.

use super::*;

fn key(byte: u8) -> Key {
    Key::from_bytes([byte; 32])
}

fn start_read(queue: &mut ApiQueue, byte: u8) -> u32 {
    queue.start_read(key(byte), Form::Dht)
}

fn start_write(queue: &mut ApiQueue, byte: u8, held_bytes: usize, taker: Taker) -> u32 {
    let number = queue.next_write();
    queue.start_write(number, key(byte), held_bytes, taker);
    number
}

fn text(text: &'static [u8]) -> impl FnOnce(&Key, Form, &mut Vec<u8>) {
    move |_, _, out| out.extend_from_slice(text)
}

fn written(queue: &mut ApiQueue) -> Vec<u8> {
    let mut bytes = Vec::new();
    match queue.take_output(&mut bytes) {
        Next::Write => bytes,
        Next::Wait | Next::End => Vec::new(),
    }
}

#[test]
fn answers_leave_in_request_order() {
    let mut queue = ApiQueue::default();
    let a = start_read(&mut queue, 1);
    let b = start_read(&mut queue, 2);
    queue.answer_now(|out| out.extend_from_slice(b"c"));
    queue.end(b, text(b"b"));
    assert_eq!(written(&mut queue), b"");
    queue.end(a, text(b"a"));
    assert_eq!(written(&mut queue), b"abc");
    queue.answer_now(|out| out.extend_from_slice(b"d"));
    assert_eq!(written(&mut queue), b"d");
    assert_eq!(queue.held_bytes(), 0);
}

/// Answers of other shards of this node may come in any order. They leave in the order of the
/// requests, and in one send.
#[test]
fn answers_wait_in_their_order_for_those_of_other_shards() {
    let mut queue = ApiQueue::default();
    let near = |queue: &mut ApiQueue, byte| {
        let number = start_read(queue, byte);
        queue.hand(Taker::OtherShard);
        number
    };
    let (a, b) = (near(&mut queue, 1), near(&mut queue, 2));
    queue.answer_now(|out| out.extend_from_slice(b"c"));
    let d = near(&mut queue, 4);
    queue.end(b, text(b"b"));
    queue.end(a, text(b"a"));
    assert!(queue.has_output());
    assert_eq!(
        written(&mut queue),
        b"",
        "the answer of another shard is near"
    );
    queue.end(d, text(b"d"));
    assert_eq!(written(&mut queue), b"abcd");
}

/// Without this, a client that always has GETs in progress would fill the memory.
#[test]
fn answers_that_have_left_take_no_memory() {
    let mut queue = ApiQueue::default();
    let mut oldest = start_read(&mut queue, 0);
    let long = |byte| move |out: &mut Vec<u8>| out.resize(out.len() + 1_000, byte);
    for byte in 0..100 {
        let next = start_read(&mut queue, byte);
        let early = start_read(&mut queue, byte);
        queue.end(early, |_, _, out| long(byte)(out));
        queue.answer_now(long(!byte));
        queue.end(oldest, text(b"-"));
        oldest = next;
        assert_eq!(queue.held_bytes(), 2_000);
        assert!(queue.held.len() <= OUTPUT_BYTES_KEPT + 2_000);
        assert!(queue.known.memory() <= 2 * (OUTPUT_BYTES_KEPT + 2_000));
    }
    queue.end(oldest, text(b"-"));
    let mut expected = vec![b'-'];
    (0..100).for_each(|byte| {
        expected.push(b'-');
        long(byte)(&mut expected);
        long(!byte)(&mut expected);
    });
    assert_eq!(written(&mut queue), expected);
}

#[test]
fn an_answer_that_takes_a_while_holds_only_later_ones_back() {
    let mut queue = ApiQueue::default();
    let numbers = [1, 2, 3].map(|byte| {
        let number = start_read(&mut queue, byte);
        queue.hand(Taker::OtherShard);
        number
    });
    queue.end(numbers[0], text(b"a"));
    queue.end(numbers[2], text(b"c"));
    assert_eq!(written(&mut queue), b"");
    queue.wait(numbers[1]);
    queue.wait(numbers[1]);
    assert_eq!(written(&mut queue), b"a");
    queue.end(numbers[1], text(b"b"));
    assert_eq!(written(&mut queue), b"bc");
    assert_eq!((queue.near, queue.held_bytes()), (0, 0));
}

#[test]
fn the_writer_gets_the_rest_of_an_output_that_was_offered() {
    let mut queue = ApiQueue::default();
    queue.answer_now(|out| out.extend_from_slice(b"abc"));
    let number = start_read(&mut queue, 1);
    queue.offer_output(|_| unreachable!("another answer is expected"));
    queue.end(number, text(b"d"));
    queue.offer_output(|output| output.len() / 2);
    queue.finish();
    queue.offer_output(|_| unreachable!("the writer ends the connection"));
    assert_eq!(written(&mut queue), b"cd");
}

#[test]
fn a_read_waits_for_a_write_of_its_key_only() {
    let mut queue = ApiQueue::default();
    let write = start_write(&mut queue, 1, 10, Taker::Elsewhere);
    assert!(queue.must_read_wait(&key(1)) && queue.must_write_wait(&key(1)));
    assert!(!queue.must_read_wait(&key(2)) && !queue.must_write_wait(&key(2)));
    queue.end_write(write);
    assert!(!queue.must_read_wait(&key(1)) && !queue.must_write_wait(&key(1)));
    assert_eq!(queue.held_bytes(), 0);
}

#[test]
fn writes_of_one_key_are_under_way_together_when_the_shard_keeps_their_order() {
    let mut queue = ApiQueue {
        next_write: u32::MAX - 1,
        ..ApiQueue::default()
    };
    let start = |queue: &mut ApiQueue, taker| start_write(queue, 1, 10, taker);
    let [a, b, c] = [(); 3].map(|()| start(&mut queue, Taker::Shard));
    assert!(!queue.must_read_wait(&key(1)) && !queue.must_write_wait(&key(1)));
    assert!(queue.must_leave_wait(&key(1)) && !queue.must_leave_wait(&key(2)));
    let elsewhere = start(&mut queue, Taker::Elsewhere);
    assert!(queue.must_read_wait(&key(1)) && queue.must_write_wait(&key(1)));
    assert_eq!((queue.in_flight(), queue.held_bytes()), (4, 40));
    for (ended, left) in [(b, 3), (b, 3), (elsewhere, 2), (a, 1), (c, 0)] {
        queue.end_write(ended);
        assert_eq!((queue.in_flight(), queue.held_bytes()), (left, left * 10));
    }
    assert!(!queue.must_leave_wait(&key(1)) && queue.shard_writes.is_empty());
}

#[test]
fn a_write_waits_for_a_read_of_its_key_and_reads_share() {
    let mut queue = ApiQueue::default();
    let read = start_read(&mut queue, 1);
    assert!(queue.must_write_wait(&key(1)) && !queue.must_read_wait(&key(1)));
    queue.end(read, text(b"r"));
    assert!(!queue.must_write_wait(&key(1)));
    assert_eq!(queue.in_flight(), 0);
}

#[test]
fn a_write_under_way_holds_no_answer_back() {
    let mut queue = ApiQueue::default();
    start_write(&mut queue, 1, 10, Taker::Elsewhere);
    queue.answer_now(|out| out.extend_from_slice(b"later"));
    assert_eq!(written(&mut queue), b"later");
}

#[test]
fn a_finished_connection_ends_after_its_last_answer() {
    let mut queue = ApiQueue::default();
    let read = start_read(&mut queue, 1);
    queue.finish();
    assert_eq!(queue.take_output(&mut Vec::new()), Next::Wait);
    queue.end(read, text(b"r"));
    assert_eq!(written(&mut queue), b"r");
    assert_eq!(queue.take_output(&mut Vec::new()), Next::End);
}

#[test]
fn an_abandoned_connection_drops_answers_and_counts_down() {
    let mut queue = ApiQueue::default();
    let (a, b) = (start_read(&mut queue, 1), start_read(&mut queue, 2));
    queue.answer_now(|out| out.push(b'c'));
    queue.abandon();
    assert_eq!(queue.take_output(&mut Vec::new()), Next::End);
    queue.end(b, text(b"b"));
    queue.end(a, text(b"a"));
    assert_eq!((queue.in_flight(), queue.held_bytes()), (0, 0));
    assert!(queue.output.is_empty());
}

/// Regression: beside 2,000 pipelines, a new client waited for seconds after its first read.
#[test]
fn a_first_read_costs_no_more_than_a_turn() {
    let mut queue = ApiQueue::default();
    start_read(&mut queue, 1);
    assert_eq!(queue.owed_bytes(), RECEIVE_BYTES_MIN);
}

#[test]
fn every_bound_stops_reading() {
    let mut queue = ApiQueue::default();
    queue.answer_now(|out| out.resize(API_OUTPUT_BYTES_PAUSE, 0));
    assert!(queue.is_full());
    queue.take_output(&mut Vec::new());
    assert!(!queue.is_full());
    queue.answer_bytes.learn(1);
    let numbers: Vec<u32> = (0..API_IN_FLIGHT_MAX)
        .map(|_| start_read(&mut queue, 1))
        .collect();
    assert!(queue.is_full());
    numbers
        .into_iter()
        .for_each(|number| queue.end(number, |_, _, _| {}));
    assert!(!queue.is_full());
    start_write(&mut queue, 1, API_IN_FLIGHT_BYTES_MAX, Taker::Elsewhere);
    assert!(queue.is_full());
}

#[test]
fn few_large_answers_are_awaited_at_once_and_many_small_ones() {
    let mut queue = ApiQueue::default();
    let fill = |queue: &mut ApiQueue| {
        let before = queue.in_flight();
        while !queue.is_full() {
            start_read(queue, 1);
        }
        queue.in_flight() - before
    };
    assert!(
        fill(&mut queue) <= 17,
        "nothing is known of the answers yet"
    );
    (0..16).for_each(|number| queue.end(number, text(b"small")));
    assert!(fill(&mut queue) >= 200, "all of them were small");
    queue.end(16, |_, _, out| out.resize(60_000, 0));
    assert!(queue.is_full(), "one was large");
}

/// Regression: beside clients with long values, each read of a new client waited in line.
#[test]
fn the_first_read_of_a_client_fits_its_allowance() {
    let mut queue = ApiQueue::default();
    assert!(queue.read_load() <= crate::limits::REQUESTS_ALLOWANCE);
    let numbers = [(); 17].map(|()| start_read(&mut queue, 1));
    assert!(queue.is_full(), "other nodes may have long values");
    queue.end(numbers[0], |_, _, out| out.resize(60_000, 0));
    assert_eq!(queue.read_load(), load(60_000));
}

#[test]
fn numbers_wrap_around() {
    let mut queue = ApiQueue {
        first_asked: u32::MAX,
        ..ApiQueue::default()
    };
    let (a, b) = (start_read(&mut queue, 1), start_read(&mut queue, 2));
    assert_eq!((a, b), (u32::MAX, 0));
    queue.end(b, text(b"b"));
    queue.end(a, text(b"a"));
    assert_eq!(written(&mut queue), b"ab");
}

#[test]
fn a_second_end_of_the_same_request_is_ignored() {
    let mut queue = ApiQueue::default();
    let read = start_read(&mut queue, 1);
    queue.end(read, text(b"a"));
    queue.end(read, text(b"a"));
    queue.end_write(7);
    assert_eq!(written(&mut queue), b"a");
}

#[test]
fn answers_behind_a_slow_request_fill_the_queue() {
    let mut queue = ApiQueue::default();
    let slow = start_read(&mut queue, 1);
    let known = (API_IN_FLIGHT_MAX - 1) * KNOWN_PER_REQUEST;
    for _ in 0..known {
        assert!(!queue.is_full());
        queue.answer_now(|out| out.push(b'a'));
    }
    assert!(queue.is_full());
    queue.end(slow, text(b"a"));
    assert_eq!(written(&mut queue), vec![b'a'; known + 1]);
    start_read(&mut queue, 2);
    assert!(!queue.is_full());
}

#[test]
fn answers_wait_for_the_rest_of_their_pipeline_and_not_for_the_next_one() {
    let mut queue = ApiQueue::default();
    queue.answer_now(|out| out.push(b'a'));
    let b = start_read(&mut queue, 1);
    queue.begin_pipeline();
    start_read(&mut queue, 2);
    assert!(queue.is_partial());
    queue.end(b, text(b"b"));
    assert!(!queue.is_partial());
    assert_eq!(written(&mut queue), b"ab");
}

/// Regression: the connection stayed open for ever if the last part had left before the command ended.
#[test]
fn the_writer_sees_the_end_of_a_reply_that_has_left_in_parts() {
    let mut queue = ApiQueue::default();
    let number = queue.start_read(NO_KEY, Form::Dht);
    queue.add_part(|out| out.push(1));
    queue.finish();
    assert_eq!(queue.take_output(&mut Vec::new()), Next::Write);
    assert!(!queue.needs_writer());
    queue.end(number, |_, _, _| {});
    assert!(queue.needs_writer());
    assert_eq!(queue.take_output(&mut Vec::new()), Next::End);
}
