//! The commands to publish and subscribe.

use std::collections::BTreeSet;
use std::rc::Rc;

use engine::broker::Topic;
use proto::slot::{Slot, SlotSet};
use redis_commands::bulks::Bulks;
use redis_commands::{bulks, reply};

use super::question::{About, Part};
use super::server::unknown_part;
use super::task::Task;
use super::transaction::{self, Step};
use super::{Done, Turn};
use crate::front::connection::ApiConnection;
use crate::front::connections::ApiConnections;
use crate::front::ordered::load;
use crate::front::subscribers;

#[derive(Default)]
pub(super) struct Subscriptions {
    topics: BTreeSet<Topic>,
    /// Replies count these channels apart from the other topics.
    sharded: usize,
    /// The sum of [`subscribers::weight`] over the topics.
    weight: usize,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) const fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.topics.iter()
    }

    pub(super) fn with_sign(&self, sign: u8) -> impl Iterator<Item = &Topic> {
        self.topics.iter().filter(move |it| it.sign() == sign)
    }

    pub(super) fn clear(&mut self, task: &Task) {
        for topic in std::mem::take(self).topics {
            subscribers::set(&task.connections, &task.connection, &topic, false);
        }
    }

    /// Returns whether that is a change.
    fn set(&mut self, task: &Task, topic: &Topic, is_in: bool) -> bool {
        let is_change = if is_in {
            self.topics.insert(topic.clone())
        } else {
            self.topics.remove(topic)
        };
        if is_change {
            subscribers::set(&task.connections, &task.connection, topic, is_in);
            match is_in {
                true => self.weight += subscribers::weight(topic),
                false => self.weight -= subscribers::weight(topic),
            }
        }
        if is_change && topic.sign() == Topic::SHARD {
            self.sharded = if is_in {
                self.sharded + 1
            } else {
                self.sharded - 1
            };
        }
        is_change
    }
}

pub(crate) fn unsubscribe_all(connections: &Rc<ApiConnections>, connection: &Rc<ApiConnection>) {
    if connection.is_subscriber() {
        // This task never runs, so its number does not matter.
        connection
            .session()
            .subscriptions
            .clear(&Task::new(connections, connection, 0));
    }
}

/// All forms of SUBSCRIBE and UNSUBSCRIBE. The replies wait until the broker knows of the change.
pub(super) fn subscribe(turn: &mut Turn<'_>) -> Done {
    turn.await_earlier()?;
    let (name, task, is_resp3) = (
        turn.word(0).to_ascii_lowercase(),
        turn.task(),
        turn.session.lasting.is_resp3,
    );
    let sign = match &name[..] {
        b"subscribe" | b"unsubscribe" => Topic::CHANNEL,
        [b'p', ..] => Topic::PATTERN,
        _ => Topic::SHARD,
    };
    let (is_in, mut topics) = (!name.ends_with(b"unsubscribe"), topics(turn, 1, sign)?);
    if is_in {
        let own = &turn.session.subscriptions;
        let new = BTreeSet::from_iter(topics.iter().filter(|it| !own.topics.contains(*it)));
        let added = new.into_iter().map(subscribers::weight).sum();
        subscribers::make_room(turn.connections, turn.connection.place, own.weight, added)?;
    }
    let (own, mut replies) = (&mut turn.session.subscriptions, Vec::new());
    let mut write = |topic: Option<&Topic>, own: &Subscriptions| {
        reply::push(&mut replies, 3, is_resp3);
        reply::bulk(&mut replies, &name);
        reply::maybe(&mut replies, topic.map(Topic::name), is_resp3);
        reply::integer(
            &mut replies,
            if sign == Topic::SHARD {
                own.sharded
            } else {
                own.topics.len() - own.sharded
            } as i64,
        );
    };
    if topics.is_empty() {
        topics.extend(own.with_sign(sign).cloned());
    }
    if topics.is_empty() {
        write(None, own);
    }
    topics.retain(|topic| {
        let is_change = own.set(&task, topic, is_in);
        write(Some(topic), own);
        is_change
    });
    // Libraries expect no message of a topic before its confirmation.
    turn.queue.defer_messages(turn.queue.next_asked());
    turn.alone(
        async move |task, out| match subscribers::confirm(&task.connections).await {
            Err(why) if is_in => {
                for topic in &topics {
                    task.connection
                        .session()
                        .subscriptions
                        .set(task, topic, false);
                }
                reply::error(out, &why);
            }
            _ => *out = replies,
        },
    )
}

