//! Live rings with `routing = kademlia`, and with emulated delays. The long tier repeats the tests of
//! joins, kills, cuts and known slots with this routing.

use harness::deadline::{self, secs};
use harness::rounds::sweep;
use harness::test_slots::Permit;
use harness::{namespace, skip};
use hex::FromHex as _;
use proto::id::Id;
use serde_json::Value;

use crate::hosts::shells::Hosts;

fn json(hosts: &Hosts, command: &str) -> Value {
    serde_json::from_str(&hosts.sh(&format!("chordite {command} --json"))).unwrap()
}

fn id(text: &Value) -> Id {
    Id::from_bytes(<[u8; 32]>::from_hex(text.as_str().unwrap()).unwrap())
}

#[test]
fn lookups_converge_by_xor_and_end_at_the_owner() {
    if !namespace::are_available() || skip::find("curl").is_none() {
        return;
    }
    let _permit = Permit::take(8);
    let hosts = Hosts::new("kademlia", 1);
    let ring = hosts.start(0, "chordite dev --nodes 8 --shards 2 --dir ../../ring --preset paper --set routing=kademlia --set kademlia_k=3 --set fsync=never");
    deadline::until("the ring is ready", secs(90), || {
        ring.stdout().contains("\nready").then_some(())
    });
    let mut ids = Vec::from_iter(
        json(&hosts, "ring")["members"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| id(&it["id"])),
    );
    for key in 0..sweep(4, 8) {
        let found = json(&hosts, &format!("lookup {key} --trace"));
        let target = id(&found["target"]);
        assert_eq!(
            ids.iter().min_by_key(|it| target.distance_to(it)),
            Some(&id(&found["owner"]["id"]))
        );
        if found["owner"]["node"] != "127.0.0.1:7501" {
            assert!(found["rpcs"].as_u64() > found["rounds"].as_u64(), "{found}");
            assert_eq!(found["rpcs"], found["path"].as_array().unwrap().len());
        }
        ids.sort_by_key(|it| it.xor(&target));
        deadline::slowly(secs(60), || {
            let found = json(&hosts, &format!("lookup {key} --closest"));
            (Vec::from_iter(found["closest"].as_array()?.iter().map(|it| id(&it["id"])))
                == ids[..3])
                .then_some(())
        })
        .expect("the closest nodes are known");
    }
    assert_eq!(json(&hosts, "status")["members"][0]["fingers"], Value::Null);
    hosts.sh("
        chordite put fruit apple
        same $(chordite get fruit -a 127.0.0.1:7605) apple
        chordite status | grep BUCKET
        chordite lookup fruit --closest --trace | grep ROUND
        curl -s 127.0.0.1:7601/metrics | grep '^chordite_kademlia_rounds_total.* [1-9]'
        CHORDITE_ROUTING=chord chordite doctor -c ring/node-1/node.ini 2>&1 | grep 'this ring has kademlia'
    ");
}

#[test]
#[ignore = "long: links have to become idle"]
fn links_beyond_the_limit_are_closed_and_their_contacts_kept() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::whole_machine();
    let hosts = Hosts::new("links", 1);
    let ring = hosts.start(0, "chordite dev --nodes 24 --preset paper --set routing=kademlia --set kademlia_k=24 --set kademlia_links=2 --set fsync=never");
    deadline::until("the ring is ready", secs(90), || {
        ring.stdout().contains("\nready").then_some(())
    });
    let status = || json(&hosts, "status -a 127.0.0.1:7624");
    for _ in 0..2 {
        assert_eq!(
            json(&hosts, "lookup k --closest -a 127.0.0.1:7624")["closest"]
                .as_array()
                .unwrap()
                .len(),
            24
        );
        deadline::until("idle links are closed", secs(60), || {
            (status()["links_dialled"].as_u64()? < 16).then_some(())
        });
        assert_eq!(
            status()["kademlia"]["buckets"]
                .as_array()
                .unwrap()
                .iter()
                .filter_map(|it| it["contacts"].as_u64())
                .sum::<u64>(),
            23
        );
    }
}

#[test]
fn no_lookup_is_faster_than_the_round_trip_in_a_table() {
    if !namespace::are_available() {
        return;
    }
    let hosts = Hosts::new("delays", 1);
    hosts.sh(r"
        printf '\357\273\277;a;b\r\na;0;60,2\r\nb;60;0\r\n' > trips.csv
        fails 2 '2 rows for 5 nodes' chordite dev --delay trips.csv
        sed s/60,2/6o/ trips.csv > wrong.csv
        fails 2 'line 2, column 3' chordite dev --delay wrong.csv
    ");
    let ring = hosts.start(
        0,
        "chordite dev --nodes 2 --preset paper --delay ../../trips.csv --jitter 4ms",
    );
    deadline::until("the ring is ready", secs(90), || {
        ring.stdout().contains("\nready").then_some(())
    });
    let times = [7601, 7602]
        .map(|port| json(&hosts, &format!("lookup k -a 127.0.0.1:{port}"))["elapsed_us"].as_u64());
    assert!(times[0].max(times[1]) >= Some(50_000), "{times:?}");
    hosts.sh("
        head -c 1000000 /dev/urandom | tee value | chordite put k
        for port in 7601 7602; do chordite get k -a 127.0.0.1:$port | cmp - value; done
        chordite lookup k --closest 2>&1 | grep 'routing = kademlia'
    ");
}
