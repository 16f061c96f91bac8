//! The procedures of `docs/INSTALLING.md`, on a ring in which a client counts.

pub(super) mod counter;
pub(super) mod site;

use harness::random::Dice;
use harness::rounds;
use harness::test_slots::Permit;

use self::site::Site;
use super::shells::{blocks, document};

/// The first host listed only itself, so it founded a second ring and all counters began again.
#[test]
fn a_grown_ring_keeps_its_counters_when_the_first_host_loses_its_disk() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 1, "--set virtual_nodes=2");
    add(&mut site, &["10.77.0.2".into(), "10.77.0.3".into()]);
    site.settle();
    replace_disk(&mut site, "10.77.0.1");
    site.settle();
    change_password(&mut site);
}

/// The guide must not go on to delete the data. An operator's shell does not stop at a failure.
#[test]
fn the_guide_keeps_the_data_of_a_host_whose_leave_is_refused() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(2);
    let mut site = Site::empty(2, 2);
    let block = &blocks(&document("docs/INSTALLING.md"), "### Change an address")[0];
    let block = block.replace("10.77.0.3", "10.77.0.1");
    site.run(&format!(
        "chordite init $hosts --set shards=1 --set virtual_nodes=2 --set replication=1 --set write_quorum=1 --set memory_max=2MiB --set value_max=64KiB
         chordite deploy
         ssh 10.77.0.1 'for key in $(seq 60); do head -c 60000 /dev/zero | chordite put $key - || true; done' > /dev/null 2>&1
         cat > block <<'END'\n{block}END
         fails 5 'raise its memory_max' answering y sh block
         test -e hosts/10.77.0.1/enabled
         ssh 10.77.0.1 'chordite ready; test -e /etc/chordite/key.pem'

         chordite init --update --set memory_max=64MiB
         answering y sh block
         ssh 10.77.0.1 'test ! -e /etc/chordite/key.pem -a ! -e enabled -a ! -e pid'"
    ));
}

/// The commands that `init` prints for people with their own tools.
#[test]
fn a_ring_from_the_printed_commands_needs_no_deploy() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(1);
    Site::empty(1, 1).run(
        "touch chordite.deb
         chordite init $hosts --set shards=1 --set bootstrap_expect=1 | grep -E '^  (scp|ssh) ' > printed
         sh -e printed
         chordite deploy | grep 'No host needs a change'",
    );
}

#[test]
#[ignore = "long: the hosts get time to found a ring"]
fn two_emptied_hosts_wait_for_the_third_and_then_for_the_operator() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 3, "");
    // The third host has to have every write, because the client ends at a lost one.
    site.pause_client();
    site.run("for host in $hosts; do ssh $host chordite ready --in-sync --wait 10m; done");
    quit_all(&mut site);
    site.run("
        for host in 1 2; do ssh root@10.77.0.$host 'rm -r /var/lib/chordite/*; systemctl start chordite'; done
        if chordite ready --wait 15s; then exit 1; fi
        fails 5 'chordite accept-loss' chordite deploy --yes --wait 40s
        ssh root@10.77.0.3 chordite accept-loss --yes
        chordite deploy
    ");
    site.settle();
}

#[test]
#[ignore = "long: many changes of a ring"]
fn random_procedures_give_no_wrong_answer_from_one_host_on() {
    follow_at_random(1);
}

#[test]
#[ignore = "long: many changes of a ring"]
fn random_procedures_give_no_wrong_answer_from_three_hosts_on() {
    follow_at_random(3);
}

#[derive(Clone, Copy, Debug)]
enum Procedure {
    Add,
    Retire,
    NewDisk,
    NewAddress,
    NewAddresses,
    NewPassword,
    Restart,
    Update,
}