pub(super) fn publish(turn: &mut Turn<'_>) -> Done {
    let (bytes, message) = (
        turn.word(1).len() + turn.word(2).len(),
        |turn: &Turn<'_>| [0, 1, 2].map(|index| turn.word(index).to_vec()),
    );
    if turn.session.transaction.is_some() {
        let message = message(turn);
        return transaction::queue(turn, 0, |_| Step::Publish(message));
    }
    turn.take_room(1, bytes, load(bytes))?;
    let message = message(turn);
    turn.spawn(None, bytes, async move |task, out| {
        task.answer_publish(&message, true, out).await;
    });
    Ok(())
}

pub(super) fn pubsub(turn: &mut Turn<'_>) -> Done {
    let part = turn.word(1).to_ascii_uppercase();
    let sign = if part.starts_with(b"SHARD") {
        Topic::SHARD
    } else {
        Topic::CHANNEL
    };
    match (&part[..], turn.words.len()) {
        (b"NUMPAT", 2) => list(turn, vec![Topic::PATTERN, b'*']),
        (b"CHANNELS" | b"SHARDCHANNELS", 2) => list(turn, vec![sign, b'*']),
        (b"CHANNELS" | b"SHARDCHANNELS", 3) => {
            // In Redis, stars do not match an empty name.
            let pattern = turn.pattern(2)?;
            let has_only_stars = !pattern.is_empty() && pattern.iter().all(|it| *it == b'*');
            list(
                turn,
                [
                    &[sign][..],
                    if has_only_stars { &b"?*"[..] } else { &pattern },
                ]
                .concat(),
            )
        }
        (b"NUMSUB" | b"SHARDNUMSUB", _) => {
            let topics = topics(turn, 2, sign)?;
            match turn.own_slots()?.filter(|_| sign == Topic::SHARD) {
                // The question renews the map.
                Some(own) => {
                    turn.question_then(About::Cluster(Part::MyId), async move |task, said| {
                        if !said.starts_with(b"-") {
                            *said =
                                count(task, &topics, Some(task.connections.cluster.covered(&own)))
                                    .await;
                        }
                    })
                }
                None => {
                    turn.alone(async move |task, out| out.extend(count(task, &topics, None).await))
                }
            }
        }
        (other, _) => Err(unknown_part("PUBSUB", other)),
    }
}

fn list(turn: &mut Turn<'_>, pattern: Vec<u8>) -> Done {
    turn.alone(
        async move |task, out| match task.call_broker([b"list", &pattern[..]]).await {
            Ok(found) if pattern[0] == Topic::PATTERN => {
                reply::integer(out, Bulks(&found).count() as i64);
            }
            Ok(found) => {
                reply::array(out, Bulks(&found).count());
                Bulks(&found).for_each(|it| reply::bulk(out, Topic::from_bytes(it).name()));
            }
            Err(why) => reply::error(out, &why),
        },
    )
}

/// A client of Redis Cluster adds up the answers of all nodes, so each counts its own subscribers. For a sharded
/// channel the client may ask only the host of its slot, so the node counts all subscribers in its `slots` instead.
async fn count(task: &Task, topics: &[Topic], slots: Option<SlotSet>) -> Vec<u8> {
    let host = if slots.is_none() && task.connection.session().lasting.redirects.is_some() {
        task.connections.name.as_str()
    } else {
        ""
    };
    let mut out = Vec::new();
    reply::array(&mut out, 2 * topics.len());
    for some in topics.chunks(TOPICS_PER_CALL) {
        let call = [b"count", host.as_bytes()].into_iter();
        let counts = match task
            .call_broker(call.chain(some.iter().map(Topic::as_bytes)))
            .await
        {
            Ok(counts) => counts,
            Err(why) => {
                out.clear();
                reply::error(&mut out, &why);
                break;
            }
        };
        for (topic, count) in some.iter().zip(counts.chunks(8)) {
            let is_own = slots
                .as_ref()
                .is_none_or(|it| it.contains(Slot::of_name(topic.name())));
            reply::bulk(&mut out, topic.name());
            reply::integer(
                &mut out,
                if is_own {
                    bulks::number(count).cast_signed()
                } else {
                    0
                },
            );
        }
    }
    out
}

fn topics(turn: &Turn<'_>, first: usize, sign: u8) -> Result<Vec<Topic>, String> {
    (first..turn.words.len())
        .map(|index| Topic::new(sign, turn.word(index)))
        .collect()
}

/// So many of the longest names fit into a call.
const TOPICS_PER_CALL: usize = 256;
