//! The guide under real systemd. Each host is an empty Debian system in systemd-nspawn, and scripts
//! stand in for `ssh` and `scp`.

use std::fs;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::test_slots::Permit;
use harness::{binaries, namespace, skip};
use rustix::process::Signal;

use super::shells::{Hosts, blocks, document};

#[test]
#[ignore = "long: four Debian systems"]
fn the_guide_leads_from_empty_hosts_to_a_ring_in_service() {
    let tools = ["systemd-nspawn", "mmdebstrap", "lintian", "dpkg-shlibdeps"];
    if !namespace::are_available()
        || tools.map(skip::find).contains(&None)
        || !skip::has_module("redis")
    {
        return;
    }
    let _permit = Permit::whole_machine();
    let hosts = Hosts::new("systemd", 5);
    let _machines = boot(&hosts);
    let pages = ["INSTALLING", "OPERATING", "SECURITY"];
    let manual = pages.map(|it| document(&format!("docs/{it}.md"))).concat();
    let follow = |heading| hosts.sh(&blocks(&manual, heading).concat());

    package(&hosts, 1_700_000_000);
    let said = follow("## Three hosts");
    let urls = said
        .split_whitespace()
        .filter(|it| it.starts_with("rediss://"));
    let [url, cluster_url] = Vec::from_iter(urls)[..] else {
        panic!("two URLs are expected in: {said}");
    };
    let python = |code: &str| {
        hosts.run(4, &hosts.dir, &format!("/usr/bin/python3 -c 'import redis; url = \"{url}\"; r = redis.from_url(url); {code}'"))
    };
    let has_all = || python("assert r.mget(range(500)) == [b\"%d\" % i for i in range(500)]");
    hosts
        .sh("for host in 1 2 3; do ssh root@10.77.0.$host chordite ready --level --wait 60s; done");
    python(&format!(
        "c = redis.RedisCluster.from_url(\"{cluster_url}\"); assert all(c.set(i, i) for i in range(500))"
    ));
    has_all();
    hosts.sh(AGAIN);
    hosts.sh(OUTSIDE);
    has_all();
    hosts.sh(&format!(
        "ssh root@10.77.0.2 '{}'",
        blocks(&manual, "## Back up and restore")[0]
    ));

    let pid = || hosts.sh("ssh root@10.77.0.2 systemctl show -p MainPID chordite");
    let before = pid();
    package(&hosts, 1_700_000_001);
    follow("## Update");
    assert_ne!(pid(), before);
    has_all();

    follow("## Add a host");
    hosts.sh(FROM_TARBALL);
    hosts.sh(SLOW_LEAVE);
    follow("### After a stolen key");
    has_all();
}

const AGAIN: &str = r#"
    on='ssh root@10.77.0.1'
    pid=$($on systemctl show -p MainPID chordite)
    $on chordite install 10.77.0.1
    $on 'echo log_level = warn >> 10.77.0.1/node.ini; chordite install 10.77.0.1' | grep 'changed: log_level'
    scp -r chordite-ring/10.77.0.2 root@10.77.0.1:
    fails 2 'another key' $on chordite install 10.77.0.2
    same "$($on systemctl show -p MainPID chordite)" "$pid"
    same "$($on stat -c %U:%a /etc/chordite/key.pem /var/lib/chordite | xargs)" 'root:600 chordite:700'
    $on chordite doctor -c /etc/chordite/node.ini
    same "$($on chordite get 7)" 7
    fails 2 password $on setpriv --reuid 65534 chordite get 7
"#;

