//! `chordite init`, and the names by which hosts find each other.

use harness::test_slots::Permit;
use harness::{namespace, released, skip};

use super::shells::{Hosts, document};

#[test]
fn init_can_be_repeated_and_refuses_what_would_split_a_ring() {
    if !namespace::are_available() {
        return;
    }
    Hosts::new("init", 1).sh(r#"
        fails 2 'named twice' chordite init a A:7502
        fails 2 'can reach' chordite init 0.0.0.0
        fails 2 'memory_max' chordite init a --set memory_mx=1
        fails 2 'has no ring' chordite init --add a
        [ ! -e chordite-ring ]

        chordite init a b. fd00::3 --set zone=x --set requests_per_second=9 > first
        echo '; mine' >> chordite-ring/a/node.ini
        cp -a chordite-ring before
        chordite init a b fd00::3 | diff - first
        fails 2 'use --add' chordite init d
        fails 2 'other flags' chordite init a b fd00::3 --set zone=y
        diff -r before chordite-ring
        same "$(cd chordite-ring; stat -c %a . password a/key.pem a/password | xargs)" '700 600 600 600'

        chordite init --add d
        for line in 'minority = refuse' 'cross_slot_multi = refuse' 'bootstrap_expect = never' 'zone = x' \
            'bootstrapper = a:7501, b:7501, [fd00::3]:7501, d:7501' "$(grep requirepass before/a/node.ini)"; do
          grep -Fx "$line" chordite-ring/d/node.ini
        done
        sed -i 's/"b:7501",//' chordite-ring/ring.json
        chordite init --add e
        grep -x 'minority = refuse' chordite-ring/e/node.ini
        rm chordite-ring/password
        chordite init a
        cmp before/a/key.pem chordite-ring/a/key.pem
        grep "$(printf %s "$(cat chordite-ring/password)" | sha256sum | cut -c-64)" chordite-ring/a/node.ini
        chordite init a b --dir "it's two" | grep -F "it'\\''s two/a' root@a:"
        fails 2 'needs a majority' chordite init a b --dir few --set minority=serve --set reads=leased
        chordite init --update --set reads=leased
        sed -i '/^reads/d' chordite-ring/*/node.ini
        chordite init --add f
        grep -x 'reads = auto' chordite-ring/f/node.ini
        chordite init --update --set minority=serve
        grep -x 'reads = auto' chordite-ring/a/node.ini
        fails 2 'has no node.ini' chordite install chordite-ring
    "#);
}

/// `has LINE HOST…` expects a line in these bundles, and `again` names the hosts of printed commands.
const LOOKS: &str = r#"
    has() { line=$1; shift; for host; do grep -Fx "$line" chordite-ring/$host/node.ini || { echo "$host lacks $line"; exit 1; }; done; }
    again() { chordite init "$@" | sed -n 's/.* chordite install //p' | xargs; }
    sum() { printf %s "$(cat chordite-ring/$1)" | sha256sum | cut -c-64; }
"#;

fn check(commands: &str) {
    if namespace::are_available() {
        Hosts::new("bundles", 1).sh(&[LOOKS, commands].concat());
    }
}

#[test]
fn init_prints_the_urls_for_plain_single_server_and_cluster_clients() {
    check(
        r#"
        urls() { chordite init "$@" | sed -n 's|^  rediss://default:[^@]*@\(.*\)?ssl_ca_certs=/.*|\1|p' | xargs; }
        same "$(urls a b c)" 'a:7301 a:7301/16 a:7701'
        same "$(urls fd00::1 --dir other --set cluster_address=[::]:7000)" '[fd00::1]:7301 [fd00::1]:7301/16 [fd00::1]:7000'
        chordite init a b c --json | grep -F "\"cluster_url\":\"rediss://default:$(cat chordite-ring/password)@a:7701?"
    "#,
    );
}

#[test]
fn init_prints_the_next_command_first() {
    check(
        r#"
        first() { chordite init "$@" | grep '^  ' | sed -n 1p; }
        for form in 'a b' '--add c' '--update --set zone=x' --new-password '--remove c'; do
          same "$(first $form)" '  chordite deploy'
        done
        same "$(first --update --set value_max=1MiB)" '  ssh root@a chordite ready --in-sync --wait 10m'
    "#,
    );
}

#[test]
fn each_bundle_gets_its_own_disk_key_and_a_lost_one_is_not_made_up() {
    check(
        r#"
        chordite init a b --set encryption_key_file=disk.key
        cd chordite-ring
        cp a/disk.key ../first
        fails 1 differ cmp a/disk.key b/disk.key
        same "$(stat -c %a a/disk.key)" 600
        rm b/disk.key
        chordite init --dir . --update --set encryption_key_file=disk.key
        fails 2 "b/disk.key: No such file" chordite deploy --dir .
        chordite init --dir . --update --set encryption_previous_key_file=disk.key --set encryption_key_file=new.key
        chordite init --dir . --add c
        cmp ../first a/disk.key
        for host in a c; do chordite serve --check -c $host/node.ini --set data_dir=/var/tmp/none; done
    "#,
    );
}

#[test]
fn no_form_of_init_prints_the_password_unasked() {
    check(
        r#"
        for form in 'a b' 'a b' '--add c' --update --new-password --drop-old-password '--remove c' '--no-commands --update'; do
          chordite init $form > said 2>&1
          grep -F 'rediss://default:PASSWORD@' said
          grep -F "PASSWORD is in $(realpath chordite-ring/password)" said
          cat said >> all
          cat chordite-ring/password >> passwords
        done
        chordite init --cache a --dir cache >> all 2>&1
        fails 1 '' grep -F -f passwords -f cache/password all
        chordite init --update --show-password | grep -F "default:$(cat chordite-ring/password)@a:7301/16?"
    "#,
    );
}

#[test]
fn a_ring_of_any_size_has_a_majority_confirmed_reads_and_atomic_transactions() {
    check(
        r#"
        for hosts in a 'a b' 'a b c'; do
          rm -rf chordite-ring
          chordite init $hosts > said
          has 'minority = refuse' $hosts
          has 'cross_slot_multi = refuse' $hosts
          fails 1 '' grep -E 'reads =|needs a choice|split' said chordite-ring/a/node.ini
          if grep 'Two hosts cannot spare one' said; then same "$hosts" 'a b'; else test "$hosts" != 'a b'; fi
        done
        for start in 1 2; do chordite init --cache a --dir cache | grep 'cross_slot_multi = split'; done
        grep -x 'minority = refuse' cache/a/node.ini
        grep -x 'cross_slot_multi = split' cache/a/node.ini
        fails 1 '' grep '^reads' cache/a/node.ini

        # The operator's own choices raise no question, and nodes in memory cannot have a majority.
        for set in minority=serve data_dir=none reads=leased 'reads=local --cache'; do
          rm -r chordite-ring
          chordite init a b c --set $set > said
          fails 1 '' grep -E 'still has|needs a choice' said
          case $set in reads*) has 'minority = refuse' a;; *) has 'minority = serve' a;; esac
        done
    "#,
    );
}

#[test]
#[ignore = "long: builds the release"]
fn a_folder_of_the_release_keeps_its_values_until_the_operator_chooses() {
    let Some(old) = released::chordite() else {
        return;
    };
    let steps = r#"
        printf '#!/bin/sh\nexit 255\n' > programs/ssh; chmod +x programs/ssh
        anew() { rm -rf chordite-ring; "$old" init "$@" > /dev/null; }
        asks() { fails 2 "--update $1\`" chordite deploy --yes; }
        goes_on() { fails 5 'cannot log in' chordite deploy; }

        anew a b c
        chordite init a b c | grep 'needs a choice'
        for form in --update '--add d' --new-password; do chordite init $form | grep 'needs a choice'; done
        has 'reads = leased' a d
        fails 1 '' grep cross_slot_multi chordite-ring/?/node.ini
        asks '--set cross_slot_multi=refuse --set reads=auto'
        chordite init --update --set cross_slot_multi=split
        asks '--set reads=auto'
        chordite init --update --set reads=leased
        chordite init --add e
        has 'reads = leased' a e
        has 'cross_slot_multi = split' a e
        goes_on
        "$old" init --update

        anew a b c --set cross_slot_multi=refuse
        asks '--set reads=auto'
        sed -i /^reads/d chordite-ring/?/node.ini
        goes_on
        anew a b c --set reads=local
        asks '--set cross_slot_multi=refuse'
        anew --cache a b c
        chordite init --cache a b c | grep '`local`, which `init` has written'
        chordite init --update --set cross_slot_multi=refuse --set reads=auto
        goes_on

        anew a
        for form in a --update '--add b c'; do chordite init $form | grep -F -e '--update --set minority=refuse` and `chordite deploy`'; done
        has 'minority = serve' a b c
        asks '--set cross_slot_multi=refuse'
        chordite init --update --set minority=serve > said
        fails 1 '' grep minority=refuse said
        chordite init --update --set minority=refuse | grep 'chordite upgrade'
    "#;
    check(&format!("old='{}'{steps}", old.display()));
}

#[test]
fn all_bundles_follow_added_and_removed_hosts_and_keep_their_edits() {
    check(
        r#"
        chordite init a b
        has 'bootstrap_expect = all' a b
        sed -i 's/^bootstrapper.*/Bootstrapper="a:7501" ; mine\nbootstrap_node_1 = x:1/' chordite-ring/a/node.ini
        for host in a b; do printf 'replication = 5\n[gossip]\nbootstrapper = theirs\n' >> chordite-ring/$host/node.ini; done
        cp -r chordite-ring/b chordite-ring/b.copy
        same "$(again --add c d:9)" 'a b c d'
        has 'bootstrapper = a:7501, b:7501, c:7501, d:9, x:1 ; mine' a
        for line in 'bootstrap_expect = never' 'replication = 5'; do has "$line" a b c d; done
        same "$(again --remove b d)" 'a c'
        chordite init --remove b | grep 'No bundle has changed'
        has 'bootstrapper = a:7501, c:7501' c
        has 'bootstrapper = theirs' a
        grep -F '["a:7501","c:7501"]' chordite-ring/ring.json
        chordite ca revoke chordite-ring/ca chordite-ring/b.removed
        chordite init --add b
        chordite init --remove b

        echo nonsense >> chordite-ring/c/node.ini
        cp -a chordite-ring before
        fails 2 c/node.ini: chordite init --add e
        fails 2 'has no host e' chordite init --remove e
        fails 2 'would have no bundle' chordite init --remove a c
        fails 2 'change its port' chordite init --add a:9
        fails 2 memory_max chordite init --update --set memory_max=much
        diff -r before chordite-ring
    "#,
    );
}

