//! The commands of "Disasters" in Operating, and of encrypted folders in Security. `systemd.rs` has the timer.

use harness::test_slots::Permit;

use crate::hosts::procedures::site::Site;
use crate::hosts::shells::{blocks, document};

/// Writes the script of the timer, and runs it as its unit does.
fn back_up(site: &mut Site) {
    let block = &blocks(&document("docs/OPERATING.md"), "## Disasters")[0];
    let lines = block.lines().skip(1);
    let script = Vec::from_iter(lines.take_while(|it| !it.starts_with("unit=")));
    site.run(&format!(
        "{}\nsh back-up; mv ???.backup kept",
        script.join("\n")
    ));
}

#[test]
#[ignore = "long: a run for each disaster"]
fn a_ring_with_disk_keys_survives_the_loss_of_its_folder_its_values_and_its_host() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(1);
    let mut site = Site::empty(2, 1);
    site.run(
        "chordite init $hosts --set shards=1 --set virtual_nodes=2 --san balancer > /dev/null
         chordite deploy
         ssh $hosts chordite put fruit apple",
    );
    let has_fruit = r#"
        same "$(ssh $hosts chordite get fruit)" apple
        ssh $hosts chordite status --json | grep 'is_encrypted.*true'
    "#;
    site.follow(("## Encrypted data folders", 0), "", "");
    back_up(&mut site);

    site.run("mv chordite-ring lost; : > changes.log");
    site.follow(("### The folder is lost", 0), "", "");
    site.run(
        r#"
        test ! -s changes.log
        for file in password ring.json $hosts/node.ini $hosts/key.pem $hosts/disk.key; do cmp lost/$file chordite-ring/$file; done
        fails 1 differ cmp lost/ca/ca-key.pem chordite-ring/ca/ca-key.pem
        fails 2 'is an older copy' chordite deploy --yes --dir lost
        fails 2 'is not empty' chordite init --from-hosts $hosts
        fails 2 'cannot read /etc/chordite/node.ini' chordite init --from-hosts $hosts 10.77.0.2 --dir other
        test ! -e other
        ssh $hosts chordite del fruit
    "#,
    );
    site.follow(("### Values are lost", 0), "backup=kept", "");
    site.run(has_fruit);

    site.run(
        "kill -9 $(cat hosts/10.77.0.1/pid)
         touch hosts/10.77.0.1/unreachable",
    );
    site.run(
        "cp -a chordite-ring hasty
         chordite init --dir hasty --add 10.77.0.2 > /dev/null
         chordite init --dir hasty --remove $hosts > /dev/null
         rm -r hasty/*.removed
         chordite deploy --dir hasty --dry-run > said
         fails 1 '' grep 'found the ring' said",
    );
    site.follow(("### All hosts are lost", 0), "new_hosts=10.77.0.2", "");
    site.members = vec!["10.77.0.2".into()];
    site.run(r#"ssh $hosts chordite restore - < kept"#);
    site.run(has_fruit);
}

#[test]
#[ignore = "long: many runs"]
fn a_rebuilt_folder_replaces_the_authority_and_adds_a_host_while_the_ring_serves() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(4);
    let mut site = Site::new(4, 3, "--set memory_max=256MiB");
    // The third host misses a change of the password, and must not bring the old one back.
    site.pause_client();
    site.run(
        "chordite init --new-password --drop-old-password
         chordite deploy --without 10.77.0.3
         # A run that fails there gives it the serial number, but no file.
         ssh 10.77.0.3 'mkdir -p /run/chordite-deploy; ln -s /missing/file /run/chordite-deploy/unapplied'
         fails 6 '10.77.0.3: cannot apply the bundle' chordite deploy
         ssh 10.77.0.3 rm /run/chordite-deploy/unapplied",
    );
    site.run("mv chordite-ring lost");
    site.follow(("### The folder is lost", 0), "", "");
    site.run(r#"same "$(grep -h requirepass lost/10*/node.ini hosts/*/etc/chordite/node.ini | uniq | wc -l)" 1"#);
    site.settle();
    site.run(
        r#"
        apply() { chordite init $hosts; chordite deploy < /dev/null; }
        for host in $hosts; do chordite ca renew chordite-ring/ca --out chordite-ring/$host; done
        apply
        sed -i '/END CERTIFICATE/q' chordite-ring/ca/ca.pem
        apply
        same "$(grep -c 'BEGIN CERTIFICATE' hosts/10.77.0.1/etc/chordite/ca.pem)" 1
        chordite init --add 10.77.0.4
        chordite deploy < /dev/null
        grep -x 'memory_max = 256MiB' hosts/10.77.0.4/etc/chordite/node.ini

        mkdir replaced
        cp -a lost/ca replaced
        fails 2 'does not trust' chordite init --from-hosts $hosts --dir replaced
        # An older copy keeps its authority.
        mkdir again
        cp -a chordite-ring/ca again
        chordite init --from-hosts $hosts 10.77.0.4 --dir again
        chordite deploy --dir again | grep 'No host needs a change'
    "#,
    );
    site.members.push("10.77.0.4".into());
    site.settle();
    assert_eq!(site.counter.bystanders_errors(), [""; 0]);
}

#[test]
#[ignore = "long: two disasters"]
fn a_ring_goes_on_after_the_loss_of_most_hosts_and_then_of_all_disks() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::empty(5, 3);
    site.run(
        "chordite init $hosts --set shards=1; chordite deploy
         ssh 10.77.0.1 'chordite put fruit apple; chordite ready --in-sync --wait 60s'",
    );
    back_up(&mut site);
    site.run(
        "for host in 2 3; do kill -9 $(cat hosts/10.77.0.$host/pid); touch hosts/10.77.0.$host/unreachable; done
         until ssh 10.77.0.1 chordite ring | grep '16384 slots'; do sleep 0.5; done",
    );
    let guide = ("### When most hosts are lost for good", 0);
    site.follow(guide, "left=10.77.0.1", "");
    let (guide, names) = (
        ("### Replace a dead host", 0),
        "old='10.77.0.2 10.77.0.3' new='10.77.0.4 10.77.0.5'",
    );
    site.follow(guide, names, "");
    site.members = ["10.77.0.1", "10.77.0.4", "10.77.0.5"]
        .map(Into::into)
        .into();
    site.run(
        r#"
        same "$(ssh 10.77.0.5 chordite get fruit)" apple
        for host in $hosts; do ssh $host 'systemctl stop chordite; rm -r /var/lib/chordite/*'; done
        fails 3 'give --found to agree' chordite deploy --yes
        fails 3 'the answer is no' answering n chordite deploy --yes
        answering y chordite deploy
    "#,
    );
    site.follow(("### Values are lost", 0), "backup=kept", "");
    site.run(r#"same "$(ssh 10.77.0.4 chordite get fruit)" apple"#);
}

#[test]
#[ignore = "long: a rewrite of the logs for each key"]
fn disk_keys_are_made_changed_and_never_replaced() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(4);
    let mut site = Site::new(4, 3, "");
    for block in 0..2 {
        site.follow(("## Encrypted data folders", block), "", "");
    }
    site.run(
        r#"
        same "$(stat -c %u:%a hosts/10.77.0.1/etc/chordite/disk-2.key)" 0:600
        # One host has its own key there already.
        ssh 10.77.0.1 'chordite keygen --disk /etc/own.key; cp /etc/own.key .'
        chordite init --update --set encryption_previous_key_file=disk-2.key --set encryption_key_file=/etc/own.key
        chordite init --add 10.77.0.4
        chordite deploy < /dev/null | grep '10.77.0.4: .*/etc/own.key is new'
        ssh 10.77.0.1 cmp own.key /etc/own.key
        for host in $hosts 10.77.0.4; do ssh $host chordite status --json | grep 'is_encrypted.*true'; done

        ssh 10.77.0.2 mv /etc/own.key .
        fails 4 'own.key: No such file' chordite deploy
        ssh 10.77.0.2 mv own.key /etc
        chordite init --update --set encryption_previous_key_file=/etc/own.key --set encryption_key_file=last.key
        chordite deploy
        chordite init --update --set encryption_previous_key_file=
    "#,
    );
    // A host that comes back with a new identity still has the key of its old one.
    for block in 0..2 {
        site.follow(
            ("### Change an address", block),
            "old=10.77.0.4 new=10.77.0.4",
            "",
        );
    }
    site.members.push("10.77.0.4".into());
    site.settle();
    assert_eq!(site.counter.bystanders_errors(), [""; 0]);
}
