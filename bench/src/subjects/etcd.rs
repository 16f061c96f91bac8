//! Three members of etcd from `PATH` with their default settings.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::http;

use crate::deadline;
use crate::process::{Process, Program};

/// The running members; dropping them kills them.
#[derive(Debug)]
pub(crate) struct Etcd {
    pub(crate) members: Vec<Member>,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
}

impl Etcd {
    pub(crate) fn start(folder: &Path, core: Option<usize>) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let addresses = super::free_addresses(2 * MEMBERS)?;
        let (clients, peers) = addresses.split_at(MEMBERS);
        let all = (0..MEMBERS).map(|number| format!("m{number}=http://{}", peers[number]));
        let all = Vec::from_iter(all).join(",");
        let mut members = Vec::new();
        for (number, (address, peer)) in clients.iter().zip(peers).enumerate() {
            let name = format!("m{number}");
            let program = Program::new(PROGRAM).folder(folder).on_core(core).args([
                format!("--name={name}"),
                format!("--listen-client-urls=http://{address}"),
                format!("--advertise-client-urls=http://{address}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={all}"),
            ]);
            members.push(Member {
                process: program.spawn(folder, &name)?,
                address: *address,
            });
        }
        Ok(Self { members })
    }

    /// Waits until all members name the same leader, and returns its number.
    pub(crate) fn leader(&self) -> Result<usize> {
        let status = |member: &Member| {
            let path = "/v3/maintenance/status";
            let reply = http::request(member.address, "POST", path, "{}", STATUS_WITHIN).ok()?;
            Some(reply.json()).filter(|it| it["leader"].is_string())
        };
        let agreed = || {
            let all: Vec<_> = self.members.iter().map(status).collect::<Option<_>>()?;
            let leader = &all[0]["leader"];
            let number = all
                .iter()
                .position(|it| it["header"]["member_id"] == *leader);
            number.filter(|_| all.iter().all(|it| it["leader"] == *leader))
        };
        let what = "a leader of etcd";
        Ok(deadline::wait_calmly(what, ELECTED_WITHIN, PAUSE, agreed)?)
    }

    pub(crate) fn about() -> Result<String> {
        let said = Program::new(PROGRAM).arg("--version").capture()?;
        let version = said.lines().next().and_then(|it| it.rsplit(' ').next());
        Ok(format!(
            "version {}, {MEMBERS} members, defaults: a heartbeat every 100 ms, an election after 1000 ms",
            version.unwrap_or_default()
        ))
    }
}

/// Stores an empty value through the JSON gateway of a member.
pub(crate) fn put(member: SocketAddr, key: &str, patience: Duration) -> Result<()> {
    // The gateway wants Base64, and groups of four hexadecimal digits are that.
    let key: String = key.bytes().map(|byte| format!("{byte:04x}")).collect();
    let body = format!(r#"{{"key":"{key}"}}"#);
    let status = http::request(member, "POST", "/v3/kv/put", &body, patience)?.status;
    ensure!(status == 200, "etcd has answered {status}");
    Ok(())
}

pub(crate) const PROGRAM: &str = "etcd";

const MEMBERS: usize = 3;
const STATUS_WITHIN: Duration = Duration::from_secs(2);
const ELECTED_WITHIN: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