/// Files outside the bundle. Both disk keys have the file name of the host's key.
const OUTSIDE: &str = r#"
    on='ssh root@10.77.0.3'
    set_to() { $on "sed -i -e '/^$1 =/d' -e '/^.dht/a $1 = $2' 10.77.0.3/node.ini"; }
    install="$on chordite install 10.77.0.3"
    restart() { $on systemctl restart chordite; $on chordite ready --level --wait 120s "$@"; }
    $on 'mkdir "/srv/100% keys"; chordite keygen --disk "/srv/100% keys/key.pem"; chordite keygen --disk key.pem; chmod 644 key.pem'

    set_to encryption_key_file '~/key.pem'
    fails 2 'write its whole path' $install
    set_to encryption_key_file '/srv/100% keys/key.pem'
    set_to admin_address 127.0.0.1:7602
    fails 0 'a restart is needed for encryption_key_file, admin_address' $install
    restart --node 127.0.0.1:7602
    $on chordite status --json --node 127.0.0.1:7602 | grep 'is_encrypted.*true'
    $install > said
    fails 1 '' grep 'restart' said
    set_to encryption_key_file /root/key.pem
    fails 4 'wrong key' $install

    set_to encryption_previous_key_file '/srv/100% keys/key.pem'
    set_to admin_address 127.0.0.1:7601
    for pair in hostkey:key client_key:key hostcert:cert client_cert:cert ca_cert:ca; do
      $on install -m 600 10.77.0.3/${pair#*:}.pem /srv/${pair%:*}
      set_to ${pair%:*} /srv/${pair%:*}
    done
    fails 5 'keeps its old settings' $install
    restart
    $on 'echo >> /srv/client_cert'
    fails 0 'a restart is needed for /srv/client_cert:' $install
    $on 'sed -i /^encryption_previous/d /etc/chordite/node.ini; rm -r /srv/100*'
    restart

    scp -r chordite-ring/10.77.0.3 root@10.77.0.3:
    set_to encryption_key_file /root/key.pem
    set_to data_dir '/home/ring data'
    set_to log_file /var/log/chordite/node.log
    $on 'systemctl stop chordite; cp -r /var/lib/chordite "/home/ring data"'
    fails 3 'chown -R' $install
    $on 'chown -R chordite: "/home/ring data"'
    $install
    $on grep serving /var/log/chordite/node.log
    for host in 3 1 2; do ssh root@10.77.0.$host chordite ready --level --wait 120s; done
    same "$($on chordite get 7)" 7
"#;

const FROM_TARBALL: &str = "
    on='ssh root@10.77.0.4'
    sed -i 's/^data_dir.*/data_dir = data/' chordite-ring/10.77.0.4/node.ini
    scp -r chordite.tar.gz chordite-ring/10.77.0.4 root@10.77.0.4:
    $on tar -xzf chordite.tar.gz --strip-components=1 -C /usr/local
    $on chordite install 10.77.0.4
    $on test -f /var/lib/chordite/data/manifest.json
    $on chordite doctor -c /etc/chordite/node.ini | grep '^ok .*/var/lib/chordite/data is this'
    for host in 4 1 2 3; do ssh root@10.77.0.$host chordite ready --level --wait 120s; done
";

/// The other hosts stand still for longer than the unit's limit for a stop.
/// Without `--force` the node would stay, because they have no majority.
const SLOW_LEAVE: &str = r#"
    on='ssh root@10.77.0.4'
    others() { for host in 1 2 3; do ssh root@10.77.0.$host systemctl kill -s $1 chordite; done; }
    others STOP
    $on chordite leave --force &
    sleep 40
    kill -0 $!
    others CONT
    wait $!
    while $on systemctl -q is-active chordite; do sleep 0.2; done
    same "$($on systemctl show -p NRestarts,Result chordite | sort | xargs)" 'NRestarts=0 Result=success'
    for host in 1 2 3; do ssh root@10.77.0.$host chordite ready --level --wait 120s; done
"#;

/// Packages the programs under test, with the version of this time.
fn package(hosts: &Hosts, seconds: u64) {
    let root = binaries::workspace_dir().display();
    hosts.sh(&format!(
        "SOURCE_DATE_EPOCH={seconds} {} '{root}/deploy/package' \"$(dirname \"$(command -v chordite)\")\"
         cp '{root}'/target/dist/chordite.* .
         lintian --allow-root --fail-on error chordite.deb",
        online()
    ));
}

/// Runs the command that follows in the network of the test itself, for its downloads.
fn online() -> String {
    format!("nsenter --net=/proc/{}/ns/net", std::process::id())
}

fn boot(hosts: &Hosts) -> [Machine; 4] {
    for (name, script) in [("programs/ssh", SSH), ("programs/scp", SCP)] {
        fs::write(hosts.dir.join(name), script).expect("the work folder is writable");
    }
    hosts.sh(&format!(
        ". /etc/os-release; chmod +x programs/ssh
         {} mmdebstrap --quiet --variant=essential --include=systemd $VERSION_CODENAME debian
         for host in 1 2 3 4; do cp -a debian 10.77.0.$host.root; done",
        online()
    ));
    [0, 1, 2, 3].map(|host| {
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
    })
}

/// A running system, in a cgroup of its own below that of the test.
struct Machine(Process);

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

const SSH: &str = r#"#!/bin/sh
set -e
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
