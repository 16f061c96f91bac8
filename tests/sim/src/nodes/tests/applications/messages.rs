//! A subscriber on every host, and publishers everywhere. A subscriber gets every acknowledged message
//! once and in order, or is closed before it gets a later one.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::broker::{self, Feed, HUB, RENEWAL, Topic};
use proto::message::Answer;
use redis_commands::bulks::{self, Bulks};

use super::super::{Asked, NodeState, Setup, seconds};
use super::{Trial, trials};

#[test]
fn a_subscriber_gets_every_acknowledged_message_or_is_closed() {
    trials(
        |_| {},
        |trial| {
            let mut talk = Talk::new(trial);
            talk.run_for(seconds(1));
            for _ in 0..3 {
                talk.trial.fail();
                let lasting =
                    Duration::from_millis([300, 1_000, 3_000, 20_000][talk.trial.dice.index(4)]);
                talk.run_for(lasting);
                talk.come_back();
                talk.run_for(seconds(8));
            }
            // A full mailbox drops pushes.
            talk.drops_one_in = Some(20);
            talk.run_for(seconds(2));
            talk.drops_one_in = None;
            talk.run_for(seconds(14));
            talk.check();
        },
    );
}

#[test]
fn the_subscribers_of_other_hosts_stay_through_a_planned_stop_and_the_return() {
    trials(
        |_| {},
        |trial| {
            let mut talk = Talk::new(trial);
            talk.run_for(seconds(1));
            for node in 0..talk.hosts.len() {
                talk.trial.world.leave(node);
                talk.trial.away = Some(node);
                while talk.trial.world.state(node) != NodeState::Down {
                    talk.run_for(RENEWAL);
                }
                talk.come_back();
                talk.run_for(seconds(8));
                let closed = Vec::from_iter(talk.closed.iter().map(|it| it.node));
                assert_eq!(closed, Vec::from_iter(0..=node));
            }
            talk.check();
        },
    );
}

struct Talk<'a> {
    trial: &'a mut Trial,
    /// `None` while the node serves no clients.
    hosts: Vec<Option<Host>>,
    closed: Vec<Subscriber>,
    messages: Vec<Message>,
    /// The messages without an answer, by their tickets.
    publishing: BTreeMap<u64, usize>,
    drops_one_in: Option<u64>,
}

/// The runtime's part on one shard.
struct Host {
    shard: u8,
    feed: Feed,
    asked: Option<u64>,
    renew_at: Duration,
    subscriber: Subscriber,
}

#[derive(Default)]
struct Subscriber {
    node: usize,
    confirmed_at: Option<Duration>,
    /// The last time at which its node has run, and has left it open.
    seen_at: Duration,
    got: Vec<usize>,
}

struct Message {
    sent_at: Duration,
    acknowledged_at: Option<Duration>,
}

impl<'a> Talk<'a> {
    fn new(trial: &'a mut Trial) -> Self {
        Self {
            hosts: (0..trial.world.setup().nodes).map(|_| None).collect(),
            trial,
            closed: Vec::new(),
            messages: Vec::new(),
            publishing: BTreeMap::new(),
            drops_one_in: None,
        }
    }

    fn come_back(&mut self) {
        let (world, node) = (&mut self.trial.world, self.trial.away.take().unwrap());
        world.heal_all();
        world.resume(node);
        world.start(node, &[(node + 1) % self.hosts.len()]);
    }

    fn run_for(&mut self, time: Duration) {
        let until = self.trial.world.now() + time;
        while self.trial.world.now() < until {
            (0..self.hosts.len()).for_each(|node| self.renew(node));
            if self.trial.dice.one_in(4) {
                self.publish();
            }
            self.trial.world.run_for(Duration::from_millis(5));
            self.take_answers();
            self.take_pushes();
        }
    }

    fn renew(&mut self, node: usize) {
        let (Trial { world, dice, .. }, place) = (&mut *self.trial, &mut self.hosts[node]);
        if world.state(node) != NodeState::Serving {
            return self.closed.extend(place.take().map(|it| it.subscriber));
        }
        if world.is_paused(node) {
            return;
        }
        let new = || Subscriber {
            node,
            ..Subscriber::default()
        };
        let host = place.get_or_insert_with(|| {
            let shard = dice.below(world.setup().shards.into()) as u8;
            let mut feed = Feed::new(HUB, Setup::name(node), shard, dice.roll());
            feed.set(&Topic::new(Topic::PATTERN, b"news*").unwrap(), 1);
            Host {
                shard,
                feed,
                asked: None,
                renew_at: Duration::ZERO,
                subscriber: new(),
            }
        });
        if host.feed.take_loss(world.now()) {
            self.closed
                .push(std::mem::replace(&mut host.subscriber, new()));
            host.renew_at = Duration::ZERO;
        }
        host.subscriber.seen_at = world.now();
        if host.asked.is_none() && (world.now() >= host.renew_at || host.feed.has_news()) {
            host.asked = world
                .ask(node, host.shard, Asked::Key(host.feed.request()))
                .map(|it| it.0);
        }
    }

