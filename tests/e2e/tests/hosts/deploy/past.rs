//! `chordite deploy` undoes neither a later run nor a change on a host, unless the operator agrees.

use harness::released;
use harness::test_slots::Permit;

use crate::hosts::procedures::site::Site;

const INIT: &str = r#"
    chordite init $hosts --set shards=1 --set virtual_nodes=2 > /dev/null
    chordite deploy
    on() { ssh 10.77.0.1 "$@"; }
    on chordite put fruit apple
"#;

#[test]
fn an_older_or_diverged_copy_of_the_folder_is_refused() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(2);
    let steps = r#"
        cp -a chordite-ring older
        cp -a chordite-ring diverged
        chordite init --new-password --drop-old-password
        chordite init --remove 10.77.0.2
        cp -a chordite-ring equal
        USER=ann chordite deploy --yes > said
        grep -F 'requirepass: (secret 1) -> (secret 2)' said
        fails 1 '' grep -E '[0-9a-f]{32}' said

        : > changes.log
        fails 2 'is an older copy: it has serial number 1, and 10.77.0.1 has got number 3 of another copy from ann@' \
          chordite deploy --yes --dir older
        # The retired host refuses it too.
        fails 2 '10.77.0.2 has got number 3' chordite deploy --yes --dir older --without 10.77.0.1
        for size in 64 65 66; do
          chordite init --dir diverged --update --set memory_max=${size}0MiB > /dev/null
          [ $size = 64 ] || fails 2 'has diverged' chordite deploy --yes --dir diverged
        done
        chordite deploy --dir equal | grep 'No host needs a change'
        # An edit of a bundle is a new version too.
        echo 'log_level = warn' >> chordite-ring/10.77.0.1/node.ini
        chordite deploy < /dev/null
        fails 2 'is an older copy' chordite deploy --yes --dir equal

        fails 2 '10.77.0.2 has been removed' chordite init --from-hosts $hosts --dir rebuilt

        on 'echo { > /etc/chordite/deployed.json'
        fails 2 'deployed.json is damaged' chordite deploy --yes
        test ! -s changes.log
        fails 2 password on env CHORDITE_PASSWORD=$(cat older/password) chordite get fruit
    "#;
    Site::empty(2, 2).run(&[INIT, steps].concat());
}

#[test]
fn a_change_on_a_host_is_shown_and_undone_only_after_a_question() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(1);
    let steps = r#"
        hash=$(printf secret | sha256sum | cut -c-64)
        on "sed -i -e 's/^requirepass.*/&, ann:read:$hash/' -e '\$a log_level = debug' /etc/chordite/node.ini"
        chordite init --update --set memory_max=64MiB --set value_max=8MiB > /dev/null
        chordite deploy --dry-run > said
        grep -Fx '  10.77.0.1: memory_max: (not set) -> 64MiB' said
        grep -Fx '  10.77.0.1: log_level: debug -> (not set)  (undoes a change on the host)' said
        grep -F 'requirepass: (secret 1), ann:read:(secret 2) -> (secret 1)  (undoes' said
        fails 1 '' grep -E '[0-9a-f]{32}' said
        fails 2 'log_level on 10.77.0.1; requirepass on 10.77.0.1' chordite deploy < /dev/null
        fails 2 'the answer is no' answering n chordite deploy
        on grep ann /etc/chordite/node.ini

        # A value that the bundle has taken over needs no question.
        sed -i "s/^requirepass.*/&, ann:read:$hash/" chordite-ring/10.77.0.1/node.ini
        fails 2 'the present log_level on 10.77.0.1. ' chordite deploy < /dev/null
        answering y chordite deploy
        fails 1 '' on grep log_level /etc/chordite/node.ini

        chordite init --update --set memory_max=65MiB > /dev/null
        for edit in 'sed -i /^memory_max/d node.ini' 'echo "[gossip]" >> node.ini' 'echo other > password'; do
          on "cd /etc/chordite; cp -p node.ini password ~; $edit"
          fails 2 'has not deployed the present' chordite deploy < /dev/null
          on cp -p node.ini password /etc/chordite
        done

        package mine.tar.gz mine
        on tar -xzf $PWD/mine.tar.gz --strip-components=1 -C /usr/local
        chordite deploy --yes
        package ours.tar.gz ours
        fails 2 'has not deployed the present program' chordite deploy --package ours.tar.gz < /dev/null

        # Without a record, only settings that the folder has had are known to be deployed.
        on 'rm /etc/chordite/deployed.json'
        chordite init --update --set log_level=warn > /dev/null
        chordite deploy --dry-run | grep -x '  10.77.0.1: log_level: (not set) -> warn'
        on 'echo log_level = debug >> /etc/chordite/node.ini'
        fails 2 'debug -> warn  (may undo a change on the host' chordite deploy < /dev/null
    "#;
    Site::empty(1, 1).run(&[INIT, steps].concat());
}

