//! The counters and locks of `--judge`: stores them before the churn, uses them during it, and
//! counts the findings of their judges.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use clap::ValueEnum;
use driver::console::say;
use driver::plan::owners::Owners;
use history::judge::{COUNTER_START, Call, FIRST_TOKEN, Harm, Judge, Op, Reply, Rule};
use http_client::Method;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use reporting::Judged;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::calls::{http, incr};
use crate::commands::fleet::{Fleet, Node, POLL};

/// The promise that a ring has to keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Promise {
    /// No answer misses a value from before the churn. The nodes need data folders
    Complete,
    /// Also no counter goes back, and no lock is granted twice, as with `minority = refuse`
    Writes,
}

/// Of each four keys, two are counters, one is a lock that stays held, and one is a lock that
/// clients take and release.
pub(super) struct Ledger {
    fleet: Arc<Fleet>,
    /// The beginning of the names of the keys. Each run has its own.
    prefix: String,
    books: Mutex<Books>,
}

struct Books {
    promised: Rule,
    judges: Vec<Judge>,
    harmed: BTreeSet<(usize, Harm)>,
    judged: Judged,
}

impl Ledger {
    /// Stores so many counters and as many locks, and waits until they have all their copies.
    pub(super) async fn open(
        fleet: Arc<Fleet>,
        (promise, counters): (Promise, u16),
        key_prefix: &str,
        limit: Option<Duration>,
    ) -> io::Result<Arc<Self>> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let ledger = Arc::new(Self {
            fleet,
            prefix: format!("{key_prefix}loadgen-{:x}", now.as_micros()),
            books: Mutex::new(Books::new(promise, counters)),
        });
        // A host that still has to give up its copy of a slot would keep one without these keys.
        ledger.fleet.bring_back(limit).await?;
        let failed = ledger.for_all(|ledger, node, key| async move {
            let first = if is_counter(key) {
                COUNTER_START
            } else {
                FIRST_TOKEN
            };
            http(
                &node.admin,
                Method::POST,
                &ledger.name(key),
                Some(first),
                None,
            )
            .await
            .0
        });
        let failed = failed.await;
        if failed > 0 {
            return Err(io::Error::other(format!(
                "--judge: {failed} counters and locks could not be stored through /kv at the admin \
                 addresses; check CHORDITE_PASSWORD, and that the nodes have room"
            )));
        }
        ledger.fleet.bring_back(limit).await?;
        Ok(ledger)
    }

    /// Uses random keys through nodes that are ready, until the future is dropped. The pace does not
    /// depend on the answers, so that slow refusals count in full.
    pub(super) async fn work(self: Arc<Self>, owners: Arc<Owners>, seed: u64) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (mut pace, mut turns) = (interval(TURN_PAUSE), JoinSet::new());
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            pace.tick().await;
            while turns.try_join_next().is_some() {}
            let living = Vec::from_iter(
                owners
                    .living()
                    .iter()
                    .filter_map(|it| self.fleet.number_of(it)),
            );
            let node = living.choose(&mut rng).copied();
            let Some(node) = node.filter(|_| turns.len() < TURNS_MAX) else {
                continue;
            };
            let (ledger, node) = (Arc::clone(&self), self.fleet.node(node));
            let key = rng.random_range(0..self.books().judges.len());
            let reads_first = rng.random_bool(0.5);
            turns.spawn(async move { ledger.turn(&node, key, reads_first).await });
        }
    }

    /// The counts so far.
    pub(super) fn judged(&self) -> Judged {
        self.books().judged.clone()
    }

    /// Increments each counter and asks for each lock, when all nodes are back. Then deletes them.
    pub(super) async fn close(self: &Arc<Self>) -> Judged {
        let during = self.judged();
        let unanswered =
            self.for_all(|ledger, node, key| async move { ledger.turn(&node, key, false).await });
        let unanswered = unanswered.await;
        self.delete().await;
        Judged {
            requests: during.requests,
            refused: during.refused,
            unknown: during.unknown,
            unanswered,
            ..self.judged()
        }
    }

    pub(super) async fn delete(self: &Arc<Self>) {
        let left = self.for_all(|ledger, node, key| async move {
            http(&node.admin, Method::DELETE, &ledger.name(key), None, None)
                .await
                .0
        });
        if left.await > 0 {
            self.tell_left();
        }
    }

    /// Names the keys that stay in the ring.
    pub(super) fn tell_left(&self) {
        say(format!("not all keys {}-* could be deleted", self.prefix));
    }

    /// Sends a request for each key, and after a failure again through the next node. Returns the
    /// number of keys that got no answer.
    async fn for_all<F>(self: &Arc<Self>, ask: fn(Arc<Self>, Node, usize) -> F) -> u64
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        let (keys, mut clients) = (self.books().judges.len(), JoinSet::new());
        for first in 0..CLIENTS {
            let (ledger, nodes) = (Arc::clone(self), self.fleet.sound_nodes());
            clients.spawn(async move {
                let (mut failed, mut retries) = (0, 0);
                for key in (first..keys).step_by(CLIENTS) {
                    let node = |retries: usize| nodes[(key + retries) % nodes.len()].clone();
                    while let Reply::Refused | Reply::Unknown =
                        ask(Arc::clone(&ledger), node(retries), key).await
                    {
                        if retries == RETRIES_MAX {
                            failed += 1;
                            break;
                        }
                        retries += 1;
                        sleep(POLL).await;
                    }
                }
                failed
            });
        }
        clients.join_all().await.into_iter().sum::<u64>()
    }

    /// Sends `INCR` or asks for a lock, or reads the key and writes it if it is still the same.
    async fn turn(&self, node: &Node, key: usize, reads_first: bool) -> Reply {
        let name = self.name(key);
        let begin = |op| self.books().judges[key].send(op);
        let end = |call: Call, reply| {
            self.books().hear(key, &call, reply, (&name, &node.p2p));
            reply
        };
        let send = |method, value, tag| http(&node.admin, method, &name, value, tag);
        if !reads_first && !is_counter(key) {
            let call = begin(Op::Lock);
            let (reply, _) = send(Method::POST, Some(call.token()), None).await;
            return end(call, reply);
        }
        if let Some(server) = node.open_resp().filter(|_| !reads_first) {
            return end(begin(Op::Increment), incr(server, &name).await);
        }
        let call = begin(Op::Read);
        let (read, tag) = send(Method::GET, None, None).await;
        let (Reply::Value(value), Some(_)) = (end(call, read), &tag) else {
            return read;
        };
        if is_counter(key) {
            let (call, next) = (begin(Op::Increment), value.saturating_add(1));
            match send(Method::PUT, Some(next), tag).await.0 {
                Reply::Done => end(call, Reply::Value(next)),
                reply => end(call, reply),
            }
        } else if is_released(key) {
            end(
                begin(Op::Unlock(value)),
                send(Method::DELETE, None, tag).await.0,
            )
        } else {
            read
        }
    }

    fn name(&self, key: usize) -> String {
        format!("{}-{key}", self.prefix)
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Books {
    fn new(promise: Promise, counters: u16) -> Self {
        let judges = (0..counters).flat_map(|_| [Judge::counter(), Judge::lock()]);
        Self {
            promised: match promise {
                Promise::Complete => Rule::Complete,
                Promise::Writes => Rule::Writes,
            },
            judges: judges.collect(),
            harmed: BTreeSet::new(),
            judged: Judged::default(),
        }
    }

    fn hear(&mut self, key: usize, call: &Call, reply: Reply, (name, node): (&str, &str)) {
        let judged = &mut self.judged;
        judged.requests += 1;
        judged.refused += u64::from(reply == Reply::Refused);
        judged.unknown += u64::from(reply == Reply::Unknown);
        let Some(finding) = self.judges[key].hear(call, reply) else {
            return;
        };
        judged.absent += u64::from(finding.rule == Rule::Complete);
        judged.old_reads += u64::from(finding.rule == Rule::Reads);
        if self.harmed.insert((key, finding.harm)) {
            judged.counters_back += u64::from(finding.harm == Harm::WentBack);
            judged.locks_twice += u64::from(finding.harm == Harm::GrantedTwice);
        }
        if finding.rule <= self.promised {
            judged.broken += 1;
            if judged.examples.len() < EXAMPLES_MAX {
                judged
                    .examples
                    .push(format!("{name} through {node}: {}", finding.text));
            }
        }
    }
}

const fn is_counter(key: usize) -> bool {
    key.is_multiple_of(2)
}

const fn is_released(key: usize) -> bool {
    key % 4 == 3
}

const TURN_PAUSE: Duration = Duration::from_millis(10);

/// The most turns in progress. Each has a connection.
const TURNS_MAX: usize = 512;

/// The clients before and after the churn, and the most retries of each for all its keys.
const CLIENTS: usize = 16;
const RETRIES_MAX: usize = 50;

const EXAMPLES_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_increment_is_always_counted_and_fails_only_the_promise_of_writes() {
        for (promise, faults) in [(Promise::Complete, 0), (Promise::Writes, 2)] {
            let mut books = Books::new(promise, 1);
            for _ in 0..3 {
                let call = books.judges[0].send(Op::Increment);
                books.hear(0, &call, Reply::Value(COUNTER_START + 1), ("key", "node"));
            }
            let judged = books.judged;
            assert_eq!((judged.counters_back, judged.faults()), (1, faults));
        }
    }
}
