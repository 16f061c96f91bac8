//! The generator on a machine outside an unchanged ring of `init`: at rest, with churn, and when
//! its run ends badly.

use std::fs;

use harness::namespace;
use harness::test_slots::Permit;
use serde_json::Value;

use super::shells::{Hosts, blocks, document};

/// `event AT WHAT NODE RETURN` writes an event of a script. `churn NAME FLAG…` runs the script NAME
/// outside the ring, behind the words in `$launcher`, and writes its process id to `pid`.
const TOOLS: &str = r#"
    export CHORDITE_PASSWORD=$(cat chordite-ring/password)
    outside="ip netns exec $namespace"
    event() { printf '[[event]]\nat = "%s"\nwhat = "%s"\nnode = %s\nreturn = "%s"\n' "$@"; }
    await() { timeout 60 sh -c "until $1; do sleep 0.02; done"; }
    churn() {
      name=$1; shift
      sh -c 'echo $$ > pid; exec "$@"' - $outside $launcher loadgen churn --identity client \
        --script $name.toml --out $name --keys 50 --puts 0 --rate 100 --warmup 0s "$@"
    }
"#;

const MISTAKES: &str = r#"
    fails 5 'loadgen run --ring 10.77.0.1 --identity' $outside loadgen run --target 10.77.0.1:7401
    chordite doctor -c chordite-ring/10.77.0.1/node.ini | grep 'api_address *closed'
    event 0s kill 0 0s > refused.toml
    export CHORDITE_PASSWORD=wrong
    fails 5 'no user' churn refused --ring 10.77.0.1 --end-command 'touch ended' --return-command :
    [ ! -e ended ]
"#;

/// The second event finds its node down, for all that the generator knows. The port 7601 of these
/// hosts is on loopback. The generator has no simulator beside it, as in the packages.
const DROPPED: &str = r#"
    { event 0s pause 1 1h; event 100ms kill 1 0s; } > dropped.toml
    mkdir alone; cp $(command -v loadgen) alone; PATH=$PWD/alone:$PATH
    code=0
    churn dropped --ring 10.77.0.1:7601 --strict --duration 2s --lookup-modes cached,recursive \
      --end-command : --return-command 'touch {order}' > dropped.said 2>&1 || code=$?
    same $code 1
    grep -q 'events dropped, with --strict: 1' dropped.said
    grep -q 'not simulated (recursive).*the packages lack it' dropped.said
    same $(grep -c cargo dropped.said) 0
    [ -e resume ]
    grep -q 'dropped (the node was down): kill node 1' dropped/report.html
    grep -q 'not simulated (requests, cached)' dropped/report.html
"#;

/// The output has no reader, as after a hangup. A closing terminal may cause two signals.
const HANGUP: &str = r#"
    event 300ms kill 2 1h > hangup.toml
    launcher='env --default-signal=HUP'
    { churn hangup --ring 10.77.0.1 --duration 1h --end-command 'touch down' \
        --return-command 'echo starting >&2 && rm down' 2>&1 && touch passed; } | true &
    await '[ -e down ]'
    kill -HUP $(cat pid); kill -HUP $(cat pid) || :
    wait
    [ -e passed ]
    [ ! -e down ]
"#;

/// The command that brings the node back waits for as long as the generator lives.
const SECOND_SIGNAL: &str = r#"
    event 0s kill 2 1h > second.toml
    launcher=nohup
    churn second --ring 10.77.0.1:7801 --duration 1h --end-command 'touch down' \
      --return-command 'while [ -e /proc/$PPID ]; do sleep 0.02; done' 2> second.said &
    await '[ -e down ]'
    grep '^SigIgn:.*[13579bdf]$' /proc/$(cat pid)/status
    kill $(cat pid)
    await 'grep -qs "generator ended before" second/report.html'
    kill $(cat pid)
    code=0; wait $! || code=$?
    same $code 1
    grep 'may stay down: 10.77.0.3:7501' second.said
    rm down
"#;

/// The first node dies for good, although its command fails. The other one only seems to die, and has
/// to get its command.
const NO_RETURN: &str = r#"
    { event 0s kill 0 1h; event 0s kill 1 1h; } > failed.toml
    fails 5 'not back: 10.77.0.1:7501' churn failed --ring 10.77.0.3 --lookups 1 \
      --duration 1s --deadline 500ms --timeout 1s \
      --end-command '[ {number} = 1 ] || ! kill -KILL $(cat {host}.pid)' \
      --return-command '[ {number} = 1 ] && touch returned'
    await '[ -e returned ]'
    grep -q 'not back: 10.77.0.1:7501' failed/report.html
