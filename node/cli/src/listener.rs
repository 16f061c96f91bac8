//! Finds the process that listens on a port of this host, and its other ports. Only root can see
//! the processes of other users.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// A process of this host, by its folder in `/proc`.
pub(crate) struct Process(PathBuf);

impl Process {
    pub(crate) fn with_id(pid: u32) -> Self {
        Self(format!("/proc/{pid}").into())
    }

    pub(crate) fn id(&self) -> impl fmt::Display {
        self.0.file_name().unwrap_or_default().display()
    }

    pub(crate) fn listening_at(address: SocketAddr) -> Option<Self> {
        process_of(address.port(), &sockets_at(address)).map(Self)
    }

    /// Whether this process occupies the address, and no other one does.
    pub(crate) fn occupies(&self, address: SocketAddr) -> bool {
        let (sockets, own) = (sockets_at(address), files(&self.0).collect::<Vec<_>>());
        !sockets.is_empty() && sockets.keys().all(|it| own.contains(it))
    }

    /// Compares inodes, because the process may have the file under another path.
    pub(crate) fn has_open(&self, file: &Path) -> bool {
        let inode = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        let mut open = fs::read_dir(self.0.join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        inode(file).is_some_and(|wanted| open.any(|it| inode(&it.path()) == Some(wanted)))
    }

    /// The root of the file system as the process sees it.
    pub(crate) fn root(&self) -> PathBuf {
        self.0.join("root")
    }
}

/// The program that listens on TCP port `port`, with its process id.
pub(crate) fn of(port: u16) -> Option<String> {
    let process = process_of(port, &sockets())?;
    let name = fs::read_to_string(process.join("comm")).ok()?;
    let pid = process.file_name()?.to_string_lossy().into_owned();
    Some(format!("{} (process {pid})", name.trim()))
}

/// The other ports of the process that listens on `port`.
pub(crate) fn ports_beside(port: u16) -> Vec<u16> {
    let sockets = sockets();
    let Some(process) = process_of(port, &sockets) else {
        return Vec::new();
    };
    let own = files(&process).filter_map(|file| sockets.get(&file).copied());
    let mut ports: Vec<u16> = own.filter(|own| *own != port).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

/// All ports with a listener. The keys are the names of the sockets among a process's open files.
fn sockets() -> BTreeMap<PathBuf, u16> {
    tables().lines().filter_map(socket).collect()
}

/// Like [`sockets`], but only those that keep a new listener from `address`.
fn sockets_at(address: SocketAddr) -> BTreeMap<PathBuf, u16> {
    let covers =
        |a: IpAddr, b: IpAddr| a == b || a.is_unspecified() && (a.is_ipv6() || b.is_ipv4());
    let wanted = address.ip().to_canonical();
    let overlaps =
        |line: &&str| host(line).is_some_and(|it| covers(it, wanted) || covers(wanted, it));
    tables()
        .lines()
        .filter(overlaps)
        .filter_map(socket)
        .filter(|it| it.1 == address.port())
        .collect()
}

/// The local IP address in a line of the kernel's table, which shows it as native 32-bit words.
fn host(line: &str) -> Option<IpAddr> {
    let (digits, _) = line.split_whitespace().nth(1)?.split_once(':')?;
    let words = hex::decode(digits).ok()?;
    let words = words.as_chunks().0.iter().map(|it| u32::from_be_bytes(*it));
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => Some(v4.into()),
        Err(v6) => Some(IpAddr::from(<[u8; 16]>::try_from(v6).ok()?).to_canonical()),
    }
}

/// The ids of the users whose sockets listen on `port`.
pub(crate) fn users_at(port: u16) -> Vec<u32> {
    let user = |line: &str| {
        socket(line).filter(|it| it.1 == port)?;
        line.split_whitespace().nth(7)?.parse().ok()
    };
    tables().lines().filter_map(user).collect()
}

fn tables() -> String {
    ["/proc/net/tcp", "/proc/net/tcp6"]
        .map(|table| fs::read_to_string(table).unwrap_or_default())
        .concat()
}

/// The socket and the port in a line of the kernel's table; `None` if the socket does not listen.
fn socket(line: &str) -> Option<(PathBuf, u16)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (_, port) = fields.get(1)?.rsplit_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let name = format!("socket:[{}]", fields.get(9)?);
    (*fields.get(3)? == LISTENS).then(|| (name.into(), port))
}

fn process_of(port: u16, sockets: &BTreeMap<PathBuf, u16>) -> Option<PathBuf> {
    let processes = fs::read_dir("/proc").ok()?.flatten();
    // Entries such as `self` would name a process a second time.
    let is_number = |name: &OsStr| name.as_encoded_bytes().iter().all(u8::is_ascii_digit);
    let processes = processes.filter(|process| is_number(&process.file_name()));
    let mut processes = processes.map(|process| process.path());
    processes.find(|process| files(process).any(|file| sockets.get(&file) == Some(&port)))
}

/// The open files of a process, by the names that the kernel shows.
fn files(process: &Path) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(process.join("fd")).into_iter().flatten();
    files
        .flatten()
        .filter_map(|file| fs::read_link(file.path()).ok())
}

/// The kernel's code for a socket that listens.
const LISTENS: &str = "0A";

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_listener_is_found_by_its_port_and_so_are_its_others() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners
            .each_ref()
            .map(|it| it.local_addr().unwrap().port());
        let own = std::process::id().to_string();
        assert!(of(ports[0]).unwrap().ends_with(&format!("(process {own})")));
        assert!(ports_beside(ports[0]).contains(&ports[1]));
        drop(listeners);
        assert_eq!(of(ports[0]), None);
    }
}
