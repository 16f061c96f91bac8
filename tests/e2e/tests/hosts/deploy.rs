//! The guards of `chordite deploy`, on scripted hosts. A client counts meanwhile, and ends at a wrong value.

mod absence;
mod disasters;
mod logins;
mod past;

use std::collections::BTreeSet;

use harness::deadline::{self, secs};
use harness::test_slots::Permit;
use harness::{released, skip};
use rustix::process::Signal;

use super::procedures::site::Site;

#[test]
fn a_folder_or_a_package_that_cannot_be_used_is_refused_before_any_login() {
    if !Site::can_run() {
        return;
    }
    Site::empty(1, 1).run(
        r#"
        fails 2 'has no ring' chordite deploy
        chordite init a b c > /dev/null
        cp -a chordite-ring good
        refused() { fails 2 "$1" chordite deploy; rm -r chordite-ring; cp -a good chordite-ring; }
        fails 2 'cannot be read' chordite deploy --package missing.deb
        fails 2 'neither a deb nor an archive' chordite deploy --package host.sh
        fails 2 'is no file' chordite deploy --package /dev/zero
        rm -r chordite-ring/b; refused 'has no bundle of b:7501'
        rm chordite-ring/b/key.pem; refused b/key.pem
        echo nonsense >> chordite-ring/c/node.ini; refused c/node.ini:
        sed -i 's/^value_max.*/value_max = 1MiB/' chordite-ring/c/node.ini; refused 'refuse each other'
        echo other > chordite-ring/password; refused 'init --update'
        chordite ca revoke chordite-ring/ca chordite-ring/a; refused 'init --remove a'
        test ! -e ssh.log

        fails 5 'a: cannot log in: ssh: connect to host a port 22' chordite deploy --user='-x; $(ann)'
        grep -F -e '-- -x; $(ann)@a sh -c' ssh.log
        rm -r chordite-ring/b
        chordite init --remove b
        test -d chordite-ring/b.removed
    "#,
    );
}

#[test]
fn hosts_that_all_start_with_empty_folders_found_no_second_ring() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(2);
    Site::empty(2, 2).run(
        r#"
        chordite init $hosts --set shards=1 --set virtual_nodes=2 > /dev/null
        cp -a chordite-ring stale
        chordite deploy --dry-run
        diff -r stale chordite-ring
        chordite deploy < /dev/null
        same "$(cat chordite-ring/*/node.ini hosts/*/etc/chordite/node.ini | grep -cx 'bootstrap_expect = never')" 4
        fails 1 '' grep stop changes.log
        ssh 10.77.0.1 chordite put fruit apple

        for host in $hosts; do ssh $host 'systemctl stop chordite; mkdir unmounted; mv /var/lib/chordite/* unmounted'; done
        fails 3 'chordite found' chordite deploy --yes --dir stale
        for host in $hosts; do ssh $host 'systemctl stop chordite; rm -r /var/lib/chordite/*; mv unmounted/* /var/lib/chordite'; done
        chordite deploy < /dev/null
        same "$(ssh 10.77.0.2 chordite get fruit)" apple
    "#,
    );
}

