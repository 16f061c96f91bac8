//! The guide under real systemd and sshd.

mod accidents;
mod machines;

use harness::test_slots::Permit;
use harness::{released, skip};

use super::procedures::counter::{Counter, with_password};
use super::shells::{Hosts, blocks, document};

#[test]
#[ignore = "long: five Debian systems"]
fn the_guide_leads_from_empty_hosts_to_a_ring_in_service() {
    if !machines::can_boot() || !skip::has_module("redis") {
        return;
    }
    let Some(old_program) = released::chordite() else {
        return;
    };
    let _permit = Permit::whole_machine();
    let hosts = Hosts::new("systemd", 5);
    let _machines = machines::boot(&hosts, 5);
    let pages = ["INSTALLING", "OPERATING", "SECURITY"];
    let mut operator = Operator {
        hosts: &hosts,
        manual: pages.map(|it| document(&format!("docs/{it}.md"))).concat(),
        counter: Counter::default(),
    };
    machines::package(&hosts);
    machines::package_release(&hosts, &old_program);

    hosts.sh("cp old.deb chordite.deb");
    let said = operator.follow("## Three hosts", 0, 2);
    let urls = said
        .split_whitespace()
        .filter(|it| it.starts_with("rediss://"))
        .map(|it| with_password(&hosts, it));
    let [.., url, _, cluster_url] = &Vec::from_iter(urls)[..] else {
        panic!("three URLs are expected in: {said}");
    };
    let python = |code: &str| {
        hosts.sh(&format!(
            "/usr/bin/python3 -c 'import redis; url = \"{url}\"; r = redis.from_url(url); {code}'"
        ))
    };
    let has_all = || python("assert r.mget(range(500)) == [b\"%d\" % i for i in range(500)]");
    python(&format!(
        "c = redis.RedisCluster.from_url(\"{cluster_url}\"); assert all(c.set(i, i) for i in range(500))"
    ));
    has_all();
    operator.count_at(&[1, 2, 3]);

    hosts.sh("cp new.deb chordite.deb");
    operator.follow("### Update", 0, 2);
    operator.run(UPDATED);
    operator.follow("### Add a host", 0, 2);
    operator.count_at(&[1, 2, 3, 4]);
    operator.follow("### Change a setting", 0, 2);
    operator.run("chordite init --update --set shards=1; chordite deploy");
    operator.run(CHANGED);
    operator.follow("### Change a password", 0, 2);
    operator.count_at(&[1, 2, 3, 4]);
    operator.follow("## Renew certificates", 0, 4);
    has_all();
    operator.follow("### Change a password", 1, 2);
    operator.count_at(&[1, 2, 4]);
    assert_eq!(operator.counter.bystanders_errors(), [""; 0]);

    // The death of a host fails some requests, but its replacement must not.
    hosts.sh("ssh root@10.77.0.3 'systemctl kill -s KILL chordite; systemctl stop chordite; ip address flush scope global'");
    operator.count_at(&[1, 2, 4]);
    let errors = operator.counter.bystanders_errors();
    // The new host gets the running program, and later the archive and the deb.
    operator.manual = operator.manual.replace(
        "--add 10.77.0.4\nchordite init --remove $old\nchordite deploy --package chordite.deb",
        "--add 10.77.0.5\nchordite init --remove $old\nchordite deploy",
    );
    operator.follow("### Replace a dead host", 0, 3);
    operator.count_at(&[1, 2, 4, 5]);
    operator.run(DEB_TAKES_OVER);
    operator.count_at(&[1, 2, 4, 5]);
    assert_eq!(operator.counter.bystanders_errors(), errors);

    for script in [AGAIN, OUTSIDE, EARLY_CLOCK, SLOW_LEAVE, FROM_TARBALL] {
        operator.run(script);
    }
    operator.count_at(&[1, 2, 5]);
    operator.follow("### After a stolen key", 0, 3);
    operator.count_at(&[1, 2, 5]);
    operator.run(EXPELLED);
    // The restore may put the client's counters back.
    operator.count_at(&[]);
    let back_up = &blocks(&operator.manual, "## Back up and restore")[0];
    hosts.sh(&format!("ssh root@10.77.0.2 '{back_up}'"));
    hosts.sh(r#"same "$(ssh root@10.77.0.1 'for key in $(seq 0 499); do chordite get $key; echo; done' | xargs)" "$(seq 0 499 | xargs)""#);
}

struct Operator<'a> {
    hosts: &'a Hosts,
    manual: String,
    counter: Counter,
}

