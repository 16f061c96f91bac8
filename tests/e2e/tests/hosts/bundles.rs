//! `chordite init`, and the names by which hosts find each other.

use harness::test_slots::Permit;
use harness::{namespace, skip};

use super::shells::Hosts;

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
        for line in 'minority = refuse' 'bootstrap_expect = 2' 'zone = x' \
            'bootstrapper = a:7501, b:7501, [fd00::3]:7501' "$(grep requirepass before/a/node.ini)"; do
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
        grep 'minority = serve' "it's two/b/node.ini"
        fails 2 'has no node.ini' chordite install chordite-ring
    "#);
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
