//! `chordite deploy --without`: changes while a host is down or refuses the login.

use harness::test_slots::Permit;

use crate::hosts::procedures::site::Site;

#[test]
#[ignore = "long: three hosts, and the plan has a unit test"]
fn a_leaked_password_is_changed_while_a_host_is_down_and_the_next_run_brings_it_up_to_date() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::empty(3, 3);
    site.run(
        r#"
        chordite init $hosts --set shards=1 --set virtual_nodes=2 > /dev/null
        chordite deploy
        ssh 10.77.0.1 chordite put fruit apple
        cp chordite-ring/password leaked
        kill -9 $(cat hosts/10.77.0.3/pid)
        touch hosts/10.77.0.3/unreachable
        fails 5 '`--without 10.77.0.3` changes only the other hosts' chordite deploy
        fails 2 'has no host 10.77.0.9' chordite deploy --without 10.77.0.9
    "#,
    );
    let guide = ("### Change a ring while a host is down", 0);
    let said = site.follow(guide, "down=10.77.0.3", "");
    assert!(said.contains("warning: 10.77.0.3 was left out"), "{said}");
    site.run(
        r#"
        get() { ssh $1 env CHORDITE_PASSWORD=$(cat $2) chordite get fruit; }
        is_changed() { fails 2 password get $1 leaked; same "$(get $1 chordite-ring/password)" apple; }
        is_changed 10.77.0.1
        is_changed 10.77.0.2

        cp -a chordite-ring restarting
        chordite init --dir restarting --update --set shards=2 > /dev/null
        fails 2 'slots would lose their majority' chordite deploy --yes --dir restarting --without 10.77.0.3
        fails 1 '' grep stop changes.log

        rm hosts/10.77.0.3/unreachable
        chordite deploy < /dev/null
        is_changed 10.77.0.3
    "#,
    );
}

#[test]
#[ignore = "long: two updates"]
fn a_host_that_has_missed_an_update_gets_its_package_in_the_next_run() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 3, "");
    site.run(
        r#"
        package new.tar.gz new
        touch hosts/10.77.0.3/unreachable
        chordite deploy --package new.tar.gz --without 10.77.0.3 < /dev/null
        rm hosts/10.77.0.3/unreachable
        mv new.tar.gz elsewhere
        fails 2 '10.77.0.3 has missed the update' chordite deploy
        mv elsewhere new.tar.gz
        chordite deploy < /dev/null | grep -F '10.77.0.3: replace'
        cmp tree/chordite/bin/chordite /proc/$(cat hosts/10.77.0.3/pid)/exe
        rm new.tar.gz
        chordite deploy | grep 'No host needs a change'
    "#,
    );
    site.settle();
    assert_eq!(site.counter.bystanders_errors(), [""; 0]);
}

#[test]
#[ignore = "long: six hosts"]
fn with_five_copies_hosts_restart_and_join_beside_one_that_is_down_but_not_beside_three() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::whole_machine();
    let flags = "--set replication=5 --set virtual_nodes=4 --set repair_delay=1h";
    let mut site = Site::new(6, 5, flags);
    let kill =
        "down() { kill -9 $(cat hosts/10.77.0.$1/pid); touch hosts/10.77.0.$1/unreachable; }";
    site.members.pop();
    site.run(&format!("{kill}; down 5"));
    site.settle();
    let errors = site.counter.bystanders_errors();
    site.run(
        "chordite init --update --set shards=2
         chordite init --add 10.77.0.6
         chordite deploy --without 10.77.0.5 < /dev/null
         for host in $hosts 10.77.0.6; do ssh $host chordite status | grep -x 'shards  *2'; done",
    );
    site.settle();
    assert_eq!(site.counter.bystanders_errors(), errors);
    site.pause_client();
    site.run(&format!(
        "{kill}; down 3; down 4; down 6
         fails 2 'slots have no majority' chordite deploy --yes --without 10.77.0.3,10.77.0.4,10.77.0.5,10.77.0.6"
    ));
}
