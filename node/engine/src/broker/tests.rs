//! A broker and the feed of one shard, without a network between them.

use proto::membership::Term;
use proto::message::{Action, Answer};
use redis_commands::program::Outcome;

use super::handover::PART_WAIT;
use super::*;

struct Rig {
    broker: Broker,
    feed: Feed,
    now: Duration,
}

fn channel(name: &str) -> Topic {
    Topic::new(Topic::CHANNEL, name.as_bytes()).unwrap()
}

fn tenure(counter: u64, previous: u64) -> Option<Tenure> {
    let term = |counter| Term { counter, tie: 7 };
    Some(Tenure {
        term: term(counter),
        previous: Some(term(previous)),
    })
}

fn host(name: &str) -> NodeName {
    NodeName::parse(name).unwrap()
}

impl Rig {
    fn new() -> Self {
        let mut rig = Self {
            broker: Broker::default(),
            feed: Feed::new(HUB, host("a:1"), 0, u64::MAX - 4),
            now: Duration::ZERO,
        };
        rig.broker.handle_tenure(tenure(1, 0), Vec::new, rig.now);
        for name in ["news", "chat"] {
            rig.feed.set(&channel(name), 1);
        }
        assert!(rig.renew());
        rig
    }

    fn send_request(&mut self) -> Vec<u8> {
        let Action::Change(change) = self.feed.request().action else {
            panic!("a call is a change")
        };
        let answer = self
            .broker
            .handle_call(HUB, &change.operand, false, self.now);
        answer.unwrap()
    }

    fn renew(&mut self) -> bool {
        let answer = self.send_request();
        self.feed
            .handle_answer(&Outcome::answer(&answer[..]), self.now)
    }

    /// The number of receivers; `None` if the publisher has to wait.
    fn publish(&mut self, name: &str, text: &[u8]) -> Option<u64> {
        let call = bulks::pack([b"publish", channel(name).as_bytes(), text]);
        let answer = self.broker.handle_call(HUB, &call, false, self.now);
        answer.ok().map(|it| bulks::number(&it))
    }

    fn pushes(&mut self) -> Vec<Vec<u8>> {
        Vec::from_iter(std::iter::from_fn(|| Some(self.broker.poll_push()?.2)))
    }

    /// The texts that the subscribers get.
    fn deliver<'a>(&mut self, pushes: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<u8> {
        let mut due = Vec::new();
        for push in pushes {
            due.extend(self.feed.handle_push(push, self.now).then(|| push.clone()));
            due.extend(std::iter::from_fn(|| self.feed.poll_push(self.now)));
        }
        due.iter().map(|it| Bulks(it).array::<2>()[1][0]).collect()
    }

    /// Whether the feed reports a loss while it is renewed for four seconds.
    fn loses(&mut self) -> bool {
        (0..20).any(|_| {
            self.renew();
            self.now += RENEWAL;
            self.feed.take_loss(self.now)
        })
    }

    /// Ends the broker's term, and lets another host follow with these of the parts.
    fn hand_over(&mut self, next: Option<Tenure>, arrives: impl Fn(usize) -> bool) -> usize {
        self.broker
            .handle_tenure(None, || vec![host("b:1")], self.now);
        let parts = self.pushes();
        self.broker = Broker::default();
        for (_, part) in parts
            .iter()
            .enumerate()
            .filter(|(index, _)| arrives(*index))
        {
            assert!(self.broker.handle_push(part, self.now));
        }
        self.now += PART_WAIT;
        self.broker.handle_tenure(next, Vec::new, self.now);
        parts.len()
    }
}

#[test]
fn pushes_are_delivered_once_and_in_order_and_none_behind_a_gap() {
    let mut rig = Rig::new();
    for text in 1..=5 {
        rig.publish("news", &[text]);
    }
    let pushes = rig.pushes();
    assert_eq!(
        rig.deliver([1, 0, 0, 2, 4].map(|it| &pushes[it])),
        [1, 2, 3]
    );
    assert!(rig.loses());
    assert_eq!(rig.deliver([&pushes[3]]), []);

    assert!(rig.renew());
    rig.publish("news", &[6]);
    let later = rig.pushes();
    assert_eq!(rig.deliver([&pushes[0], &later[0]]), [6]);
    assert!(!rig.loses());
}

#[test]
fn the_count_of_a_renewal_shows_the_loss_of_the_last_push() {
    let mut rig = Rig::new();
    rig.publish("news", &[1]);
    assert!(rig.loses());
}

