//! The runtime around the engine: threads, sockets, clocks, files and the program's log. Each
//! worker thread runs one `engine::Core`. The runtime passes it inputs and carries out its outputs;
//! it decides nothing about the ring or the data.
//!
//! Start: `node::prepare` checks everything and binds the ports, then the workers start, and the
//! admin server runs on the calling thread. When every core has read its log, the node opens its
//! ports and joins the ring (`node::start`). Stop: the node answers the requests it has, leaves the
//! ring, flushes its logs, closes all connections and ends the workers (`node::stop`).

#![doc(hidden)]

mod account;
mod admin;
mod aside;
mod buffer_pool;
mod busy_poll;
mod clock;
mod cluster;
mod count;
mod deadlines;
mod descriptors;
mod disk;
mod driver;
mod error;
mod fair_queue;
mod front;
mod limits;
mod link;
mod listen;
mod loan;
mod log_limit;
mod logging;
mod long_answers;
pub mod mailbox;
mod node;
mod notify;
mod rate_limits;
mod ready_queue;
mod receive_buffer;
mod return_memory;
mod share;
mod shell;
mod socket;
mod tasks;
mod timer;

use files::config::Config;

pub use admin::kv::stored_line;
pub use admin::own_hosts::OwnHosts;
pub use admin::page;
pub use admin::readiness::{CORES_ANSWER, NOT_STOPPING};
pub use driver::check_io_uring;
pub use error::ServeError;
pub use listen::retry_while_in_use;
pub use node::aliases::nodes_behind;
pub use node::reload::ReadConfig;
use node::reload::Reloader;
use node::stop;
pub use node::worker::builder;

/// Runs a node until SIGTERM, SIGINT or SIGQUIT. The error is one line for the operator and has the
/// process's exit code. A reload reads the configuration again with `read_again`.
pub fn serve(config: &Config, read_again: ReadConfig) -> Result<(), ServeError> {
    let log = logging::init(config)?;
    for note in &config.notes {
        tracing::warn!("{note}");
    }
    // The caller prints the error to standard error. If there is a log file, it has to be there as
    // well.
    let has_log_file = config.log_file.is_some();
    let reloader = Reloader::new(read_again, log.control.clone());
    let result = stop::run_until_stopped(config, reloader, admin::server::serve);
    if let (Err(error), true) = (&result, has_log_file) {
        tracing::error!("{error}");
    }
    result
}