#[test]
fn a_new_bundle_keeps_the_protection_of_the_others_and_names_the_settings_that_it_lacks() {
    check(
        r"
        chordite init a b
        for host in a b; do
          chordite init --add $host --set encryption_key_file=/etc/disk.key --set client_ca=ca.pem --set zone=$host
        done
        chordite init --add c 2>&1 > /dev/null | grep 'all other bundles set zone'
        has 'encryption_key_file = /etc/disk.key' c
        has 'client_ca = ca.pem' c
        chordite init --add c | grep 'Install the bundles of a:7501, b:7501 too'
    ",
    );
}

#[test]
fn flags_apply_to_bundles_that_exist() {
    if skip::find("openssl").is_none() {
        return;
    }
    check(
        r#"
        chordite init a b --san first --days 900
        cp chordite-ring/a/key.pem .
        chordite init --add a --set memory_max=2G --set requests_per_second=7 --san second
        has 'memory_max = 2G' a
        fails 1 '' grep memory_max chordite-ring/b/node.ini
        same "$(again --update --set zone=x --san third)" 'a b'
        chordite init --add c --set minority=serve | grep 'refuse each other'
        has 'zone = x' a b c
        cd chordite-ring
        cmp ../key.pem a/key.pem
        chordite serve --check -c a/node.ini
        openssl x509 -checkend $((800 * 86400)) -in a/cert.pem
        for name in a first second third; do openssl verify -CAfile ca/ca.pem -verify_hostname $name a/cert.pem; done
        openssl verify -CAfile ca/ca.pem -verify_hostname third c/cert.pem
    "#,
    );
}