"#;

#[test]
fn a_ring_of_init_is_measured_from_outside_and_gets_its_nodes_back() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("measuring", 4);
    let names = [0, 1, 2].map(|host| hosts.switch.address(host));
    let said = hosts.sh(&format!("chordite init {}", names.join(" ")));
    let nodes = [0, 1, 2].map(|host| hosts.serve(host, &names[host]));
    for (host, node) in nodes.iter().enumerate() {
        let file = hosts.dir.join(format!("{}.pid", names[host]));
        fs::write(file, node.pid().to_string()).expect("the work folder is writable");
        hosts.run(host, &hosts.dir, "chordite ready --level --wait 90s");
    }
    assert!(nodes[0].stderr().contains("api=closed"));
    let summary = |name: &str| -> Value {
        let text = fs::read_to_string(hosts.dir.join(name).join("summary.json"));
        serde_json::from_str(&text.expect("a summary")).expect("JSON")
    };

    let is_printed = |line: &&str| line.starts_with("  ") && line.contains("loadgen");
    let printed = Vec::from_iter(said.lines().filter(is_printed).map(str::trim)).join("\n");
    let manual = blocks(&document("docs/GENERATOR.md"), "## Measure your ring");
    let folder = format!("{}/", fs::canonicalize(&hosts.dir).unwrap().display());
    assert_eq!(printed.replace(&folder, ""), manual[0].trim());
    let short = format!("{printed} --warmup 0s --duration 300ms --out rest");
    hosts.run(3, &hosts.dir, &short);
    let rest = summary("rest");
    assert_eq!(rest["targets"].as_array().map(Vec::len), Some(3));
    assert_eq!(rest["hops"][1]["way"], "cached", "{rest}");

    let namespace = hosts.switch.name(3);
    for commands in [MISTAKES, DROPPED, HANGUP, SECOND_SIGNAL, NO_RETURN] {
        hosts.sh(&format!("namespace={namespace}{TOOLS}{commands}"));
    }
    for (name, events, has_failed) in [
        ("dropped", &["pause"][..], false),
        ("hangup", &["kill"], false),
        ("second", &["kill"], true),
        ("failed", &["kill", "kill"], true),
    ] {
        let summary = summary(name);
        let listed = summary["churn"]["events"].as_array().expect("events");
        let listed = Vec::from_iter(listed.iter().filter_map(|event| event["what"].as_str()));
        assert_eq!(listed, events, "{name}");
        assert_eq!(summary["failure"].is_string(), has_failed, "{name}");
        let read = if has_failed { 0 } else { 50 };
        assert_eq!(summary["churn"]["kept"]["read"], read, "{name}");
    }
}

/// Starts the node of a host again whenever the file `down` is absent.
const SUPERVISOR: &str = r"
    while :; do
      chordite serve --shards 1 --set data_dir=data -c ../../chordite-ring/${PWD##*/}/node.ini &
      echo $! > pid
      wait
      while [ -e down ]; do sleep 0.02; done
    done
";

const KILLS: &str = r#"
    chordite ca issue chordite-ring/ca --role client --advertise loadgen:1 --out client
    { event 1s kill 0 2s; event 11s kill 1 1h; } > kills.toml
    churn kills --ring 10.77.0.1 --duration 12s --judge writes --judge-keys 20 \
      --end-command 'cd hosts/{host}; touch down; kill -KILL $(cat pid)' \
      --return-command 'rm hosts/{host}/down'
"#;

#[test]
#[ignore = "long: two failovers"]
fn a_ring_of_init_is_judged_over_tls_while_its_nodes_are_killed() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("measuring-kills", 4);
    hosts.sh("chordite init 10.77.0.1 10.77.0.2 10.77.0.3");
    let _nodes = [0, 1, 2].map(|host| hosts.shell(host, &hosts.home(host), SUPERVISOR));
    for host in 0..3 {
        hosts.run(host, &hosts.dir, "chordite ready --level --wait 90s");
    }
    let said = hosts.sh(&format!("namespace={}{TOOLS}{KILLS}", hosts.switch.name(3)));
    for part in ["1 came back", "50 values read, 0 lost", "hops with"] {
        assert!(said.contains(part), "{part} is missing in\n{said}");
    }
}