#[test]
fn no_plan_starts_a_node_on_another_data_folder_unasked() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(1);
    let steps = r#"
        on "systemctl stop chordite; cp -a /var/lib/chordite '/var/lib/new disk'
            sed -i 's|^data_dir.*|data_dir = /var/lib/new disk|' /etc/chordite/node.ini; systemctl start chordite
            chordite ready --wait 60s; chordite put fruit pear"
        fails 2 'write `data_dir = /var/lib/new disk` into the bundle' chordite deploy --yes
        fails 2 'both have data' on chordite install $PWD/chordite-ring/10.77.0.1
        # The node still uses the new folder, although its file is that of the bundle again.
        on "cp /etc/chordite/node.ini .; cp $PWD/chordite-ring/10.77.0.1/node.ini /etc/chordite"
        fails 2 'both have data' chordite deploy --yes
        on cp node.ini /etc/chordite
        chordite init --update --set value_max=1MiB > /dev/null
        on systemctl stop chordite
        : > changes.log
        fails 2 'write `data_dir = /var/lib/new disk` into the bundle' chordite deploy --yes
        on mv /etc/chordite/deployed.json .
        fails 2 'which this folder has not deployed' chordite deploy --yes
        on mv deployed.json /etc/chordite
        test ! -s changes.log
        chordite init --update --set 'data_dir=/var/lib/new disk' > /dev/null
        chordite deploy < /dev/null
        same "$(on chordite get fruit)" pear

        # The bundle names a folder with outdated data, then an empty one, and then the moved one.
        chordite init --update --set data_dir=/var/lib/chordite > /dev/null
        fails 2 'both have data' chordite deploy --yes
        chordite init --update --set data_dir=/var/lib/third > /dev/null
        fails 2 'which has none of its data' chordite deploy --yes
        on systemctl stop chordite
        fails 2 'which has none of its data' chordite deploy --yes
        on "mv '/var/lib/new disk' /var/lib/third"
        fails 2 'changes its data folder from /var/lib/new disk to /var/lib/third' chordite deploy < /dev/null
        chordite deploy --yes
        same "$(on chordite get fruit)" pear
    "#;
    Site::empty(1, 1).run(&[INIT, steps].concat());
}

#[test]
#[ignore = "long: a refill of each host"]
fn a_running_ring_moves_to_empty_data_folders_after_a_question() {
    if !Site::can_run() {
        return;
    }
    let _permit = Permit::take(3);
    let mut site = Site::new(3, 3, "");
    site.run(
        "chordite init --update --set data_dir=/var/lib/second
         fails 2 'It fetches its values from the other hosts' chordite deploy < /dev/null
         chordite deploy --yes
         chordite deploy < /dev/null | grep 'No host needs a change'",
    );
    site.settle();
}

#[test]
#[ignore = "long: builds the release"]
fn hosts_of_the_release_get_a_record_and_keep_their_edits_until_the_operator_agrees() {
    let Some(old) = released::chordite().filter(|_| Site::can_run()) else {
        return;
    };
    let _permit = Permit::take(3);
    let steps = r#"
        package new.tar.gz new
        cp "$old" tree/chordite/bin/chordite
        tar -c -C tree chordite | gzip -1 > old.tar.gz
        "$old" init $hosts --set shards=1; "$old" deploy
        chordite init --update --set cross_slot_multi=refuse --set reads=auto
        cp -a chordite-ring older
        ssh 10.77.0.2 'cp /etc/chordite/node.ini .; echo log_level = debug >> /etc/chordite/node.ini'
        fails 2 'log_level on 10.77.0.2' chordite deploy --package new.tar.gz < /dev/null
        ssh 10.77.0.2 cp node.ini /etc/chordite
        chordite init --new-password
        chordite deploy --package new.tar.gz < /dev/null
        fails 2 'is an older copy' chordite deploy --yes --dir older
        fails 2 'is older than the program on the hosts' chordite deploy --package old.tar.gz < /dev/null
    "#;
    Site::empty(3, 3).run(&format!("old='{}'{steps}", old.display()));
}
