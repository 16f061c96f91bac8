//! Commands and Prometheus on a machine outside a ring of `init`.

mod monitoring;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::test_slots::Permit;
use harness::{namespace, skip};
use proto::id::Id;

use super::shells::{Hosts, blocks, document};

/// Runs `init` with these flags, and adds the users `read` and `write`, whose roles and
/// passwords are their names. The last of the hosts stays outside. Starts the nodes.
fn ring(name: &str, count: usize, flags: &str) -> (Hosts, Vec<Process>) {
    let hosts = Hosts::new(name, count + 1);
    let names = Vec::from_iter((0..count).map(|host| hosts.switch.address(host)));
    let users = ["read", "write"].map(|it| format!(", {it}:{it}:{}", Id::digest(&[it.as_bytes()])));
    hosts.sh(&format!(
        "chordite init {} {flags}; sed -i '/^requirepass/s/$/{}/' chordite-ring/*/node.ini",
        names.join(" "),
        users.concat()
    ));
    let serve = "chordite serve --set data_dir=data -c ../../chordite-ring";
    let start = |host| hosts.start(host, &format!("{serve}/{}/node.ini", names[host]));
    let nodes = Vec::from_iter((0..count).map(start));
    for host in 0..count {
        hosts.run(host, &hosts.dir, "chordite ready --level --wait 90s");
    }
    (hosts, nodes)
}

/// `outside PASSWORD COMMAND…` runs outside the ring; `as` does so with a command of `chordite`.
const OUTSIDE: &str = r#"
    admin=$(cat chordite-ring/password) ca=chordite-ring/ca/ca.pem url=https://10.77.0.1:7801
    outside() { word=$1; shift; CHORDITE_PASSWORD=$word ip netns exec $namespace "$@"; }
    as() { word=$1; shift; outside "$word" chordite "$@" --node $url --tls-ca $ca; }
"#;

const ROLES: &str = r#"
    as write put fruit apple
    same "$(as read get fruit) $(as read keys)" 'apple fruit'
    echo status | as read shell | grep 10.77.0.1:7501
    as read ready --level
    for command in status ring 'lookup fruit'; do
      as read $command | grep 10.77.0
      fails 5 CHORDITE_PASSWORD as '' $command
      fails 5 'no user' as wrong $command
    done
    fails 2 'needs the role write' as read del fruit
    for command in reload repair 'log-level info' 'backup saved'; do
      fails 5 'needs the role admin' as write $command
      as $admin $command
    done
    for command in leave upgrade 'restore saved'; do fails 5 'needs the role admin' as write $command; done
    as write del fruit
    fails 1 absent as read get fruit
    as $admin restore saved
    outside read env https_proxy=http://127.0.0.1:1 chordite get fruit -a 10.77.0.2:7801 --tls-ca $ca | grep -x apple

    curl="curl -fsS --noproxy 10.77.0.1 --cacert $ca"
    for path in metrics readyz status ring backup; do fails 22 401 $curl $url/$path; done
    fails 22 401 $curl -d '' $url/reload
    for path in found forget accept-loss; do fails 22 403 $curl --oauth2-bearer write -d '' $url/$path; done
    outside '' $curl --oauth2-bearer read $url/metrics | grep '^chordite_member 1'
    same "$(outside '' $curl $url/livez)" ok
"#;

const MISTAKES: &str = r#"
    fails 2 CHORDITE_TLS_CA outside read chordite status -a $url
    fails 2 'without a path' chordite status -a $url/status
    fails 5 'needs TLS' outside read chordite get fruit -a 10.77.0.1:7801
    fails 5 'does not speak TLS' chordite get fruit -a https://127.0.0.1:7601 --tls-ca $ca
    fails 4 'not valid for name' chordite status -a https://127.0.0.1 --tls-ca $ca
    for file in missing chordite-ring/password /dev/zero; do (ca=$file; fails 4 $file as read status); done
    cat $ca | (ca=/dev/stdin; as read get fruit)
    chordite ca init other
    (ca=other/ca.pem; fails 4 'not trusted' as read status)
    cp -r chordite-ring/ca revoking
    chordite ca revoke revoking chordite-ring/10.77.0.1
    (ca=revoking/ca.pem; fails 4 revoked as read status)
"#;

const IDENTITIES: &str = r#"
    chordite ca issue chordite-ring/ca --advertise ops:1 --role client --out ops
    same "$(as read get fruit --identity ops)" apple
    sed -i '/^requirepass/a client_ca = ca.pem' chordite-ring/10.77.0.1/node.ini
    chordite reload
    fails 4 --tls-identity as read status
    same "$(outside read chordite get fruit -a $url --tls-identity ops)" apple
"#;

#[test]
fn commands_work_over_tls_with_the_rights_of_their_password() {
    if !namespace::are_available() || ["curl", "script"].map(skip::find).contains(&None) {
        return;
    }
    let _permit = Permit::take(2);
    let (hosts, _nodes) = ring("remote", 2, "--set shards=1");
    let guide = blocks(&document("docs/OPERATING.md"), "### From another machine");
    hosts.run(2, &hosts.dir, &guide[0]);
    let top =
        "stty rows 24 cols 100; chordite top https://10.77.0.1 --tls-ca chordite-ring/ca/ca.pem";
    let top = format!("CHORDITE_PASSWORD=read exec script -qfc '{top}' /dev/null");
    let top = hosts.shell(2, &hosts.dir, &top);
    deadline::until("top shows the other host", secs(60), || {
        top.stdout().contains("10.77.0.2").then_some(())
    });
    drop(top);
    let leave = "url=https://10.77.0.2; as $admin leave | grep 'has left'";
    for commands in [ROLES, MISTAKES, IDENTITIES, leave] {
        hosts.sh(&format!(
            "namespace={}{OUTSIDE}{commands}",
            hosts.switch.name(2)
        ));
    }
}