    fn publish(&mut self) {
        let (Trial { world, dice, .. }, number) = (&mut *self.trial, self.messages.len());
        let topic = Topic::new(Topic::CHANNEL, format!("news{}", number % 3).as_bytes()).unwrap();
        let call = broker::call([b"publish", topic.as_bytes(), &(number as u64).to_le_bytes()]);
        let (node, shard) = (
            dice.index(self.hosts.len()),
            dice.below(world.setup().shards.into()),
        );
        if !world.is_paused(node)
            && let Some(ticket) = world.ask(node, shard as u8, Asked::Key(call))
        {
            self.publishing.insert(ticket.0, number);
            self.messages.push(Message {
                sent_at: world.now(),
                acknowledged_at: None,
            });
        }
    }

    fn take_answers(&mut self) {
        let now = self.trial.world.now();
        while let Some((node, ticket, answer)) = self.trial.world.poll_answer() {
            if let Some(number) = self.publishing.remove(&ticket.0) {
                self.messages[number].acknowledged_at =
                    matches!(answer, Answer::Changed(_)).then_some(now);
            } else if let Some(host) = self.hosts[node]
                .as_mut()
                .filter(|it| it.asked == Some(ticket.0))
            {
                host.asked = None;
                host.renew_at = now + RENEWAL;
                if host.feed.handle_answer(&answer.borrowed(), now) {
                    host.subscriber.confirmed_at.get_or_insert(now);
                }
            }
        }
    }

    fn take_pushes(&mut self) {
        let Trial { world, dice, .. } = &mut *self.trial;
        let now = world.now();
        for (node, push) in world.pushes.drain(..) {
            let is_dropped = self.drops_one_in.is_some_and(|it| dice.one_in(it));
            let Some(host) = self.hosts[node].as_mut().filter(|_| !is_dropped) else {
                continue;
            };
            let first = host.feed.handle_push(&push, now).then_some(push);
            let due = first
                .into_iter()
                .chain(std::iter::from_fn(|| host.feed.poll_push(now)));
            let numbers = due.map(|it| bulks::number(Bulks(&it).array::<2>()[1]) as usize);
            host.subscriber.got.extend(numbers);
        }
    }

    fn check(&self) {
        let open = self.hosts.iter().flatten().map(|it| (&it.subscriber, true));
        for (subscriber, is_open) in open.chain(self.closed.iter().map(|it| (it, false))) {
            let places =
                BTreeMap::from_iter(subscriber.got.iter().enumerate().map(|(at, it)| (*it, at)));
            assert_eq!(
                places.len(),
                subscriber.got.len(),
                "a message has come twice"
            );
            assert!(
                !is_open || places.len() > 100,
                "an open subscriber gets nothing"
            );
            // Both sides of a partition have a broker, unless the ring needs a majority.
            if self.trial.world.setup().doubt.needs_majority {
                self.check_whole(
                    subscriber,
                    &places,
                    subscriber.seen_at.checked_sub(seconds(9)),
                );
            }
        }
    }

    /// A subscriber must have the messages that were acknowledged by the time `due`, or its node would have
    /// closed it earlier.
    fn check_whole(
        &self,
        subscriber: &Subscriber,
        places: &BTreeMap<usize, usize>,
        due: Option<Duration>,
    ) {
        // The latest start among the messages that the subscriber has got before each one.
        let mut latest = vec![Duration::ZERO];
        for number in &subscriber.got {
            latest.push(self.messages[*number].sent_at.max(latest[latest.len() - 1]));
        }
        for (number, message) in self.messages.iter().enumerate() {
            let is_meant = subscriber
                .confirmed_at
                .is_some_and(|it| it <= message.sent_at);
            let Some(acknowledged_at) = message.acknowledged_at.filter(|_| is_meant) else {
                continue;
            };
            let place = places.get(&number).copied();
            let is_overtaken = latest[place.unwrap_or(subscriber.got.len())] > acknowledged_at;
            let is_missed = place.is_none() && due.is_some_and(|it| acknowledged_at <= it);
            assert!(
                !is_overtaken && !is_missed,
                "node {} has message {number} of {acknowledged_at:?} at {place:?}",
                subscriber.node
            );
        }
    }
}
