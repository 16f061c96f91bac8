//! The handle through which a test asks, kills and restarts one node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use proto::peer::NodeName;
use rustix::process::Signal;

use crate::deadline::{self, secs};
use crate::process::{self, Finished, Process};
use crate::{admin, binaries, http, ports};

/// The handle of a node, whichever launcher has started it.
#[derive(Clone, Debug)]
pub struct Node {
    pub index: usize,
    pub pid: u32,
    /// Address of the DHT API.
    pub api: SocketAddr,
    /// The name that it advertises to its peers.
    pub p2p: NodeName,
    /// Address of the admin API.
    pub admin: SocketAddr,
    /// The address of the Redis protocol.
    pub resp: SocketAddr,
    /// The address for clients of Redis Cluster.
    pub cluster: SocketAddr,
    /// Folder with `node.ini`, certificate and log.
    pub dir: PathBuf,
}

impl Node {
    /// Gets a page of the admin API, with any status. Panics if the node does not answer.
    pub fn page(&self, path: &str) -> http::Reply {
        admin::page(self.admin, path)
    }

    /// The sum of a metric over its labels, rounded down. Panics if the node lacks it.
    pub fn metric(&self, name: &str) -> u64 {
        admin::metric(self.admin, name)
    }

    /// Runs a command of `chordite` against the admin API.
    pub fn command(&self, args: &[&str]) -> Finished {
        admin::begin(self.admin, None, args).wait(admin::PATIENCE)
    }

    /// Kills the node with SIGKILL, and waits until it is gone.
    pub fn kill(&self) {
        process::signal(self.pid, Signal::KILL);
        self.wait_end(secs(20));
    }

    /// Starts the node after its end, with its own configuration, as an operator would. It runs until
    /// the result is dropped.
    #[must_use]
    pub fn restart(&mut self) -> Process {
        self.wait_ports();
        let ini = self.dir.join("node.ini").display().to_string();
        let process = Process::start(&binaries::chordite(), &["serve", "-c", &ini]);
        self.pid = process.pid();
        process
    }

    pub(crate) fn wait_end(&self, limit: Duration) {
        deadline::until(&format!("the end of node {}", self.index), limit, || {
            (!process::runs(self.pid)).then_some(())
        });
    }

    /// Waits until the ports of the node are free after its end.
    pub(crate) fn wait_ports(&self) {
        let p2p: SocketAddr = self.p2p.as_str().parse().expect("an address");
        let addresses = [self.api, p2p, self.admin, self.resp, self.cluster];
        ports::wait_free(addresses.map(|address| address.port()));
    }

    /// Waits until the node calls its copies complete.
    pub fn wait_in_sync(&self, limit: Duration) {
        let ask = || http::get(self.admin, "/readyz?level=1&verbose=1", secs(5));
        let level = deadline::slowly(limit, || ask().ok().filter(|it| it.status == 200));
        assert!(
            level.is_some(),
            "node {} lacks copies after {limit:?}: {:?}",
            self.index,
            ask()
        );
    }

    /// The number of virtual nodes that the node lists, if it answers.
    #[must_use]
    pub fn member_count(&self) -> Option<usize> {
        let reply = http::get(self.admin, "/ring", secs(5))
            .ok()
            .filter(|it| it.status == 200)?;
        reply.json().as_array().map(Vec::len)
    }
}
