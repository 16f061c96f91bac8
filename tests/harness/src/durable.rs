//! A node with a data folder that can be killed and started again with the same ports, identity and
//! data.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use proto::link::LinkConfig;
use proto::message::Role;
use proto::peer::NodeName;
use rustix::process::Signal;

use crate::admin;
use crate::certs::{Authority, Pems, Subject};
use crate::deadline::{self, secs};
use crate::http::{self, Reply};
use crate::native::{Native, Own};
use crate::serve::{self, Plan, Serve};
use crate::writer::{self, Writer};

#[derive(Debug)]
pub struct Durable {
    /// The configuration of the node.
    pub plan: Plan,
    pub data: PathBuf,
    node: Option<Serve>,
    own: Own,
    link: Arc<LinkConfig>,
}

impl Durable {
    /// The files of `plan` must have been written.
    pub(crate) fn new(plan: Plan, data: &Path, authority: &Authority) -> Self {
        let name = &plan.ring;
        let client = NodeName::parse("localhost:1").expect("a valid node name");
        let pems = authority.issue(&Subject::client(name, &client));
        let own = Own::new(pems, name, &client, Role::Client);
        Self {
            plan,
            data: data.to_path_buf(),
            node: None,
            link: own.config(),
            own,
        }
    }

    /// Starts the node and waits until it is ready.
    pub fn start(&mut self) {
        self.launch().wait_ready();
    }

    /// Starts the node without waiting for it.
    pub fn launch(&mut self) -> &mut Serve {
        self.launch_with(|_| {})
    }

    /// Like `launch`; `prepare` may add to the command.
    fn launch_with(&mut self, prepare: impl FnOnce(&mut Command)) -> &mut Serve {
        assert!(self.node.is_none(), "the node runs already");
        self.node.insert(self.plan.clone().start_with(prepare))
    }

    /// Starts the node through `program` with `args`, such as `prlimit`.
    pub fn launch_under(&mut self, program: &Path, args: &[&str]) -> &mut Serve {
        assert!(self.node.is_none(), "the node runs already");
        self.node
            .insert(self.plan.clone().start_under(program, args))
    }

    /// The running node.
    pub fn serve(&mut self) -> &mut Serve {
        self.node.as_mut().expect("the node was started")
    }

    /// Kills the node with SIGKILL and waits until it is gone. Panics when the node had ended by
    /// itself.
    pub fn kill(&mut self) {
        let node = self.node.as_mut().expect("the node was started");
        if let Some(status) = node.process.status() {
            panic!(
                "the node ended by itself: {status}; its log ends:\n{}",
                node.log()
            );
        }
        self.end();
    }

    /// Like `kill`, but the node may have ended already, for example because its disk failed while
    /// it started.
    pub fn end(&mut self) {
        let mut node = self.node.take().expect("the node was started");
        if node.process.status().is_none() {
            node.handle().kill();
        }
        node.wait_end(secs(10));
    }

    /// Stops the node with SIGTERM and waits until it has shut down.
    pub fn stop(&mut self) {
        let node = self.node.take().expect("the node was started");
        node.end(Signal::TERM);
    }

    /// Sets lines of the configuration for the next start.
    pub fn configure(&mut self, lines: &[&str]) {
        for line in lines {
            serve::replace(&mut self.plan.settings, line);
        }
        fs::write(self.plan.ini_path(), self.plan.ini()).expect("the work folder is writable");
    }

    /// Connects a client to the node.
    pub fn client(&self) -> Native {
        self.try_client()
            .unwrap_or_else(|error| panic!("the node refuses a client: {error}"))
    }

    /// Like `client`, but returns the error when the node refuses the link.
    fn try_client(&self) -> Result<Native, String> {
        let (name, addr) = (self.plan.name(), self.plan.at(1));
        let addr = addr.parse().expect("a valid address");
        Native::dial_with(addr, &self.link, &self.own.hello.params, Some(&name))
    }

    /// The certificate and key of its clients, for the command line.
    #[must_use]
    pub fn client_pems(&self) -> &Pems {
        &self.own.pems
    }

    /// Gets `path` from the admin API.
    pub fn admin(&self, path: &str) -> Reply {
        admin::page(self.plan.admin(), path)
    }

    /// Waits until `/readyz?verbose` has `status` and a body that contains all of `words`.
    pub fn wait_readyz(&self, status: u16, words: &[&str], limit: Duration) {
        let mut last = String::new();
        let found = deadline::within(limit, || {
            let reply = http::get(self.plan.admin(), "/readyz?verbose", secs(5)).ok()?;
            let body = reply.body.to_lowercase();
            let is_it = reply.status == status && words.iter().all(|word| body.contains(word));
            last = format!("{}: {}", reply.status, reply.body);
            is_it.then_some(())
        });
        assert!(
            found.is_some(),
            "/readyz is not {status} with {words:?}: {last}"
        );
    }

    /// The sum of a metric over all shards; `None` when there is no such metric.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<f64> {
        self.admin("/metrics").metric(name)
    }

    /// The numbers of the segment files of all shards, in ascending order.
    #[must_use]
    pub fn segments(&self) -> Vec<u64> {
        let mut numbers = Vec::new();
        collect_segments(&self.data, &mut numbers);
        numbers.sort_unstable();
        numbers
    }
}

/// Like [`writer::under_load`]; every writer has a link to the node.
pub fn under_load<T>(
    writers: &mut [Writer],
    node: &mut Durable,
    acknowledged: u64,
    blow: impl FnOnce(&mut Durable) -> T,
) -> T {
    let clients = writers.iter().map(|_| node.client()).collect();
    writer::under_load(writers, clients, acknowledged, || blow(node))
}

/// Lets every writer read its keys back. Panics when a key is not as it was acknowledged.
pub fn verify(writers: &mut [Writer], node: &Durable) {
    read_back(writers, node);
    writers.iter().for_each(Writer::judge);
}

/// Lets every writer read its keys back. Returns the number of complaints.
pub fn read_back(writers: &mut [Writer], node: &Durable) -> usize {
    for writer in writers.iter_mut() {
        writer.verify(&mut node.client());
    }
    writers.iter().map(|writer| writer.complaints.len()).sum()
}

fn collect_segments(dir: &Path, numbers: &mut Vec<u64>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        if path.is_dir() {
            collect_segments(&path, numbers);
        } else if let Some(digits) = name.to_string_lossy().strip_suffix(".wal") {
            numbers.extend(u64::from_str_radix(digits, 16).ok());
        }
    }
}