#[test]
fn a_new_password_keeps_other_users_and_does_not_reach_a_revoked_host() {
    check(
        r#"
        chordite init a b
        old=$(sum password) ann=ann:read:$(sum ring.json)
        sed -i "s/^requirepass.*/&, $ann/" chordite-ring/?/node.ini
        chordite init --new-password
        fails 2 --drop-old-password chordite init --new-password
        chordite init --add c
        has "requirepass = $old, $(sum password), $ann" a b c
        chordite ca revoke chordite-ring/ca chordite-ring/c
        same "$(again --new-password --drop-old-password)" 'a b'
        has "requirepass = $(sum password), $ann" a b
        fails 1 differ cmp chordite-ring/password chordite-ring/c/password

        mv chordite-ring/password chordite-ring/password.old
        echo 'my own' > chordite-ring/password
        chordite init --update --show-password | grep -F 'default:my%20own@'
        has "requirepass = $(sum password.old), $(sum password), $ann" a b
    "#,
    );
}

#[test]
fn a_folder_of_e2d31c5_that_lists_only_its_first_host_is_brought_up_to_date() {
    check(
        r#"
        chordite init a b c --set minority=serve
        echo '{"ring":"chordite","bootstrappers":["a:7501"],"san":[],"settings":{"minority":"serve"}}' > chordite-ring/ring.json
        sed -i 's/^bootstrapper.*/bootstrapper = a:7501/; s/^bootstrap_expect.*/bootstrap_expect = 1/' chordite-ring/?/node.ini
        rm chordite-ring/ca/app-ca.pem
        chordite init a b c --set bootstrapper=a:7501
        same "$(again --update)" 'a b c'
        has 'bootstrapper = a:7501, b:7501, c:7501' a b c
        has 'bootstrap_expect = never' a b c
        test -s chordite-ring/ca/app-ca.pem
        chordite init a b c --set bootstrapper=a:7501 | grep 'chordite found'
    "#,
    );
}

