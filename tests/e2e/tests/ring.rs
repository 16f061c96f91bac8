//! Rings of real nodes and of simulated ones, under faults.

mod founding;
mod kademlia;
mod known;
mod linearizable;
mod link_homes;
mod papers;
mod proximity;
mod ring_copies;
mod ring_detours;
mod ring_faults;
mod ring_forms;
mod ring_kills;
mod ring_leave;
mod ring_partition;
mod ring_power;
mod ring_reads;
mod simulation;
mod small_rings;
mod upgrade;