#[test]
fn a_ring_that_merges_changes_to_a_majority_after_one_question() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 3, "--set virtual_nodes=2 --set minority=serve");
    site.run(
        r#"
        chordite init --update --set minority=refuse > /dev/null
        cp -a chordite-ring good
        refused() { fails 2 "$@"; rm -r chordite-ring; cp -a good chordite-ring; }
        refused 'the whole ring stops' chordite deploy < /dev/null
        sed -i /^minority/d chordite-ring/*/node.ini
        refused 'name no mode' chordite deploy --yes
        chordite init --remove 10.77.0.3 > /dev/null
        refused '10.77.0.3 has not left it yet' chordite deploy --yes

        : > changes.log
        answering y chordite deploy
        same "$(cut -d ' ' -f 2 changes.log | xargs)" 'stop stop stop start start start'
    "#,
    );
    site.run(HAS_MAJORITY);
    site.settle();
}

#[test]
#[ignore = "long: a run for each step"]
fn the_change_to_a_majority_goes_on_after_a_kill_at_each_step() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::whole_machine();
    let mut site = Site::empty(3, 2);
    site.run(
        "chordite init $hosts --set shards=1 --set minority=serve; chordite deploy
         ssh 10.77.0.1 chordite put fruit apple
         chordite init --add 10.77.0.3
         chordite init --update --set minority=refuse",
    );
    let steps = deploy_through_kills(&site, "", true);
    assert!(steps.contains("10.77.0.1: upgrade the ring"), "{steps:?}");
    site.members.push("10.77.0.3".into());
    site.run(HAS_MAJORITY);
    site.run(r#"same "$(ssh 10.77.0.3 chordite get fruit)" apple"#);
}

const HAS_MAJORITY: &str = r#"
    for host in $hosts; do
      ssh $host chordite status --json > status
      grep '"minority": "refuse"' status
      grep '"reads": "confirmed"' status
      fails 1 '' grep 'chordite upgrade' status
    done
    chordite deploy < /dev/null | grep 'No host needs a change'
"#;

#[test]
#[ignore = "long: an update of the release"]
fn an_update_starts_no_node_without_the_split_that_the_operator_has_chosen() {
    let Some(old) = released::chordite().filter(|_| Site::can_run()) else {
        return;
    };
    let _permit = Permit::take(1);
    let steps = r#"
        "$old" init $hosts --set shards=1 --set virtual_nodes=2; "$old" deploy
        chordite init --update --set cross_slot_multi=split
        package new.tar.gz 2
        chordite deploy --yes --package new.tar.gz
        # `install` keeps the file with which the new program has started.
        cd hosts/10.77.0.1/etc/chordite
        grep -x 'bootstrap_expect = all' node.ini.~1~
        grep -x 'cross_slot_multi = split' node.ini.~1~
    "#;
    Site::empty(1, 1).run(&format!("old='{}'{steps}", old.display()));
}

#[test]
fn a_failure_leaves_the_ring_serving_and_the_next_run_finishes_the_work() {
    if !Site::can_run() || skip::find("dpkg-deb").is_none() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 3, "--set virtual_nodes=2");
    site.run(REFUSED_BEFORE_ANY_CHANGE);
    site.run(
        r#"
        chordite deploy | grep -F '[3/3] 10.77.0.3: install the bundle (log_level), and reload'
        fails 1 '' grep stop changes.log
        chordite deploy | grep 'No host needs a change'

        # This host passes the checks, but its node cannot start.
        cp chordite-ring/10.77.0.3/node.ini good.ini
        sed -i 's|^data_dir.*|&\nlog_file = /dev/missing/log|; s/^shards.*/shards = 2/' chordite-ring/10.77.0.3/node.ini
        chordite deploy 2> said && exit 1
        grep '10.77.0.3: cannot start its node' said
        grep /dev/missing/log said
        ssh 10.77.0.1 chordite put still served
        cp good.ini chordite-ring/10.77.0.3/node.ini
        chordite deploy | grep '10.77.0.3: install the bundle, and start'

        # No secret is in the output or a command line, or stays outside /etc/chordite.
        grep -F rediss://default:PASSWORD@ progress
        fails 1 '' grep -F -f chordite-ring/password progress
        chordite deploy --show-password | grep -F "default:$(cat chordite-ring/password)@"
        fails 1 '' grep -e "$(cat chordite-ring/password)" -e PRIVATE -e StrictHostKey ssh.log
        for host in $hosts; do ssh $host 'test ! -e /run/chordite-deploy/bundle -a ! -e /usr/local/lib/chordite-deploy'; done
        same "$(grep -rlF "$(cat chordite-ring/password)" hosts --exclude-dir=usr --exclude-dir=var -D skip | sort | xargs)" "$(echo hosts/*/etc/chordite/password)"
    "#,
    );
    site.settle();
    // Clients of the host whose node could not start have had errors.
    let mut errors = site.counter.bystanders_errors();
    errors.retain(|it| !it.contains("10.77.0.3 at"));
    assert_eq!(errors, [""; 0]);
}