#[test]
fn a_ring_without_folders_is_founded_by_all_its_hosts_however_many() {
    check(
        r#"
        chordite init $(seq -f 10.77.0.%g 99) --set data_dir= --set minority=serve > /dev/null
        chordite init --add 10.77.0.100 > /dev/null
        has "bootstrapper = $(seq -s ', ' -f 10.77.0.%g:7501 100)" 10.77.0.1 10.77.0.100
        has 'bootstrap_expect = all' 10.77.0.1 10.77.0.100
    "#,
    );
}

#[test]
fn the_ring_of_compose_waits_only_for_the_nodes_without_a_profile() {
    let compose = document("deploy/container/compose.yaml");
    let words = compose
        .split_whitespace()
        .skip_while(|it| *it != ">-")
        .skip(1);
    let init = words
        .take_while(|it| *it != "--dir")
        .collect::<Vec<_>>()
        .join(" ");
    check(&format!(
        "
        for start in 1 2; do
          chordite {init} > log
          grep rediss://default:PASSWORD@ log
          fails 1 '' grep -F -f chordite-ring/password log
          fails 1 '' grep -E 'scp|ssh|deploy|loadgen' log
        done
        has 'bootstrapper = node1:7501,node2:7501,node3:7501' node1 node7
        has 'bootstrap_expect = all' node1 node2 node3
        has 'minority = refuse' node1 node7
        has 'cross_slot_multi = refuse' node1 node7
        fails 1 '' grep '^reads' chordite-ring/node1/node.ini
    "
    ));
}

#[test]
fn the_bundles_of_a_cache_evict_and_allow_a_flush() {
    if !namespace::are_available() || skip::find("redis-cli").is_none() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("cache", 3);
    hosts.sh("chordite init --cache 10.77.0.1 10.77.0.2 10.77.0.3");
    let _nodes = [0, 1, 2].map(|host| hosts.serve(host, &hosts.switch.address(host)));
    for host in 0..3 {
        hosts.run(host, &hosts.dir, "chordite ready --level --wait 90s");
    }
    hosts.sh(r#"
        export REDISCLI_AUTH=$(cat chordite-ring/password)
        redis() { redis-cli --tls --cacert chordite-ring/10.77.0.1/ca.pem -h 10.77.0.2 -p 7301 "$@"; }
        same "$(redis CONFIG GET maxmemory-policy | xargs)" 'maxmemory-policy allkeys-lru'
        for database in 0 1; do
          same "$(redis -n $database MSET $(seq 200))" OK
        done
        same "$(redis -n 1 FLUSHDB) $(redis -n 1 DBSIZE) $(redis DBSIZE)" 'OK 0 100'
        same "$(redis FLUSHALL) $(redis DBSIZE)" 'OK 0'
    "#);
}

#[test]
fn the_doctor_names_a_port_that_peers_cannot_reach() {
    if !namespace::are_available() {
        return;
    }
    Hosts::new("doctor", 1).sh(r"
        chordite init 10.77.0.1 fd00::2 --set data_dir=data --set bootstrapper= --set bootstrap_expect=1
        cd chordite-ring
        chordite doctor -c 10.77.0.1/node.ini
        sed -i /p2p_address/d 10.77.0.1/node.ini
        fails 5 'set it to 0.0.0.0:7501' chordite doctor -c 10.77.0.1/node.ini
        fails 5 'set it to [::]:7501' env CHORDITE_P2P_ADDRESS=0.0.0.0:7501 chordite doctor -c fd00::2/node.ini
    ");
}

#[test]
fn nodes_found_one_ring_through_a_name_that_leads_to_all_of_them() {
    if !namespace::are_available() || skip::find("unshare").is_none() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("service", 3);
    hosts.sh(r"
        chordite init 10.77.0.1 10.77.0.2 10.77.0.3 --set bootstrapper=service.:7501 --set data_dir=data
        printf '10.77.0.%s service\n' 1 2 3 > names
    ");
    let _nodes = [0, 1, 2].map(|host| {
        let serve = format!("chordite serve --shards 1 -c chordite-ring/{}/node.ini", hosts.switch.address(host));
        hosts.shell(host, &hosts.dir, &format!("RESOLV_MULTI=on exec unshare -m sh -ec 'mount --bind names /etc/hosts; exec {serve}'"))
    });
    for host in 0..3 {
        hosts.run(host, &hosts.dir, "chordite ready --level --wait 90s");
    }
    hosts.wait_ready();
}
