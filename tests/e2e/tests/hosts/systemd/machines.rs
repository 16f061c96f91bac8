//! Empty Debian systems in systemd-nspawn, whose sshd admits only a user with sudo, and the packages for
//! them. A test's own commands enter a host as `root@HOST`, past that sshd.

use std::fs;
use std::path::Path;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::{binaries, namespace, skip};
use rustix::process::Signal;

use crate::hosts::shells::Hosts;

pub(super) fn can_boot() -> bool {
    let tools = [
        "systemd-nspawn",
        "mmdebstrap",
        "lintian",
        "dpkg-shlibdeps",
        "ssh",
        "faketime",
        "script",
    ];
    namespace::are_available() && !tools.map(skip::find).contains(&None)
}

/// Packages the programs under test as `new.deb` and `chordite.tar.gz`.
pub(super) fn package(hosts: &Hosts) {
    let (root, online) = (binaries::workspace_dir().display(), online());
    hosts.sh(&format!(
        "{online} '{root}/deploy/package' \"$(dirname \"$(command -v chordite)\")\"
         cp '{root}/target/dist/chordite.deb' new.deb
         cp '{root}/target/dist/chordite.tar.gz' .
         lintian --allow-root --fail-on error new.deb"
    ));
}

/// Packages a release as `old.deb`.
pub(super) fn package_release(hosts: &Hosts, old_program: &Path) {
    let (root, online) = (binaries::workspace_dir().display(), online());
    let old = old_program.parent().expect("a folder").display();
    hosts.sh(&format!(
        "programs=$(dirname \"$(command -v chordite)\")
         mkdir released
         cp '{old}/chordite' \"$programs\"/loadgen \"$programs\"/loadgen-check \"$programs\"/bench released
         PATH=$PATH:'{root}/target/tools/bin' SOURCE_DATE_EPOCH=1700000000 {online} '{old}/deploy/package' released
         cp '{old}/target/dist/chordite.deb' old.deb"
    ));
}

/// Runs the command that follows in the network of the test itself, for its downloads.
fn online() -> String {
    format!("nsenter --net=/proc/{}/ns/net", std::process::id())
}

/// Boots the first `count` hosts.
pub(super) fn boot(hosts: &Hosts, count: usize) -> Vec<Machine> {
    let ssh = skip::find("ssh").expect("the test has looked for it");
    let ssh = SSH.replace("SYSTEM_SSH", &ssh.display().to_string());
    for (name, script) in [("programs/ssh", ssh.as_str()), ("programs/scp", SCP)] {
        fs::write(hosts.dir.join(name), script).expect("the work folder is writable");
    }
    hosts.sh(&format!(
        ". /etc/os-release; chmod +x programs/ssh
         {} mmdebstrap --quiet --variant=essential --include=systemd,openssh-server,sudo,iproute2 $VERSION_CODENAME debian
         count={count}
         {ACCOUNTS}",
        online()
    ));
    let machines = (0..count).map(|host| {
        let (name, address) = (hosts.switch.name(host), hosts.switch.address(host));
        let start = format!(
            "echo $$ > {address}.pid
             exec systemd-nspawn --boot --register=no --keep-unit --console=pipe -M {name} -D {address}.root \
               --network-namespace-path=/run/netns/{name}"
        );
        let machine = Machine::start(hosts, &name, &start);
        let ask = format!("ssh root@{address} systemctl is-active multi-user.target");
        deadline::until("the host has booted", secs(120), || (hosts.shell(0, &hosts.dir, &ask).wait(secs(30)).code == Some(0)).then_some(()));
        machine
    });
    machines.collect()
}

/// A running system, in a cgroup of its own below that of the test.
pub(super) struct Machine(Process);

impl Machine {
    fn start(hosts: &Hosts, name: &str, command: &str) -> Self {
        Self(Process::start_with(
            "sh".as_ref(),
            &["-ec", IN_CGROUP, name, command],
            |sh| {
                sh.current_dir(&hosts.dir);
            },
        ))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if self.0.status().is_none() {
            self.0.signal(Signal::TERM);
            deadline::within(secs(90), || self.0.status());
        }
    }
}

const IN_CGROUP: &str = r#"
    own() { sed -n "s/^[0-9]*:$1://p" /proc/self/cgroup; }
    groups=/sys/fs/cgroup$(own '')/$0
    if [ -d /sys/fs/cgroup/systemd ]; then
      groups=/sys/fs/cgroup/systemd$(own name=systemd)/$0
      [ ! -d /sys/fs/cgroup/unified ] || groups="$groups /sys/fs/cgroup/unified$(own '')/$0"
    fi
    mkdir $groups
    trap 'find $groups -depth -type d -delete' EXIT
    setpriv --pdeathsig TERM sh -ec "for group in $groups; do echo 0 > \$group/cgroup.procs; done; $1" &
    trap 'kill $!' TERM
    wait $! || wait $!
"#;

/// The user `ops` has sudo and `guest` has not. The fourth host is behind a jump host.
const ACCOUNTS: &str = r#"
    ssh-keygen -q -t ed25519 -N '' -f identity
    for user in ops guest; do
      chroot debian useradd --create-home --password '*' $user
      install -D -m 644 identity.pub debian/home/$user/.ssh/authorized_keys
    done
    echo 'ops ALL=(ALL) NOPASSWD: ALL' > debian/etc/sudoers.d/ops
    printf 'PermitRootLogin no\nPasswordAuthentication no\n' > debian/etc/ssh/sshd_config.d/test.conf
    echo 'echo Welcome' >> debian/etc/bash.bashrc
    for host in $(seq $count); do
      cp -a debian 10.77.0.$host.root
      echo "10.77.0.$host $(cat debian/etc/ssh/ssh_host_ed25519_key.pub)" >> known_hosts
    done
    printf '%s\n' 'User ops' "IdentityFile $PWD/identity" "UserKnownHostsFile $PWD/known_hosts" 'BatchMode yes' \
      'Host 10.77.0.4' 'ProxyJump 10.77.0.2' > ssh_config
"#;

const SSH: &str = r#"#!/bin/sh
set -e
[ "${1%@*}" = root ] || exec SYSTEM_SSH -F "$(dirname "$0")/../ssh_config" "$@"
nspawn=$(cat "$(dirname "$0")/../${1#*@}.pid"); shift
init=$(tr -d ' ' < /proc/$nspawn/task/$nspawn/children)
[ "$(cat /proc/$init/comm)" = systemd ]
exec nsenter -a -t $init env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -ec "cd /root; $*"
"#;

const SCP: &str = r#"#!/bin/sh
set -e
for to; do :; done
folder=${to#*:}
while [ $# -gt 1 ]; do
  [ "$1" = -r ] || tar -c -C "$(dirname "$1")" "$(basename "$1")" | ssh "${to%%:*}" tar -x -C "${folder:-.}"
  shift
done
"#;