/// Each run has a change of `log_level` to make, and must not begin with it.
const REFUSED_BEFORE_ANY_CHANGE: &str = r#"
    chordite init --update --set log_level=warn > /dev/null
    cp -a chordite-ring good
    refused() { fails "$@"; rm -r chordite-ring; cp -a good chordite-ring; }
    chordite deploy --dry-run | grep -F '10.77.0.1: install the bundle (log_level), and reload'

    touch hosts/10.77.0.3/unreachable
    refused 5 '10.77.0.3: cannot log in' chordite deploy
    chordite init --remove 10.77.0.3 > /dev/null
    refused 5 'still serves in the ring' chordite deploy --yes
    rm hosts/10.77.0.3/unreachable
    chordite init --remove 10.77.0.3 > /dev/null
    fails 2 'give --yes' chordite deploy < /dev/null
    echo y | fails 2 'no terminal' chordite deploy
    fails 2 'the answer is no' answering n chordite deploy
    rm -r chordite-ring/10.77.0.3.removed
    refused 2 '10.77.0.3:7501 belongs to the ring' chordite deploy --yes

    mkdir -p deb/DEBIAN foreign/chordite/bin
    printf 'Package: chordite\nVersion: 1\nArchitecture: s390x\nMaintainer: m\nDescription: d\n' > deb/DEBIAN/control
    dpkg-deb --build deb other.deb > /dev/null
    refused 2 'it is for s390x, and the host is amd64' chordite deploy --package other.deb
    sed -i 's/s390x/amd64\nDepends: libmissing (>= 2)/' deb/DEBIAN/control
    dpkg-deb --build deb other.deb > /dev/null
    refused 2 'depends on libmissing (>= 2)' chordite deploy --package other.deb
    echo 'systemd 249 (249.11-0ubuntu3)' > hosts/10.77.0.3/systemd-version
    refused 2 '10.77.0.3: the service needs systemd 251 or newer, and this host has 249' chordite deploy
    fails 2 'needs systemd 251' ssh 10.77.0.3 chordite install $PWD/good/10.77.0.3
    rm hosts/10.77.0.3/systemd-version
    printf '\177ELF\2\2\1\0\0\0\0\0\0\0\0\0\0\2\0\26' > foreign/chordite/bin/chordite
    chmod +x foreign/chordite/bin/chordite
    tar -czf "it's \$(other).tar.gz" -C foreign chordite
    refused 2 'does not run on this' chordite deploy --package "it's \$(other).tar.gz"

    cp chordite-ring/10.77.0.1/cert.pem chordite-ring/10.77.0.3
    refused 4 '10.77.0.3: it refuses its bundle: chordite-ring/10.77.0.3/' chordite deploy
    chordite init --update --set value_max=1MiB > /dev/null
    refused 2 'change this setting together' chordite deploy --yes
    chordite init $hosts --dir second > /dev/null
    refused 2 'init --from-hosts' chordite deploy --dir second

    # The first run waits for the answer to its question.
    chordite init --remove 10.77.0.3 > /dev/null
    mkfifo answer
    USER=ann script --quiet --return --command 'chordite deploy' /dev/null <> answer > question &
    until grep -q Retire question; do kill -0 $!; sleep 0.1; done
    fails 2 "another \`chordite deploy\` is at work there (ann@$(uname -n), process" chordite deploy --dir good
    echo n > answer
    wait $! && exit 1
    rm -r chordite-ring; mv good chordite-ring

    fails 1 '' grep -r log_level hosts/*/etc/chordite
    fails 1 '' grep stop changes.log
"#;

#[test]
#[ignore = "long: a run for each step"]
fn a_kill_at_each_step_leaves_the_ring_serving_and_the_next_run_goes_on() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::whole_machine();
    // The second kind of kill also ends the commands on the hosts.
    for is_cut_short in [false, true] {
        let mut site = Site::empty(5, 3);
        site.run(
            "chordite init $hosts --set shards=1; chordite init --update --set repair_delay=1h",
        );
        let steps = deploy_through_kills(&site, "", is_cut_short);
        assert!(steps.contains("10.77.0.1: found the ring"), "{steps:?}");
        site.settle();
        site.run(
            "
            package new.tar.gz 2
            chordite init --add 10.77.0.4
            chordite init --remove 10.77.0.3
            chordite init --update --set shards=2
        ",
        );
        let steps = deploy_through_kills(&site, "--package new.tar.gz", is_cut_short);
        for step in [
            "1: replace",
            "2: replace",
            "4: install the bundle, and start",
            "3: leave",
        ] {
            assert!(steps.iter().any(|it| it.contains(step)), "{steps:?}");
        }
        site.run(
            "
            test ! -e hosts/10.77.0.3/pid -a ! -e hosts/10.77.0.3/enabled
            test -e hosts/10.77.0.3/var/lib/chordite/manifest.json
            for host in 1 2 4; do
              ssh 10.77.0.$host chordite status | grep -x 'shards  *2'
              cmp tree/chordite/bin/chordite /proc/$(cat hosts/10.77.0.$host/pid)/exe
            done
            kill -9 $(cat hosts/10.77.0.4/pid)
            touch hosts/10.77.0.4/unreachable
            chordite init --add 10.77.0.5
            chordite init --remove 10.77.0.4
        ",
        );
        let steps = deploy_through_kills(&site, "--package new.tar.gz", is_cut_short);
        assert!(
            steps.contains("10.77.0.4: let the ring forget it"),
            "{steps:?}"
        );
        site.members[2] = "10.77.0.5".into();
        site.settle();
        site.run("chordite deploy --package new.tar.gz | grep 'No host needs a change'");
    }
}

/// Kills each run at the first step that no earlier run has begun, until one ends by itself. After
/// each kill, the ring must take a write if it has before. Returns the steps.
fn deploy_through_kills(site: &Site, flags: &str, is_cut_short: bool) -> BTreeSet<String> {
    let hosts = &site.hosts;
    let has_ring = !site.counter.log().is_empty();
    let (mut begun, mut killed) = (BTreeSet::new(), Vec::new());
    loop {
        let mut run = hosts.shell(
            0,
            &hosts.dir,
            &format!("exec chordite deploy --yes {flags}"),
        );
        let step = deadline::until("a new step, or the end", secs(600), || {
            let (has_ended, said) = (run.status().is_some(), run.stdout());
            let steps = said
                .lines()
                .filter_map(|it| it.strip_prefix('[')?.split_once("] "));
            let new = steps
                .map(|(_, it)| it.to_owned())
                .find(|it| !begun.contains(it));
            (has_ended || new.is_some()).then_some(new.filter(|_| !has_ended))
        });
        let Some(step) = step else {
            let ended = run.wait(secs(10));
            assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
            return begun;
        };
        println!("killed at {step}");
        begun.insert(step);
        run.signal(Signal::KILL);
        // Dropping a process ends its group.
        killed.extend((!is_cut_short).then_some(run));
        if has_ring {
            hosts.sh("ssh 10.77.0.1 chordite put still served || ssh 10.77.0.2 chordite put still served");
        }
    }
}

#[test]
#[ignore = "long: many runs"]
fn a_small_ring_asks_a_stopped_one_starts_and_an_emptied_one_is_not_founded() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(2);
    let mut site = Site::new(2, 2, "");
    site.run(
        "
        chordite init --update --set shards=2
        fails 2 'requests fail while one restarts' chordite deploy < /dev/null
        fails 1 '' grep stop changes.log
        answering y chordite deploy
        same \"$(grep -c stop changes.log)\" 2

        # `install` by hand has left a restart to do, which only the node knows.
        chordite init --update --set shards=1
        scp -r chordite-ring/10.77.0.1 root@10.77.0.1:
        ssh 10.77.0.1 chordite install 10.77.0.1
        chordite deploy --yes | grep '10.77.0.1: *a restart is needed for shards'
        for host in $hosts; do ssh $host chordite status | grep -x 'shards  *1'; done

        for host in $hosts; do ssh $host systemctl stop chordite; done
        chordite deploy < /dev/null
    ",
    );
    site.settle();
    site.pause_client();
    site.run(
        "
        for host in $hosts; do ssh $host 'systemctl stop chordite; rm -r /var/lib/chordite/*'; done
        fails 3 'chordite found' chordite deploy --yes
    ",
    );
}
