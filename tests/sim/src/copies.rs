//! Explores how the hosts of a ring keep the copies of one slot. Up to four production machines
//! (`engine::replica`) exchange messages over simulated links. Their messages and the ends of
//! disk writes come in many orders, with crashes, joins, leaves and cuts.
//!
//! `plan` has the events, `world` the hosts, and `cast` what an event does. `log` replaces a shard.
//! `judge` checks a state, and `rules` single actions. `search` takes random walks, and `explore`
//! visits all states.

pub mod cast;
pub mod explore;
pub mod judge;
pub mod log;
pub mod plan;
mod rules;
pub mod search;
mod shared;
#[cfg(test)]
mod tests;
pub mod triples;
pub mod world;
