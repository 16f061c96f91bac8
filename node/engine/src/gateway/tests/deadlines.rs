//! Tests of the time that a slow sequence gains.

use std::time::Duration;

use proto::message::{Answer, Request};
use redis_commands::program::{Mode, Outcome};

use super::GATEWAY;
use super::joins::{DEPUTY, JOINER, with_deputy};
use super::pipelines::append;
use crate::request::Ticket;
use crate::testnet::{Plan, TestNet, program};

/// Regression: the requests went one at a time, and the last ones missed their deadline.
#[test]
fn a_pipeline_through_a_deputy_may_take_longer_than_the_deadline() {
    for is_write in [false, true] {
        let (mut net, keys) = with_deputy();
        let request = match is_write {
            true => append(keys[0], b"a"),
            false => Request::get(keys[0]),
        };
        let (begun, deadline) = (net.now().mono, Duration::from_secs(5));
        for ticket in net.begin_all(GATEWAY, &[request; 100]) {
            let answer = wait_on_slow_links(&mut net, ticket);
            assert!(!answer.is_failed(), "{answer:?}");
        }
        assert!(net.now().mono > begun + deadline);
    }
}

#[test]
fn no_write_of_a_slow_pipeline_is_applied_after_eleven_deadlines() {
    let (mut net, keys) = with_deputy();
    let end = net.now().mono + 11 * Duration::from_secs(5);
    let writes = net.begin_all(GATEWAY, &[append(keys[0], b"a"); 800]);
    let is_applied = |it: &&Ticket| !wait_on_slow_links(&mut net, **it).is_failed();
    let applied = writes.iter().take_while(is_applied).count();
    assert!((100..writes.len()).contains(&applied), "{applied}");
    assert!(net.now().mono <= end);
    net.run(100);
    for write in &writes[applied + 1..] {
        assert!(net.answer(*write).is_some_and(|it| it.is_failed()));
    }
}

#[test]
fn a_pipeline_that_gets_no_more_answers_fails_within_one_deadline() {
    let (mut net, keys) = with_deputy();
    let reads = net.begin_all(GATEWAY, &[Request::get(keys[0]); 100]);
    let (answered, rest) = reads.split_at(50);
    for read in answered {
        assert!(!wait_on_slow_links(&mut net, *read).is_failed());
    }
    net.kill(JOINER);
    net.kill(DEPUTY);
    net.run(5_100);
    for read in rest {
        assert!(net.answer(*read).is_some_and(|it| it.is_failed()));
    }
}

/// The replies are so long that the owner lets only two of them wait for the replicas.
#[test]
fn a_pipeline_of_programs_on_an_own_slot_may_take_longer_than_the_deadline() {
    let mut plan = Plan::new(3, 1);
    plan.adjust = |it| {
        it.config.params.value_max = 64 << 10;
        it.config.operations_bytes_max = 64 << 10;
    };
    let mut net = plan.found();
    let key = net.keys_of(GATEWAY.0)[0];
    let stored = net.ask(GATEWAY, Request::put(key, 0, &[0; 40_000]), 10);
    assert!(!stored.is_failed(), "{stored:?}");
    let name = str::from_utf8(key.name().unwrap()).unwrap();
    let mode = Mode {
        may_write: true,
        ..Mode::default()
    };
    let program = program(mode, name, &["INCR {@}count", "GET @"]);
    let request = program.request(key).unwrap();
    let begun = net.now().mono;
    for ticket in net.begin_all(GATEWAY, &[request.borrowed(); 300]) {
        let outcome = Outcome::of(&wait_on_slow_links(&mut net, ticket).borrowed());
        assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
    }
    assert!(net.now().mono > begun + Duration::from_secs(5));
}

/// Waits for an answer while each hop takes 20 ms.
fn wait_on_slow_links(net: &mut TestNet, ticket: Ticket) -> Answer<Vec<u8>> {
    let answer = (0..300).find_map(|_| {
        net.answer(ticket).or_else(|| {
            let frames = Vec::from_iter(std::iter::from_fn(|| net.take_frame()));
            net.skip(Duration::from_millis(20));
            frames.into_iter().for_each(|it| net.deliver_frame(it));
            net.run_timers();
            None
        })
    });
    answer.expect("an answer by the deadline")
}
