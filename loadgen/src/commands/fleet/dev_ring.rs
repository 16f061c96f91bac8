//! The `chordite dev` that a run with `--dev` starts for itself.
//!
//! The name of a node decides its places on the ring. So the seed chooses the loopback address of all nodes, and
//! their peer ports are fixed.

use std::io::{self, BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::facts::REPLICATION;

/// A ring that was started for the run. It ends when this is dropped.
pub(crate) struct DevRing {
    pub(crate) plan: DevPlan,
    process: Child,
    dir: PathBuf,
    pub(crate) page: SocketAddr,
    claim: Claim,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DevPlan {
    pub(crate) nodes: u16,
    /// More arguments of `chordite dev`.
    pub(crate) flags: Vec<String>,
    pub(crate) seed: u64,
}

/// An address that no other generator uses meanwhile, not even for a node that is down.
struct Claim {
    host: Ipv4Addr,
    is_of_seed: bool,
    _listener: TcpListener,
}

impl DevRing {
    /// Starts the ring, and waits until it is ready.
    pub(crate) fn start(plan: DevPlan, limit: Option<Duration>) -> io::Result<Self> {
        let (dir, claim) = (dev_folder(), Claim::take(plan.seed)?);
        let mut command = plan.command(claim.host, CLAIM_PORT + 1)?;
        // Ctrl-C reaches only this program, which ends the ring when the result is there.
        command.arg("--dir").arg(&dir).process_group(0);
        if let Some(limit) = limit {
            command.args(["--timeout", &format!("{}ms", limit.as_millis())]);
        }
        let mut process = spawn(command.stdout(Stdio::piped()))?;
        let said = process.stdout.take().expect("it is a pipe");
        let mut lines = BufReader::new(said).lines();
        let mut ring = Self {
            plan,
            process,
            dir,
            page: SocketAddr::from(([127, 0, 0, 1], 0)),
            claim,
        };
        while let Some(line) = lines.next().transpose()? {
            if let Some(page) = line.strip_prefix("page http://") {
                ring.page = page
                    .trim_end_matches('/')
                    .parse()
                    .map_err(io::Error::other)?;
            }
            if line == "ready" {
                // It goes on to tell which nodes it starts, and must not wait for a reader.
                thread::spawn(move || lines.for_each(drop));
                return Ok(ring);
            }
        }
        Err(io::Error::other("`chordite dev` ended before it was ready"))
    }

    /// The folder with the identity of a client.
    pub(crate) fn identity(&self) -> PathBuf {
        self.dir.join("client")
    }

    /// A warning if this is not the ring of its seed.
    pub(crate) fn caution(&self) -> Option<&'static str> {
        let why = "another run has the ring of this --seed, so these nodes have other places";
        (!self.claim.is_of_seed).then_some(why)
    }
}

impl DevPlan {
    /// Asks `chordite dev` whether it would start this ring.
    pub(crate) fn check(&self) -> io::Result<()> {
        let claim = Claim::spare()?;
        let mut command = self.command(claim.host, 0)?;
        let output = spawn(command.arg("--check").stderr(Stdio::piped()))?.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        match output.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(
                said.trim().trim_start_matches("chordite: "),
            )),
        }
    }

    /// The number of hosts that will have each key.
    pub(crate) fn copies(&self) -> usize {
        let mut flags = self.flags.iter().rev();
        let set = flags.find_map(|it| it.strip_prefix("--set=replication=")?.parse().ok());
        set.unwrap_or(REPLICATION).min(self.nodes.into())
    }

    /// `chordite` has to lie beside this program.
    fn command(&self, host: Ipv4Addr, p2p_port: u16) -> io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?.with_file_name("chordite"));
        command.args(["dev", "--nodes", &self.nodes.to_string()]);
        command.args(["--parent-pid", &std::process::id().to_string()]);
        command.args([format!("--host={host}"), format!("--p2p-port={p2p_port}")]);
        command
            .args(["api", "admin", "resp", "cluster", "page"].map(|it| format!("--{it}-port=0")));
        command.args(&self.flags);
        Ok(command)
    }
}

impl Claim {
    /// Takes the address of the seed, or a spare one if another generator has that.
    fn take(seed: u64) -> io::Result<Self> {
        Self::bind(SEED_HOSTS, seed).or_else(|_| Self::spare())
    }

    fn spare() -> io::Result<Self> {
        let bind = || Self::bind(SPARE_HOSTS, rand::random());
        bind().or_else(|_| bind())
    }

    fn bind(first: Ipv4Addr, number: u64) -> io::Result<Self> {
        let host = Ipv4Addr::from_bits(first.to_bits() + (number % HOSTS) as u32);
        let listener = TcpListener::bind((host, CLAIM_PORT)).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("--dev needs the port {host}:{CLAIM_PORT}: {error}"),
            )
        })?;
        Ok(Self {
            host,
            is_of_seed: first == SEED_HOSTS,
            _listener: listener,
        })
    }
}

fn spawn(command: &mut Command) -> io::Result<Child> {
    command.spawn().map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("{}: {error}", command.get_program().display()),
        )
    })
}

/// The folder of the ring that this process starts.
pub(crate) fn dev_folder() -> PathBuf {
    std::env::temp_dir().join(format!("loadgen-churn-{}", std::process::id()))
}

impl Drop for DevRing {
    fn drop(&mut self) {
        let pid = i32::try_from(self.process.id())
            .ok()
            .and_then(Pid::from_raw);
        if let Some(pid) = pid {
            // This fails only if the process has already ended.
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = self.process.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Two ranges of loopback addresses, each with so many.
const SEED_HOSTS: Ipv4Addr = Ipv4Addr::new(127, 64, 0, 0);
const SPARE_HOSTS: Ipv4Addr = Ipv4Addr::new(127, 128, 0, 0);
const HOSTS: u64 = 1 << 22;

/// The peer ports follow this one. They lie below those that `chordite dev` takes as free ones.
const CLAIM_PORT: u16 = 8700;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_has_one_address_and_a_second_run_with_it_gets_another() {
        // Other tests may run beside this one.
        let seed = rand::random_range(HOSTS / 2..HOSTS - 1);
        let [first, second, next] = [seed, seed, seed + 1].map(|it| Claim::take(it).unwrap());
        assert!(first.is_of_seed && !second.is_of_seed && next.is_of_seed);
        assert!(first.host != second.host && first.host != next.host && second.host.is_loopback());
        assert_eq!(first.host.to_bits() - SEED_HOSTS.to_bits(), seed as u32);
    }
}
