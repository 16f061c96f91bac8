//! The commands of Redis on keys, and Lua. [`table`] lists them.
//!
//! A gateway turns a [`simple`] command, such as GET or INCR, into one request. It sends all other
//! commands, scripts and transactions to the owner as a [`program::Program`]. There a
//! [`runner::Runner`] executes the program against a [`view::View`] of one slot. The view collects the
//! writes and changes no record, so the owner can commit all of them or none. A [`query::Query`] is the fast path of
//! a single command that reads short values.
//!
//! ```
//! use std::time::Duration;
//!
//! use proto::{key::Key, message::Action, time::Now};
//! use redis_commands::program::{Mode, Program};
//! use redis_commands::{budget::Budget, runner::Runner, view::{Indexes, View}};
//! use storage::shard::{Shard, ShardConfig};
//!
//! // The gateway encodes the command.
//! let (key, mut program) = (Key::from_name("tags"), Program::default());
//! program.push(Mode { may_write: true, ..Mode::default() }, &[b"SADD", b"tags", b"red"]);
//! let Action::Change(call) = program.request(key)?.action else { panic!() };
//!
//! // The owner runs it.
//! let shard = Shard::new(ShardConfig { memory_max: 1 << 20, tombstone_age_ms: 60_000, seed: 1 });
//! let (mut indexes, budget) = (Indexes::default(), Budget::new(None, Duration::from_secs(1)));
//! let mut view = View::new((&shard, &mut indexes), key.slot(), 1024, budget, Now::default());
//! view.has_format_5 = true;
//! let outcome = Runner::default().run(&call.operand, true, &mut view, |_| panic!("no WATCH"));
//! assert!(outcome.unwrap().windows(4).any(|reply| reply == b":1\r\n"));
//!
//! // The owner has to commit one write.
//! let used = view.finish();
//! assert!(used[0].key == key && used[0].write.is_some());
//! # Ok::<(), String>(())
//! ```

pub mod abort;
pub mod args;
mod bits;
pub mod budget;
pub mod bulks;
mod call;
pub mod change;
pub mod channels;
mod collection;
mod combination;
mod edited;
pub mod glob;
mod hashes;
mod index;
pub mod index_cache;
mod item;
mod keys;
mod listing;
mod lists;
mod lookup;
pub mod lua;
mod members;
pub mod outcome;
pub mod packed;
pub mod program;
pub mod query;
mod ranges;
pub mod reply;
pub mod runner;
mod scores;
mod set_algebra;
mod sets;
pub mod simple;
mod sorted_sets;
mod strings;
pub mod table;
mod tree;
pub mod view;