impl Operator<'_> {
    /// Runs a block of the manual that has at most so many commands, and agrees to its questions.
    fn follow(&mut self, heading: &str, block: usize, commands_max: usize) -> String {
        let block = &blocks(&self.manual, heading)[block];
        let commands = block.lines().filter(|it| !it.starts_with("old="));
        assert!(commands.count() <= commands_max, "{block}");
        self.run(&format!("at_terminal='answering y'\n{block}"))
    }

    fn run(&mut self, commands: &str) -> String {
        let said = self.counter.run(self.hosts, commands);
        println!("{said}");
        said
    }

    /// Lets the client use these hosts, and waits until it has got all counters.
    fn count_at(&mut self, numbers: &[u8]) {
        let members = Vec::from_iter(numbers.iter().map(|it| format!("10.77.0.{it}")));
        self.counter.direct(self.hosts, &members);
        self.counter.wait_served();
    }
}

const UPDATED: &str = r#"
    for host in 1 2 3; do
      ssh root@10.77.0.$host 'cmp /usr/bin/chordite /proc/$(systemctl show --value -p MainPID chordite)/exe
        dpkg -L chordite | grep -x /usr/lib/systemd/system/chordite.service'
      same "$(ssh root@10.77.0.$host chordite --version)" "$(chordite --version)"
    done
    chordite deploy --package chordite.deb | grep 'No host needs a change'
    # This is how needrestart reads its configuration, and matches a unit.
    ssh root@10.77.0.1 cat /etc/needrestart/conf.d/chordite.conf > exempt.pl
    perl -e 'do "./exempt.pl"; while (($unit, $on) = each %{$nrconf{override_rc}}) { exit $on if "chordite.service" =~ $unit } exit 1'

    # The check of host keys is the user's, and the logins are those of the user with sudo.
    cp known_hosts known
    sed -i /10.77.0.2/d known_hosts
    fails 5 'Host key verification failed' chordite deploy
    mv known known_hosts
    fails 5 'Permission denied' chordite deploy --user nobody
    fails 5 'sudo needs no password' chordite deploy --user guest
"#;

const CHANGED: &str = r#"
    for host in 1 2 3 4; do
      ssh root@10.77.0.$host chordite status > status
      grep -x 'shards  *1' status
      grep 'of 2048 MiB' status
      fails 1 '' ssh root@10.77.0.$host grep -rlF -e PRIVATE -e $(cat chordite-ring/password) /home /root /tmp /var/tmp /var/log /run/chordite-deploy
    done
"#;

const DEB_TAKES_OVER: &str = r#"
    on='ssh root@10.77.0.5'
    $on test -e /usr/local/bin/chordite -a -e /etc/needrestart/conf.d/chordite.conf
    fails 2 'give --package the deb' chordite deploy --package chordite.tar.gz
    chordite deploy --package chordite.deb | grep -F '[1/1] 10.77.0.5: replace'
    same "$($on 'readlink /proc/$(systemctl show --value -p MainPID chordite)/exe')" /usr/bin/chordite
    chordite deploy --package chordite.deb | grep 'No host needs a change'
"#;

/// The clock of one node is two hours behind for longer than systemd's usual five tries.
const EARLY_CLOCK: &str = r#"
    on='ssh root@10.77.0.1'
    cp $(dpkg -L libfaketime | grep libfaketime.so) 10.77.0.1.root/usr/lib/early.so
    $on 'echo -2h > /etc/faketimerc; chmod 644 /etc/faketimerc /usr/lib/early.so; mkdir -p /etc/systemd/system/chordite.service.d
      printf "[Service]\nEnvironment=LD_PRELOAD=/usr/lib/early.so\n" > /etc/systemd/system/chordite.service.d/early.conf
      systemctl daemon-reload'
    fails 1 '' $on systemctl restart chordite
    $on 'until [ $(systemctl show --value -p NRestarts chordite) -gt 6 ]; do systemctl is-failed chordite && exit 1; sleep 1; done' > /dev/null
    $on journalctl -u chordite | grep 'not valid yet' | tail -n 1
    $on 'rm /etc/systemd/system/chordite.service.d/early.conf; systemctl daemon-reload'
    $on chordite ready --level --wait 120s