fn follow_at_random(first_hosts: usize) {
    use Procedure::{Add, NewAddress, NewAddresses, NewDisk, NewPassword, Restart, Retire, Update};
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::whole_machine();
    let mut dice = Dice::new(rounds::seed("procedures"));
    let merges = first_hosts == 1 && dice.one_in(2);
    let flags = if merges { "--set minority=serve" } else { "" };
    let mut site = Site::new(2 * MEMBERS_MAX, first_hosts, flags);
    // Drawing from a deck gives every run all procedures.
    let mut deck = Vec::new();
    for round in 0..rounds::count(22) {
        if deck.is_empty() {
            deck = vec![
                Add,
                Add,
                Retire,
                Retire,
                NewDisk,
                NewDisk,
                NewAddress,
                NewAddresses,
                NewPassword,
                Restart,
                Update,
            ];
        }
        let procedure = match (deck.swap_remove(dice.index(deck.len())), site.members.len()) {
            (Add, MEMBERS_MAX) => Retire,
            (Retire, 1) | (Update, 1 | 2) => Add,
            (NewAddress, 1) => NewAddresses,
            (drawn, _) => drawn,
        };
        let free = (0..2 * MEMBERS_MAX).map(|host| site.hosts.switch.address(host));
        let mut free: Vec<_> = free.filter(|it| !site.members.contains(it)).collect();
        free.sort_by_cached_key(|_| dice.roll());
        site.members.sort_by_cached_key(|_| dice.roll());
        let (old, count) = (site.members[0].clone(), site.members.len());
        println!(
            "round {round}: {procedure:?} in {:?}, next address {}",
            site.members, free[0]
        );
        match procedure {
            Add => {
                let new = &free[..(1 + dice.index(2)).min(MEMBERS_MAX - count)];
                let said = add(&mut site, new);
                if said.contains("has minority = serve") && dice.one_in(3) {
                    site.settle();
                    site.run("chordite init --update --set minority=refuse; chordite deploy --yes");
                }
            }
            Retire => retire(&mut site, &old),
            NewDisk if count == 1 => replace_only_disk(&mut site),
            NewDisk => replace_disk(&mut site, &old),
            NewAddress => change_address(&mut site, &old, &free[0]),
            NewAddresses => change_addresses(&mut site, &free[..count]),
            NewPassword => change_password(&mut site),
            Restart => restart(&mut site, &mut dice),
            Update => {
                let package = format!("package new.tar.gz {round}; package='--package new.tar.gz'");
                site.follow(("### Update", 0), &package, "");
            }
        }
        site.settle();
    }
    site.hosts.until(&format!(
        "ssh root@{} chordite ring --check",
        site.members[0]
    ));
    site.hosts
        .sh("if grep 'exit code' hosts/*/node.log; then exit 1; fi");
    println!("{}", site.counter.log().lines().last().unwrap_or_default());
}

fn add(site: &mut Site, new: &[String]) -> String {
    site.members.extend_from_slice(new);
    site.direct_client();
    site.follow(
        ("### Add a host", 0),
        &format!("new='{}'", new.join(" ")),
        "",
    )
}

fn retire(site: &mut Site, old: &str) {
    site.follow(("### Retire a host", 0), &format!("old={old}"), "");
    site.members.retain(|it| it != old);
    // Another machine may get this address.
    site.hosts.until(&format!(
        "cd hosts/{old}; test ! -e pid; rm -r etc/chordite var/lib/chordite"
    ));
}

fn replace_disk(site: &mut Site, old: &str) {
    site.follow(
        ("### Replace a disk", 0),
        &format!("old={old}"),
        "rm -r hosts/$old/var/lib/chordite/*",
    );
}

fn replace_only_disk(site: &mut Site) {
    site.pause_client();
    site.run("ssh root@$hosts 'rm -f ring.backup; chordite backup ring.backup'");
    site.run(
        "
        ssh $hosts systemctl stop chordite
        rm -r hosts/$hosts/var/lib/chordite/*
        chordite deploy --found
        ssh $hosts 'chordite ready --level --wait 60s; chordite restore ring.backup'
    ",
    );
}

fn change_address(site: &mut Site, old: &str, new: &str) {
    site.members.push(new.into());
    site.direct_client();
    for block in 0..2 {
        site.follow(
            ("### Change an address", block),
            &format!("old={old} new={new}"),
            "mv hosts/$old/etc/chordite hosts/$new/etc",
        );
    }
    site.members.retain(|it| it != old);
}

fn change_addresses(site: &mut Site, new: &[String]) {
    quit_all(site);
    let moved = "
        set -- $new_hosts
        for old in $hosts; do
          for part in etc/chordite var/lib/chordite enabled; do mv -T hosts/$old/$part hosts/$1/$part; done
          shift
        done";
    for block in 0..2 {
        site.follow(
            ("### Change all addresses at once", block),
            &format!("new_hosts='{}'", new.join(" ")),
            moved,
        );
    }
    site.run("rm -r saved.* moved.backup");
    site.members = new.to_vec();
}

/// The client ends if a host refuses its password.
fn change_password(site: &mut Site) {
    let old = site.run("cat chordite-ring/password");
    let get = format!(
        "ssh root@$host env CHORDITE_PASSWORD={} chordite get counter0",
        old.trim()
    );
    site.follow(("### Change a password", 0), "", "");
    assert!(!site.counter.url.contains(old.trim()));
    site.run(&format!("for host in $hosts; do {get}; done"));
    site.settle();
    site.follow(("### Change a password", 1), "", "");
    site.run(&format!(
        "for host in $hosts; do fails 2 password {get}; done"
    ));
    site.settle();
}

/// Stops all hosts, at once or in turn, and starts them in another order.
fn restart(site: &mut Site, dice: &mut Dice) {
    if dice.one_in(2) {
        quit_all(site);
    }
    site.run("for host in $hosts; do ssh root@$host systemctl stop chordite; done");
    site.members.sort_by_cached_key(|_| dice.roll());
    site.run("for host in $hosts; do ssh root@$host systemctl start chordite; done");
}

fn quit_all(site: &mut Site) {
    site.run("kill -QUIT $(cat hosts/*/pid); for host in $hosts; do while [ -e hosts/$host/pid ]; do sleep 0.1; done; done");
}

const MEMBERS_MAX: usize = 5;