#[test]
fn a_lost_answer_and_a_cut_without_messages_are_no_loss() {
    let mut rig = Rig::new();
    rig.send_request();
    let failed = Answer::Failed(failure(FailureCode::Unknown));
    assert!(!rig.feed.handle_answer(&failed, rig.now));
    rig.broker.handle_unreachable(&host("a:1"));
    assert_eq!(rig.publish("other", &[1]), Some(0));
    assert!(!rig.loses());

    rig.broker.handle_unreachable(&host("a:1"));
    assert_eq!(rig.publish("news", &[1]), Some(0));
    assert!(rig.loses());
}

#[test]
fn a_first_request_that_comes_late_does_not_replace_the_lease() {
    let mut rig = Rig::new();
    rig.feed = Feed::new(HUB, host("a:1"), 0, 1 << 40);
    rig.feed.set(&channel("news"), 1);
    let Action::Change(late) = rig.feed.request().action else {
        panic!("a call is a change")
    };
    rig.feed
        .handle_answer(&Answer::Failed(failure(FailureCode::Unknown)), rig.now);
    assert!(rig.renew());
    rig.broker
        .handle_call(HUB, &late.operand, false, rig.now)
        .unwrap();
    assert!(!rig.loses());
}

#[test]
fn additions_do_not_overtake_removals() {
    let mut rig = Rig::new();
    for changes in [&[("z", 1)][..], &[("z", 0), ("a", 1)]] {
        for (prefix, count) in changes {
            for number in 0..Topic::PER_SHARD_MAX {
                rig.feed.set(&channel(&format!("{prefix}{number}")), *count);
            }
        }
        while !rig.feed.lease().is_sent() {
            assert!(rig.renew());
        }
    }
}

#[test]
fn a_broker_that_stays_silent_is_a_loss() {
    let mut rig = Rig::new();
    rig.feed.request();
    assert!(!rig.feed.take_loss(LEASE_TIME - RENEWAL));
    assert!(rig.feed.take_loss(LEASE_TIME));
}

#[test]
fn publishers_wait_for_the_window_and_for_the_topics_of_a_laggard_only() {
    let mut rig = Rig::new();
    let long = vec![1; 200 << 10];
    assert_eq!(
        [(); 3].map(|()| rig.publish("news", &long)),
        [Some(1), Some(1), None]
    );
    assert_eq!(rig.publish("chat", &[2]), Some(1));
    let pushes = rig.pushes();
    rig.deliver(&pushes);
    assert!(rig.feed.has_news() && rig.feed.hold([&channel("news")]));
    rig.renew();
    assert_eq!(
        [rig.publish("news", &long), rig.publish("chat", &long)],
        [None, Some(1)]
    );
    // Short messages pass a laggard for a while.
    let passed = (0..99).take_while(|_| rig.publish("news", &[3; 10_000]).is_some());
    assert_eq!(passed.count(), 27);
    let pushes = rig.pushes();
    rig.deliver(&pushes);
    assert!(rig.feed.hold([]) && rig.feed.has_news());
    rig.renew();
    assert_eq!(rig.publish("news", &[3]), Some(1));
}

#[test]
fn leases_pass_to_the_very_next_broker_only_and_only_whole() {
    for (next, missing, is_lost) in [
        (tenure(3, 1), 99, false),
        (tenure(3, 2), 99, true),
        (tenure(2, 1), 1, true),
    ] {
        let mut rig = Rig::new();
        for number in 0..10_000 {
            rig.feed.set(&channel(&format!("{number:40}")), 1);
        }
        rig.renew();
        rig.publish("news", &[1]);
        let first = rig.pushes();
        assert!(rig.hand_over(next, |index| index != missing) > 2);
        assert_eq!(
            rig.publish(&format!("{:40}", 9_999), &[2]),
            Some((!is_lost).into())
        );
        let second = rig.pushes();
        let texts = rig.deliver(second.iter().chain(&first));
        assert_eq!(texts, [1, 2][..2 - usize::from(is_lost)]);
        assert_eq!(rig.loses(), is_lost);
    }
}

#[test]
fn leases_that_come_after_a_message_are_not_taken() {
    let mut rig = Rig::new();
    rig.broker
        .handle_tenure(None, || vec![host("b:1")], rig.now);
    let parts = rig.pushes();
    rig.broker = Broker::default();
    rig.broker.handle_tenure(tenure(2, 1), Vec::new, rig.now);
    assert_eq!(rig.publish("news", &[1]), Some(0));
    rig.broker.handle_push(&parts[0], rig.now);
    assert!(rig.loses());
}

#[test]
fn a_broker_keeps_its_leases_through_a_claim_unless_another_one_has_served_meanwhile() {
    for (previous, is_lost) in [(1, false), (2, true)] {
        let mut rig = Rig::new();
        rig.broker.handle_tenure(None, Vec::new, rig.now);
        rig.broker
            .handle_tenure(tenure(3, previous), Vec::new, rig.now);
        assert_eq!(rig.loses(), is_lost);
    }
}
