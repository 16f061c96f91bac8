//! A single `chordite serve` with a configuration written by the test, for cases that `dev` cannot
//! set up: a wrong certificate, another address, or a ring across network namespaces.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use proto::peer::NodeName;
use rustix::process::Signal;

use crate::certs::{Authority, Pems, Subject};
use crate::deadline::{self, secs};
use crate::dht::Client;
use crate::handle::Node;
use crate::process::{Finished, Process};
use crate::{binaries, http, ports, workdir};

/// The configuration of a node. Tests change its fields before `write`.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The address that the node listens on and advertises.
    pub host: String,
    /// Ports of the DHT API, the peers, the admin API and the Redis protocol.
    pub ports: [u16; 5],
    /// Name of the ring.
    pub ring: String,
    /// Peers to join through. An empty list starts a new ring.
    pub bootstrapper: Vec<String>,
    /// Lines added to section `[dht]`.
    pub settings: Vec<String>,
    /// Whether the file has `data_dir = none`, unless `settings` name a folder.
    pub is_in_memory: bool,
    /// The log goes to `log.txt` in `dir`, and not to standard error.
    pub has_log_file: bool,
    /// Folder for configuration, certificates and log.
    pub dir: PathBuf,
}

#[derive(Debug)]
pub struct Serve {
    pub process: Process,
    pub plan: Plan,
}

impl Plan {
    /// A node in memory on 127.0.0.1 that starts a ring called `ring`.
    pub fn local(ring: &str) -> Self {
        let first = ports::reserve(5);
        Self {
            host: "127.0.0.1".into(),
            ports: [first, first + 1, first + 2, first + 3, first + 4],
            ring: ring.into(),
            bootstrapper: Vec::new(),
            settings: vec!["shards = 1".into()],
            is_in_memory: true,
            has_log_file: true,
            dir: workdir::create("serve"),
        }
    }

    /// Adds a line to section `[dht]`, in place of an earlier one with its key.
    #[must_use]
    pub fn set(mut self, line: &str) -> Self {
        replace(&mut self.settings, line);
        self
    }

    /// The advertised name.
    #[must_use]
    pub fn name(&self) -> NodeName {
        NodeName::parse(&self.at(1)).expect("host and port")
    }

    #[must_use]
    pub fn api(&self) -> SocketAddr {
        self.at(0).parse().expect("an address")
    }

    #[must_use]
    pub fn admin(&self) -> SocketAddr {
        self.at(2).parse().expect("an address")
    }

    /// The address of the Redis protocol.
    #[must_use]
    pub fn resp(&self) -> SocketAddr {
        self.at(3).parse().expect("an address")
    }

    /// The address for clients of Redis Cluster.
    #[must_use]
    pub fn cluster(&self) -> SocketAddr {
        self.at(4).parse().expect("an address")
    }

    #[must_use]
    pub fn ini_path(&self) -> PathBuf {
        self.dir.join("node.ini")
    }

    #[must_use]
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log.txt")
    }

    /// The text of the configuration.
    #[must_use]
    pub fn ini(&self) -> String {
        let dir = self.dir.display();
        let names = |key| names(&self.settings, key);
        let mut lines = Vec::new();
        if self.is_in_memory && !names("data_dir") {
            lines.push("data_dir = none");
        }
        // The file has an `api_address`, and tests use it beside a password.
        if names("requirepass") && !names("local_clients") {
            lines.push("local_clients = trusted");
        }
        lines.extend(self.settings.iter().map(String::as_str));
        let settings = lines.join("\n");
        let log = if self.has_log_file {
            format!("log_file = {dir}/log.txt\n")
        } else {
            String::new()
        };
        let bootstrapper = self.bootstrapper.join(", ");
        format!(
            "hostkey = {dir}/key.pem\n\n[dht]\napi_address = {}\np2p_address = {}\n\
             advertise = {}\nadmin_address = {}\nbootstrapper = {bootstrapper}\n\
             hostcert = {dir}/cert.pem\nca_cert = {dir}/ca.pem\nring = {}\nresp_address = {}\n\
             cluster_address = {}\n{log}{settings}\n",
            self.at(0),
            self.at(1),
            self.at(1),
            self.at(2),
            self.ring,
            self.at(3),
            self.at(4),
        )
    }

    /// Writes the configuration and an identity signed by `authority`.
    pub fn write(&self, authority: &Authority) {
        self.write_with(&authority.issue(&Subject::node(&self.ring, &self.name())));
    }

    /// Writes the configuration and the given identity.
    pub fn write_with(&self, pems: &Pems) {
        pems.write(&self.dir);
        fs::write(self.ini_path(), self.ini()).expect("the work folder is writable");
    }

    /// Starts the node. The files must have been written.
    pub fn start(self) -> Serve {
        let clock = self.dir.join("clock");
        if !clock.exists() {
            return self.start_with(|_| {});
        }
        // The node gets only the library of `faketime`, because that program would hide its pid.
        let ask_library = ["-m", "-f", "+0", "printenv", "LD_PRELOAD"];
        let library = Process::finish(Path::new("faketime"), &ask_library, secs(20));
        self.start_with(|command| {
            command
                .env("LD_PRELOAD", library.stdout.trim())
                .env("FAKETIME_TIMESTAMP_FILE", clock)
                .env("FAKETIME_NO_CACHE", "1")
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        })
    }

    /// Shifts the node's wall clock, as in `+3h`. The first call has to come before [`Self::start`],
    /// which then needs the program `faketime`.
    pub fn set_clock(&self, shift: &str) {
        let [new, path] = ["clock.new", "clock"].map(|name| self.dir.join(name));
        fs::write(&new, shift)
            .and_then(|()| fs::rename(new, path))
            .expect("the folder is ours");
    }

    /// Like `start`, and waits until the node is ready.
    pub fn start_ready(&self) -> Serve {
        let mut node = self.clone().start();
        node.wait_ready();
        node
    }

    /// Like `start`; `prepare` may change the command.
    pub fn start_with(self, prepare: impl FnOnce(&mut Command)) -> Serve {
        self.launch(&binaries::chordite(), &[], prepare)
    }

    /// Starts the node with another build of `chordite`.
    pub fn start_build(self, chordite: &Path) -> Serve {
        self.launch(chordite, &[], |_| {})
    }

    /// Starts the node through `program`, whose `args` come before the node's command line.
    pub fn start_under(self, program: &Path, args: &[&str]) -> Serve {
        let chordite = binaries::chordite().display().to_string();
        self.launch(program, &[args, &[&chordite]].concat(), |_| {})
    }

    /// Starts the node inside a network namespace.
    pub fn start_in(self, namespace: &str) -> Serve {
        self.start_under(Path::new("ip"), &["netns", "exec", namespace])
    }

    fn launch(self, program: &Path, args: &[&str], prepare: impl FnOnce(&mut Command)) -> Serve {
        let ini = self.ini_path().display().to_string();
        let mut process =
            Process::start_with(program, &[args, &["serve", "-c", &ini]].concat(), prepare);
        process.watch_log(self.log_path());
        Serve {
            process,
            plan: self,
        }
    }

    /// The address with port number `port` of the four.
    #[must_use]
    pub fn at(&self, port: usize) -> String {
        format!("{}:{}", self.host, self.ports[port])
    }
}

