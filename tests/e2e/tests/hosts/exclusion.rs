//! A host that the ring serves without names the cause, and does not advise giving up data.

use harness::namespace;
use harness::test_slots::Permit;

use super::shells::Hosts;

/// Runs `fault` on the first of three hosts, and waits until that host names the `cause`, and the
/// others tell what they have `seen` of it.
fn exclude(fault: &str, cause: &str, seen: &str) {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("exclusion", 3);
    hosts.sh("chordite init 10.77.0.1 10.77.0.2 10.77.0.3 --days 9");
    let nodes = [0, 1, 2].map(|host| hosts.serve(host, &hosts.switch.address(host)));
    hosts.sh(r"
        chordite ready --to-stop --wait 90s
        same $(chordite ring | grep -c '^warning: a certificate of .* renew it') 3
        chordite ring | grep -E '^10.77.0.2:7501 .* [0-9]{4}-[0-9]{2}-[0-9]{2}$'
    ");
    hosts.sh(fault);
    hosts.until(&format!(
        "chordite ready --level | grep 'in doubt.*{cause}'"
    ));
    for command in ["ring", "status", "ready --level"] {
        let said = hosts.sh(&format!("chordite {command} || true"));
        assert!(said.contains(cause) && !has_risky_advice(&said), "{said}");
    }
    assert!(!has_risky_advice(&nodes[0].stderr()));
    hosts.sh("
        fails 1 'nothing was given up; --yes' chordite accept-loss
        fails 1 'may serve without this host' chordite accept-loss --json
        chordite accept-loss --dry-run | grep 'in doubt.*nothing was changed'
    ");
    for other in [1, 2] {
        let wait = format!(
            "timeout 60 sh -c \"until chordite ring --check | grep '10.77.0.1:7501 is down: it runs, but .*{seen}'; do sleep 0.2; done\""
        );
        let said = hosts.run(
            other,
            &hosts.dir,
            &format!("{wait}; chordite ring --check || true; chordite status"),
        );
        assert!(
            !has_risky_advice(&said.stdout) && said.stdout.contains("no further host"),
            "{said:?}"
        );
    }
    let said = hosts.run(1, &hosts.dir, "chordite ready --level --wait 60s");
    assert!(said.stdout.contains("10.77.0.1:7501 is down"), "{said:?}");
}

#[test]
fn a_revoked_host_names_its_certificate() {
    let revoke = "
        cd chordite-ring
        chordite ca revoke ca 10.77.0.1
        for host in 2 3; do cp ca/ca.pem 10.77.0.$host; done
    ";
    exclude(revoke, "is revoked", "is revoked");
}

#[test]
#[ignore = "long: silent hosts"]
fn a_moved_host_names_its_address() {
    let change = "ip addr del 10.77.0.1/24 dev eth0; ip addr add 10.77.0.9/24 dev eth0";
    exclude(change, "the name does not lead here", "cannot dial it");
}

/// Regression: it answered as the member of a ring of its own, so the others did not count it as down.
#[test]
fn a_host_that_cannot_dial_says_so_and_the_others_name_it() {
    let block = "ip rule add ipproto tcp dport 7501 blackhole";
    exclude(block, "this node cannot dial it", "is not in this");
}

fn has_risky_advice(text: &str) -> bool {
    text.contains("accept-loss") || text.contains("chordite forget")
}
