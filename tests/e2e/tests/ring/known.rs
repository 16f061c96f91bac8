//! The keys of a ring of `init` stay known, and are served, while its hosts come and go.

mod failover;

use super::faults::stock;
