//! Rings of real nodes and of simulated ones, under faults.

mod copies;
mod defaults;
mod faults;
mod forget;
mod forms;
mod founding;
mod kademlia;
mod known;
mod leave;
mod linearizable;
mod link_homes;
mod minority;
mod operations;
mod papers;
mod proximity;
mod seconding;
mod simulation;
mod small_rings;
mod tombstones;
mod upgrade;
