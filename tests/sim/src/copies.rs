//! Explores how the hosts of a ring keep the copies of one slot. Up to four production machines
//! (`replication`) exchange messages over simulated links. Their messages and the ends of
//! disk writes come in many orders, with crashes, joins, leaves and cuts.
//!
//! `plan` has the events, `world` the hosts, and `cast` what an event does. `log` replaces a shard.
//! `judge` checks a state, and `rules` single actions. `search` takes random walks, and `explore`
//! visits all states. `steps` lists the possible events. In a plan with memberships, `promises` checks
//! those of known slots, and `cases` has a story for each of their rules.
//!
//! A plan with ranks has two keys, and the further events of `ranked`. `history` is its only judge.
//! `shortcuts` has a story for each of its rules, and `replay` those that need a real shard. `rounds` has
//! the reads, probes, votes and leases of such a plan, and `read_stories` a story for each of their rules.
//!
//! # Checks
//!
//! - **Random walks** mix writes with retries, all kinds of faults and timers, while a few links
//!   and disks are slow. They reach states that come after many events.
//! - **`--states N`** explores every choice of three events breadth first: a write, a retry, a
//!   crash with a restart, a join, a leave, and a cut that may heal. An event may be there several
//!   times. The three events come at any moment, in every order of messages and ends of disk
//!   writes. From each state at rest everything is healed: then one host has to serve, and all
//!   copies have to be equal.
//!
//! Both check every state, and these rules for single actions:
//!
//! - A host stores records only for the host that it follows, and answers a claim only when its
//!   disk has all records.
//! - A write counts only the serving host and the hosts that should have a copy.
//! - A host drops its copy only if `replication` others have it.
//! - A host forgets a record only if it has ended by the clocks of all hosts.
//!
//! With ranks, all states that clients can have seen lie on one history, and each whole copy is one
//! of its states. After the healing all copies are whole, and any one of three replicas may be lost.
//!
//! # Limits
//!
//! The output says for each triple whether all its states were visited, or whether the limit of N
//! states has ended it. These rules keep the number of states small:
//!
//! - The ring is at rest at the start, and all copies have an earlier write. A retry without a
//!   write in the triple repeats one that has just begun. For the rest: some random walks begin
//!   before any host serves.
//! - Hosts hear of broken links and of changes in the ring at once. For the rest: `--late-news`.
//! - Timers run out only during the healing. For the rest: `--ticks N` lets N of them run out
//!   before, when no message and no disk write is in progress, in the order of their times. The
//!   random walks also let them run out at other moments.
//! - If hosts join, the slot has two copies instead of three, so that one host takes the place of
//!   another. There are three hosts, or four if three join. For the rest: the random walks have
//!   three copies on four hosts.
//! - The ring keeps no memberships. For the rest: `--marks`, `--ranks`, and the random walks.
//! - Hosts number their requests, and states that differ only in these numbers count as one.
//!
//! With `--states 8000000`, 52 of the 56 triples are complete, and no state breaks a promise. All
//! 21 triples with a write are among them. The other four reach the limit without an error: three
//! joins, and a retry and a crash together with a second crash, a leave or a cut.
//!
//! A read need not find the newest value if a host joins a ring of two while one member leaves and
//! the other one crashes: both copies are away then. The healing is checked in this case, too.
//!
//! The wall clocks stand still during the healing, so a host never forgets a record that has ended.
//! If a member holds such a record, the check does not demand that the copies become equal and that
//! the hosts come to rest.

pub mod cases;
pub mod cast;
#[cfg(test)]
mod declines;
pub mod explore;
mod history;
pub mod judge;
pub mod log;
pub mod plan;
mod promises;
mod ranked;
pub mod read_stories;
mod replay;
mod rounds;
mod rules;
pub mod search;
mod shared;
pub mod shortcuts;
mod steps;
pub mod story;
#[cfg(test)]
mod tests;
pub mod triples;
pub mod world;
