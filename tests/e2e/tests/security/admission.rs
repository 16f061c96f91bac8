//! Hosts that an intermediate authority or a proof of work admits.

use harness::deadline::{self, secs};
use harness::test_slots::Permit;
use harness::{namespace, skip};

use crate::hosts::shells::Hosts;

#[test]
fn an_intermediate_authority_admits_hosts_until_it_is_revoked() {
    if !namespace::are_available() || skip::find("openssl").is_none() {
        return;
    }
    let hosts = Hosts::new("delegate", 2);
    hosts.sh("
        chordite init 10.77.0.1 --set virtual_nodes=1
        mv chordite-ring/ca root
        chordite ca delegate root --out chordite-ring/ca
        chordite init --add 10.77.0.2
        cd chordite-ring
        chordite ca renew ca --out 10.77.0.2
        openssl verify -x509_strict -CAfile ../root/ca.pem -untrusted 10.77.0.2/cert.pem 10.77.0.2/cert.pem
        fails 4 'cannot delegate' chordite ca delegate ca --out below
        for name in good stolen; do chordite ca issue ../root --advertise $name:1 --role client --out $name; done
        cp -r stolen earlier
        for name in good stolen; do chordite ca renew ca --out $name; done
    ");
    let nodes = [0, 1].map(|host| hosts.serve(host, &hosts.switch.address(host)));
    hosts.until("CHORDITE_PASSWORD=$(cat chordite-ring/password) chordite found");
    hosts.until("chordite put k v --node 10.77.0.2:7501 --identity chordite-ring/stolen");
    hosts.sh("
        cd chordite-ring
        get='chordite get k --node 10.77.0.1:7501 --identity'
        revoke() { chordite ca revoke $@; cat ../root/ca.pem ca/ca.pem > 10.77.0.1/ca.pem; chordite reload; }
        revoke ca stolen
        for name in stolen earlier; do fails 4 revoked $get $name; done
        same $($get good) v
        revoke ../root ca
        fails 4 revoked $get good
    ");
    deadline::until("the node is cut off", secs(60), || {
        nodes[1].stderr().contains("is revoked").then_some(())
    });
}

#[test]
fn an_open_ring_admits_only_nodes_with_enough_work_under_their_own_names() {
    if !namespace::are_available() || skip::find("curl").is_none() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("open", 3);
    let serve = |host, name, difficulty| {
        hosts.start(host, &format!(
        "chordite serve --shards 2 --set virtual_nodes=1 --set admission=work --set difficulty={difficulty} --set data_dir={name} \
         --p2p-address 0.0.0.0:7501 --advertise 10.77.0.{name} --bootstrapper 10.77.0.1:7501"))
    };
    let members = [serve(0, "1:7501", 3), serve(1, "2:7501", 3)];
    hosts.until("chordite ring --check | grep '2 members'");
    for (name, difficulty, reason) in [
        ("3:7501", 2, "too little work"),
        ("2:7501", 3, "another node's name"),
        ("3:9", 3, "not confirmed"),
    ] {
        let stranger = serve(2, name, difficulty);
        deadline::until(reason, secs(60), || {
            [&stranger, &members[0]]
                .iter()
                .all(|it| it.stderr().contains(reason))
                .then_some(())
        });
    }
    hosts.sh(
        "chordite ring --check | grep '2 members'; chordite ca work --difficulty 3 --out client",
    );
    for searches in [true, false] {
        let third = serve(2, "3:7501", 3);
        hosts.until("chordite put k v --identity client --node 10.77.0.3:7501");
        assert_eq!(third.stderr().contains("proof of work"), searches);
    }
    hosts.sh("
        curl -sd '' 127.0.0.1:7601/accept-loss | grep 'each host decides'
        fails 2 'keeps no host out' chordite serve --set admission=work --set ca_cert=client/ca.pem
        cd hosts/10.77.0.1/1:7501
        fails 4 'but authority is configured' chordite serve --advertise 10.77.0.1:7501 \
            --set hostkey=node-key.pem --set hostcert=node-cert.pem --set ca_cert=node-cert.pem
    ");
}
