//! The procedures of `docs/INSTALLING.md`, on a ring in which a client counts.

mod site;

use harness::random::Dice;
use harness::test_slots::Permit;
use harness::{namespace, rounds, skip};

use self::site::Site;
use super::shells::{blocks, document};

/// The first host listed only itself, so it founded a second ring and all counters began again.
#[test]
fn a_grown_ring_keeps_its_counters_when_the_first_host_loses_its_disk() {
    if !can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 1, "--set virtual_nodes=2");
    let said = add(&mut site, &["10.77.0.2".into(), "10.77.0.3".into()]);
    site.settle();
    replace_disk(&mut site, "10.77.0.1");
    site.settle();
    refuse_minorities(&mut site, &said);
    site.settle();
    change_password(&mut site);
}

/// The guide went on to remove the host's bundle. An operator's shell does not stop at a failure.
#[test]
fn the_guide_keeps_the_bundle_of_a_host_whose_leave_is_refused() {
    if !can_run() {
        return;
    }
    let _permit = Permit::take(1);
    let site = Site::new(1, 1, "--set virtual_nodes=2");
    // This host never starts, so no node can take the values.
    site.hosts.sh("chordite init --add 10.77.0.2");
    for heading in ["## Retire a host", "## Change an address"] {
        let block = &blocks(&document("docs/INSTALLING.md"), heading)[0];
        let block = block.replace("10.77.0.3", "10.77.0.1");
        site.hosts.sh(&format!(
            "cat > block <<'END'\n{block}END
             fails 5 'no other node' sh block
             test -d chordite-ring/10.77.0.1
             ssh root@10.77.0.1 chordite ready"
        ));
    }
}

#[test]
#[ignore = "long: the hosts get time to found a ring"]
fn two_emptied_hosts_wait_for_the_third() {
    if !can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 3, "");
    quit_all(&mut site);
    site.run("
        for host in 1 2; do ssh root@10.77.0.$host 'rm -r /var/lib/chordite/*; systemctl start chordite'; done
        if chordite ready --wait 15s; then exit 1; fi
        ssh root@10.77.0.3 systemctl start chordite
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
    if !can_run() {
        return;
    }
    let _permit = Permit::whole_machine();
    let mut dice = Dice::new(rounds::seed("procedures"));
    let mut site = Site::new(2 * MEMBERS_MAX, first_hosts, "");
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
                let said = add(
                    &mut site,
                    &free[..(1 + dice.index(2)).min(MEMBERS_MAX - count)],
                );
                if said.contains("still has") && dice.one_in(3) {
                    site.settle();
                    refuse_minorities(&mut site, &said);
                }
            }
            Retire => retire(&mut site, &old),
            NewDisk if count == 1 => replace_only_disk(&mut site, &old),
            NewDisk => replace_disk(&mut site, &old),
            NewAddress => change_address(&mut site, &old, &free[0]),
            NewAddresses => change_addresses(&mut site, &free[..count]),
            NewPassword => change_password(&mut site),
            Restart => restart(&mut site, &mut dice),
            Update => drop(site.follow(("## Update", 0), "", "")),
        }
        site.settle();
    }
    site.hosts.until(&format!(
        "ssh root@{} chordite ring --check",
        site.members[0]
    ));
    site.hosts
        .sh("if grep 'exit code' hosts/*/node.log; then exit 1; fi");
    println!("{}", site.client_log().lines().last().unwrap_or_default());
}

fn add(site: &mut Site, new: &[String]) -> String {
    site.members.extend_from_slice(new);
    site.direct_client();
    site.follow(
        ("## Add a host", 0),
        &format!("new='{}'", new.join(" ")),
        "",
    )
}

/// Follows the advice in the output of `--add`.
fn refuse_minorities(site: &mut Site, said: &str) {
    assert!(said.contains("still has minority = serve"), "{said}");
    let command = said
        .split('`')
        .find(|it| it.contains("minority=refuse"))
        .expect(said);
    println!("{command}");
    site.run(command);
    site.run(
        r"for host in $hosts; do
      grep -x 'minority = refuse' hosts/$host/etc/chordite/node.ini
      if ssh root@$host chordite reload | grep minority; then exit 1; fi
    done",
    );
}

fn retire(site: &mut Site, old: &str) {
    site.follow(("## Retire a host", 0), &format!("old={old}"), "");
    site.members.retain(|it| it != old);
    // Another machine may get this address.
    site.hosts
        .until(&format!("cd hosts/{old}; test ! -e pid; rm -r etc var"));
}

fn replace_disk(site: &mut Site, old: &str) {
    site.follow(
        ("## Replace a disk", 0),
        &format!("old={old}"),
        "rm -r hosts/$old/var/lib/chordite/*",
    );
}

fn replace_only_disk(site: &mut Site, old: &str) {
    site.pause_client();
    site.run("ssh root@$hosts 'rm -f ring.backup; chordite backup ring.backup'");
    replace_disk(site, old);
    site.run("ssh root@$hosts 'chordite ready --wait 3s || chordite found; chordite ready --level --wait 60s; chordite restore ring.backup'");
}

fn change_address(site: &mut Site, old: &str, new: &str) {
    site.members.push(new.into());
    site.direct_client();
    for block in 0..2 {
        site.follow(
            ("## Change an address", block),
            &format!("old={old} new={new}"),
            "mv hosts/$old/etc hosts/$old/var hosts/$new",
        );
    }
    site.members.retain(|it| it != old);
}

fn change_addresses(site: &mut Site, new: &[String]) {
    quit_all(site);
    let moved = "
        set -- $new_hosts
        for old in $hosts; do
          mv hosts/$old/etc hosts/$old/var hosts/$1
          shift
        done";
    for block in 0..2 {
        site.follow(
            ("### All addresses at once", block),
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
    site.follow(("## Change a password", 0), "", "");
    assert!(!site.url.contains(old.trim()));
    site.run(&format!("for host in $hosts; do {get}; done"));
    site.settle();
    site.follow(("## Change a password", 1), "", "");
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

fn can_run() -> bool {
    namespace::are_available()
        && skip::has_module("ssl")
        && !["bash", "setpriv"].map(skip::find).contains(&None)
}

const MEMBERS_MAX: usize = 5;
