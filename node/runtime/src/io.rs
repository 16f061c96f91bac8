//! The means of a shard's tasks: the event loop, sockets, clocks, timers, and ways to wait for each other.
//! These modules know no protocol.

pub(crate) mod clock;
pub(crate) mod deadlines;
pub(crate) mod descriptors;
pub(crate) mod driver;
pub(crate) mod listen;
pub(crate) mod notify;
pub(crate) mod receive_buffer;
pub(crate) mod socket;
pub(crate) mod tasks;
pub(crate) mod timer;
