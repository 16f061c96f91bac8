//! `chordite doctor` beside running nodes.

use harness::test_slots::Permit;
use harness::{namespace, skip};

use super::shells::Hosts;

#[test]
fn the_doctor_tells_its_running_node_from_strangers() {
    if !namespace::are_available() || skip::find("flock").is_none() {
        return;
    }
    let _permit = Permit::take(2);
    // Both nodes have the same port numbers, and the second one has the default data folder.
    Hosts::new("running", 1).sh(r#"
        chordite init 127.0.0.1 127.0.0.2 --set data_dir=data --set shards=1 --set virtual_nodes=1 --set segment_bytes=2MiB
        cd chordite-ring
        sed -i /^data_dir/d 127.0.0.2/node.ini
        chordite serve -c 127.0.0.2/node.ini &
        chordite serve -c 127.0.0.1/node.ini &
        for host in 127.0.0.1 127.0.0.2; do
          chordite ready --node $host:7601 --wait 60s
          chordite doctor -c $host/node.ini > $host.said
          grep "^ok .*this node listens at $host:7501" $host.said
        done
        grep "^ok .*data is this node's" 127.0.0.1.said

        grep 'write rate .*SETs a second' 127.0.0.1.said

        # The measurement of the disk would only slow the other checks down.
        export CHORDITE_FSYNC=never
        first='chordite doctor -c 127.0.0.1/node.ini'
        CHORDITE_ADMIN_ADDRESS=127.0.0.1:7602 $first
        CHORDITE_SHARDS=2 $first | grep '^warn .*the next start rewrites it'
        fails 5 'another program or node' env CHORDITE_RESP_ADDRESS=127.0.0.2:7301 $first
        fails 5 'another program or node' env CHORDITE_RESP_ADDRESS=0.0.0.0:7301 $first
        fails 3 'another process' env CHORDITE_DATA_DIR=127.0.0.1/data chordite doctor -c 127.0.0.2/node.ini

        same "$(grep -c founding 127.0.0.1.said)" 0
        CHORDITE_BOOTSTRAP_EXPECT=never CHORDITE_BOOTSTRAPPER=127.0.0.1:7501 $first > updated.said
        same "$(grep -c founding updated.said)" 0
        timeout 60 sh -c 'until [ -e 127.0.0.1/data/peers.json ]; do sleep 0.1; done'
        for rule in 1 all; do
          CHORDITE_BOOTSTRAP_EXPECT=$rule CHORDITE_BOOTSTRAPPER=127.0.0.1:7501 $first | grep '^warn  founding .*init --update'
        done

        kill -9 $!; wait $! || true
        fails 3 'another process' flock 127.0.0.1/data/lock $first
        fails 5 'admin_address = 127.0.0.2:7601' env CHORDITE_ADMIN_ADDRESS=127.0.0.2:7601 $first
    "#);
}
