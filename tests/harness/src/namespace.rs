//! Network namespaces joined by a virtual switch, and cuts between them.
//!
//! The switch is a bridge in a namespace of its own, so the host's network stays untouched. A cut
//! drops packets silently, as a real one does: no reset, no error.

use std::fs::File;
use std::process::{self, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use rustix::fd::AsFd as _;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::skip;

/// A switch with one namespace per cable; all are removed when it is dropped.
#[derive(Debug)]
pub struct Switch {
    prefix: String,
    count: usize,
}

/// Whether this machine allows network namespaces. If not, the test is skipped.
#[must_use]
pub fn are_available() -> bool {
    let Some(why) = obstacle() else {
        return true;
    };
    skip::because(why);
    false
}

/// The reason why namespaces cannot be made on this machine, if there is one. To find out, it makes
/// one and removes it: a container may let root list namespaces and still refuse to make one.
fn obstacle() -> Option<String> {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    if !rustix::process::geteuid().is_root() {
        return Some("network namespaces need root".into());
    }
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let probe = format!("cdprobe-{}-{number}", process::id());
    let refusal = |action| match Command::new("ip").args(["netns", action, &probe]).output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            Some(format!("`ip netns {action}` is refused: {}", errors.trim()))
        }
        Err(error) => Some(format!("`ip` of iproute2 cannot be started: {error}")),
    };
    let made = refusal("add");
    // A refused `add` may leave its mount point behind.
    let removed = refusal("del");
    made.or(removed)
}

impl Switch {
    /// A switch with `count` namespaces; namespace `n` has the address of [`Switch::address`].
    pub fn create(count: usize) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let switch = Self {
            prefix: format!("cd{}-{number}", process::id()),
            count,
        };
        let hub = switch.hub();
        ip(&["netns", "add", &hub]);
        ip(&["-n", &hub, "link", "add", "br0", "type", "bridge"]);
        ip(&["-n", &hub, "link", "set", "br0", "up"]);
        for index in 0..count {
            switch.add(index);
        }
        switch
    }

    fn add(&self, index: usize) {
        let (hub, name, port) = (self.hub(), self.name(index), format!("port{index}"));
        ip(&["netns", "add", &name]);
        ip(&["-n", &name, "link", "set", "lo", "up"]);
        let veth = ["type", "veth", "peer", "name", &port, "netns", &hub];
        ip(&[&["-n", &name, "link", "add", "eth0"][..], &veth].concat());
        ip(&[
            "-n",
            &name,
            "addr",
            "add",
            &format!("{}/24", self.address(index)),
            "dev",
            "eth0",
        ]);
        ip(&["-n", &name, "link", "set", "eth0", "up"]);
        ip(&["-n", &hub, "link", "set", &port, "up"]);
        ip(&["-n", &hub, "link", "set", &port, "master", "br0"]);
    }

    /// The name of namespace `index`.
    #[must_use]
    pub fn name(&self, index: usize) -> String {
        format!("{}-{index}", self.prefix)
    }

    /// The address of namespace `index`.
    #[must_use]
    pub fn address(&self, index: usize) -> String {
        format!("10.77.0.{}", index + 1)
    }

    /// Silently drops what namespace `from` sends to namespace `to` from now on. All other
    /// connections remain. A fixed neighbour entry maps the address to a network card that does not
    /// exist.
    pub fn mute(&self, from: usize, to: usize) {
        let nobody = ["lladdr", "02:00:00:00:00:99", "nud", "permanent"];
        self.neighbour("replace", from, to, &nobody);
    }

    /// Undoes [`Switch::mute`].
    pub fn unmute(&self, from: usize, to: usize) {
        self.neighbour("del", from, to, &[]);
    }

    fn neighbour(&self, action: &str, at: usize, of: usize, entry: &[&str]) {
        let (name, address) = (self.name(at), self.address(of));
        let place = ["-n", &name, "neigh", action, &address, "dev", "eth0"];
        ip(&[&place[..], entry].concat());
    }

    /// Runs `work` on a thread inside namespace `index`.
    pub fn inside<T: Send>(&self, index: usize, work: impl FnOnce() -> T + Send) -> T {
        let path = format!("/run/netns/{}", self.name(index));
        let inside = || {
            let file = File::open(&path).expect("the namespace exists");
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(file.as_fd(), kind).expect("root may enter it");
            work()
        };
        thread::scope(|scope| match scope.spawn(inside).join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    }

    /// Runs `work` in all namespaces at the same time, and returns the results in their order.
    pub fn everywhere<T: Send>(&self, work: impl Fn(usize) -> T + Sync) -> Vec<T> {
        thread::scope(|scope| {
            let work = &work;
            let start = |index| scope.spawn(move || self.inside(index, || work(index)));
            let threads = Vec::from_iter((0..self.count).map(start));
            let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
            results.map(|it| it.expect("no work panics")).collect()
        })
    }

    /// Cuts or mends both directions between two sets of namespaces, with `mute` or `unmute`.
    pub fn between(&self, these: &[usize], those: &[usize], change: fn(&Self, usize, usize)) {
        for one in these {
            for other in those {
                change(self, *one, *other);
                change(self, *other, *one);
            }
        }
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.prefix)
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        let names = (0..self.count)
            .map(|index| self.name(index))
            .chain([self.hub()]);
        for name in names {
            let _ = Command::new("ip").args(["netns", "del", &name]).output();
        }
    }
}

fn ip(args: &[&str]) {
    let output = Command::new("ip")
        .args(args)
        .output()
        .expect("`ip` can be started");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {}: {errors}", args.join(" "));
}
