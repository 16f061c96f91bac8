//! The runtime around the engine: threads, sockets, clocks, files and the program's log. Each
//! worker thread runs one `engine::Core`. The runtime passes it inputs and carries out its outputs;
//! it decides nothing about the ring or the data.
//!
//! Start: `node::prepare` checks everything and binds the ports, then the workers start, and the
//! admin server runs on the calling thread. When every shard has read its log, the node opens its
//! ports and joins the ring (`node::start`). Stop: the node answers the requests it has, leaves the
//! ring, flushes its logs, closes all connections and ends the workers (`node::stop`).

mod admin;
mod admission;
mod aside;
mod cluster;
mod count;
mod disk;
mod error;
mod founding;
mod front;
mod io;
mod limits;
mod link;
mod log_limit;
mod logging;
pub mod mailbox;
mod mode;
mod node;
mod shell;

use files::config::Config;

pub use admin::kv::stored_line;
pub use admin::own_hosts::{OwnHosts, check_host_count};
pub use admin::page;
pub use admin::readiness::{NOT_STOPPING, SHARDS_ANSWER};
pub use error::ServeError;
pub use io::driver::check_io_uring;
pub use io::listen::retry_while_in_use;
pub use node::aliases::nodes_behind;
pub use node::generations;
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