impl Serve {
    /// Waits until `/readyz` says that the node is ready.
    pub fn wait_ready(&mut self) {
        let admin = self.plan.admin();
        deadline::until("the node is ready", secs(30), || {
            assert!(
                self.process.status().is_none(),
                "the node ended: {}",
                self.process.stderr()
            );
            let reply = http::get(admin, "/readyz", secs(2)).ok()?;
            (reply.status == 200).then_some(())
        });
    }

    /// The addresses and the process of the node, as number `index` of a ring.
    #[must_use]
    pub fn node(&self, index: usize) -> Node {
        Node {
            index,
            pid: self.process.pid(),
            api: self.plan.api(),
            p2p: self.plan.name(),
            admin: self.plan.admin(),
            resp: self.plan.resp(),
            cluster: self.plan.cluster(),
            dir: self.plan.dir.clone(),
        }
    }

    /// The handle of a node that needs no number.
    pub fn handle(&self) -> Node {
        self.node(0)
    }

    /// Ends the node, and returns the plan for its next start. Only SIGKILL excuses an unclean exit.
    pub fn end(self, signal: Signal) -> Plan {
        let plan = self.plan.clone();
        self.process.signal(signal);
        let ended = self.wait_end(secs(20));
        let code = (signal != Signal::KILL).then_some(0);
        assert_eq!(ended.code, code, "{ended:?}");
        plan
    }

    /// Waits until the process has ended and its ports are free.
    pub(crate) fn wait_end(self, limit: Duration) -> Finished {
        let ended = self.process.wait(limit);
        ports::wait_free(self.plan.ports);
        ended
    }

    /// Connects to the DHT API of the node.
    pub fn client(&self) -> Client {
        Client::connect(self.plan.api())
    }

    /// The whole log: the log file, then standard error.
    #[must_use]
    pub fn log(&self) -> String {
        let file = fs::read_to_string(self.plan.log_path()).unwrap_or_default();
        file + &self.process.stderr()
    }

    /// Waits until a log line contains all of `words`, in upper or lower case, and returns it.
    pub fn wait_log(&self, words: &[&str]) -> String {
        wait_line(&words.join(" "), || self.log(), words)
    }
}

/// Adds a line to `settings`, and removes an older line with the same key.
pub fn replace(settings: &mut Vec<String>, line: &str) {
    settings.retain(|old| key_of(old) != key_of(line));
    settings.push(line.to_owned());
}

/// Whether a line of `settings` sets `key`.
pub(crate) fn names(settings: &[String], key: &str) -> bool {
    let mut lines = settings.iter().flat_map(|it| it.lines());
    lines.any(|line| key_of(line) == key)
}

fn key_of(line: &str) -> &str {
    line.split('=').next().unwrap_or_default().trim()
}

/// Waits until a line of `log` contains all of `words`, in upper or lower case, and returns it.
pub fn wait_line(what: &str, log: impl Fn() -> String, words: &[&str]) -> String {
    let found = deadline::within(secs(60), || {
        let log = log();
        let has = |line: &&str| {
            let line = line.to_lowercase();
            words.iter().all(|word| line.contains(&word.to_lowercase()))
        };
        log.lines().find(has).map(str::to_owned)
    });
    found.unwrap_or_else(|| panic!("no log line contains {what}; it ends:\n{}", tail(&log())))
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}

/// The folder with the authority of a `dev` ring.
#[must_use]
pub fn authority_dir(ring_dir: &Path) -> PathBuf {
    ring_dir.join("ca")
}