"#;

const EXPELLED: &str = r#"
    fails 1 '' ssh root@10.77.0.4 chordite ready --level
    ssh root@10.77.0.4 systemctl is-active chordite
    ssh root@10.77.0.1 chordite ring > ring
    fails 1 '' grep 10.77.0.4 ring
    chordite deploy | grep 'No host needs a change'
"#;

const AGAIN: &str = r#"
    on='ssh root@10.77.0.1'
    pid=$($on systemctl show -p MainPID chordite)
    scp -r chordite-ring/10.77.0.1 root@10.77.0.1:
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
    on='ssh root@10.77.0.2'
    scp -r chordite-ring/10.77.0.2 root@10.77.0.2:
    set_to() { $on "sed -i -e '/^$1 =/d' -e '/^.dht/a $1 = $2' 10.77.0.2/node.ini"; }
    install="$on chordite install 10.77.0.2"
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
      $on install -m 600 10.77.0.2/${pair#*:}.pem /srv/${pair%:*}
      set_to ${pair%:*} /srv/${pair%:*}
    done
    fails 5 'keeps its old settings' $install
    restart
    $on 'echo >> /srv/client_cert'
    fails 0 'a restart is needed for /srv/client_cert:' $install
    $on 'sed -i /^encryption_previous/d /etc/chordite/node.ini; rm -r /srv/100*'
    restart

    scp -r chordite-ring/10.77.0.2 root@10.77.0.2:
    set_to encryption_key_file /root/key.pem
    set_to data_dir '/home/ring data'
    set_to log_file /var/log/chordite/node.log
    $on 'systemctl stop chordite; cp -r /var/lib/chordite "/home/ring data"'
    fails 2 'both have data' $install
    $on 'rm -r /var/lib/chordite/*'
    fails 3 'chown -R' $install
    $on 'chown -R chordite: "/home/ring data"'
    $install
    $on grep serving /var/log/chordite/node.log
    for host in 2 1 4 5; do ssh root@10.77.0.$host chordite ready --level --wait 120s; done
    same "$($on chordite get 7)" 7
    $on cat 10.77.0.2/node.ini > chordite-ring/10.77.0.2/node.ini
    fails 2 'has not deployed the present log_level on 10.77.0.1' chordite deploy
    chordite deploy --yes | grep -F '[1/1] 10.77.0.1: install the bundle (log_level), and reload'
"#;

/// The steps by hand, on the host that has left.
const FROM_TARBALL: &str = "
    on='ssh root@10.77.0.4'
    $on 'systemctl disable chordite; dpkg --purge chordite; rm -r /etc/chordite /var/lib/chordite'
    sed -i 's/^data_dir.*/data_dir = data/' chordite-ring/10.77.0.4/node.ini
    scp -r chordite.tar.gz chordite-ring/10.77.0.4 root@10.77.0.4:
    $on tar -xzf chordite.tar.gz --strip-components=1 -C /usr/local
    $on chordite install 10.77.0.4
    $on test -f /var/lib/chordite/data/manifest.json
    $on chordite doctor -c /etc/chordite/node.ini | grep '^ok .*/var/lib/chordite/data is this'
    for host in 4 1 2 5; do ssh root@10.77.0.$host chordite ready --level --wait 120s; done
";

/// The other hosts stand still for longer than the unit's limit for a stop.
/// Without `--force` the node would stay, because they have no majority.
const SLOW_LEAVE: &str = r#"
    on='ssh root@10.77.0.4'
    others() { for host in 1 2 5; do ssh root@10.77.0.$host systemctl kill -s $1 chordite; done; }
    others STOP
    $on chordite leave --force &
    sleep 40
    kill -0 $!
    others CONT
    wait $!
    while $on systemctl -q is-active chordite; do sleep 0.2; done
    same "$($on systemctl show -p NRestarts,Result chordite | sort | xargs)" 'NRestarts=0 Result=success'
    for host in 1 2 5; do ssh root@10.77.0.$host chordite ready --level --wait 120s; done
"#;
