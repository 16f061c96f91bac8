//! A ring never answers for data that it does not hold. The rings of these tests have 300 counters
//! at 1000 and 300 held locks.

mod clocks;
mod cuts;
mod failover;
mod losses;
mod lost_disks;
mod moves;
mod operations;
mod restarts;
mod stock;
