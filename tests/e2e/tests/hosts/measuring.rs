//! The generator on a machine outside a ring of `init`: at rest, with churn, and when
//! its run ends badly.

use std::fs;

use harness::test_slots::Permit;
use harness::{namespace, skip};
use serde_json::Value;

use super::shells::{Hosts, blocks, document};

/// `event AT WHAT NODE RETURN` writes an event of a script. `churn NAME FLAG…` runs the script NAME
/// outside the ring, behind the words in `$launcher`, and writes its process id to `pid`. As a command
/// of that run, `$end_run` ends it.
const TOOLS: &str = r#"
    export CHORDITE_PASSWORD=$(cat chordite-ring/password)
    outside="ip netns exec $namespace"
    event() { printf '[[event]]\nat = "%s"\nwhat = "%s"\nnode = %s\nreturn = "%s"\n' "$@"; }
    await() { timeout 60 sh -c "until $1; do sleep 0.02; done"; }
    churn() {
      name=$1; shift
      sh -c 'echo $$ > pid; exec "$@"' - $outside $launcher loadgen churn --identity client \
        --script $name.toml --out $name --key-prefix loadgen: --keys 50 --puts ${puts:-0} --rate 100 \
        --warmup 0s "$@"
    }
    export REDISCLI_AUTH=$CHORDITE_PASSWORD
    redis='redis-cli --tls --cacert chordite-ring/10.77.0.1/ca.pem -h 10.77.0.1 -p 7301'
    end_run='[ -e $PPID.ended ] || kill $PPID; touch $PPID.ended'
"#;

const MISTAKES: &str = r#"
    fails 5 'loadgen run --ring 10.77.0.1 --identity' $outside loadgen run --target 10.77.0.1:7401
    chordite doctor -c chordite-ring/10.77.0.1/node.ini | grep 'api_address *closed'
    event 0s kill 0 0s > refused.toml
    export CHORDITE_PASSWORD=wrong
    fails 5 'no user' churn refused --ring 10.77.0.1 --end-command 'touch ended' --return-command :
    [ ! -e ended ]
"#;

/// The first command has no effect, and its node gets no second order meanwhile. The port 7601 of these
/// hosts is on loopback. The generator has no simulator beside it, as in the packages.
const DROPPED: &str = r#"
    { event 0s pause 1 1h; event 100ms kill 1 0s; } > dropped.toml
    mkdir alone; cp $(command -v loadgen) alone; PATH=$PWD/alone:$PATH
    code=0
    churn dropped --ring 10.77.0.1:7601 --strict --duration 2s --lookup-modes cached,recursive \
      --end-command : --return-command 'touch {order}' > dropped.said 2>&1 || code=$?
    same $code 1
    grep -q 'events dropped, with --strict: 2' dropped.said
    grep -q 'will end nodes of a running ring: 0 = 10.77.0.1:7501' dropped.said
    grep -q 'warning: this plan takes more than 1' dropped.said
    grep -q 'wrong owners: 0' dropped.said
    rm dropped/report.html; loadgen report dropped
    grep -q 'the end of 10.77.0.2:7501 was dropped, because its command had no effect' dropped/report.html
    grep -q 'not simulated (recursive).*the packages lack it' dropped.said
    same $(grep -c cargo dropped.said) 0
    [ -e resume ]
    grep -q 'dropped (the node still had an earlier order): kill node 1' dropped/report.html
    grep -q 'not simulated (requests, cached)' dropped/report.html
"#;

const NO_CHURN: &str = r#"
    fails 5 'there was no churn' $outside loadgen churn --ring 10.77.0.1 --identity client --strict \
      --key-prefix loadgen: --keys 50 --warmup 0s --duration 1h --session 10ms --keep-majority \
      --end-command "echo {host} >> tried; $end_run; false" --return-command :
    same $(sort -u tried | wc -l) 1
"#;

/// The run writes the keys again, so the last check need not find a loss.
const FLUSHED: &str = r#"
    $redis --scan > keys
    same $(grep -cvx 'loadgen:[0-9A-Za-z]*' keys) 0
    [ -s keys ]
    event 0s kill 0 1s > flushed.toml
    puts=0.5
    fails 1 'the run failed: reads that missed a confirmed write' churn flushed --ring 10.77.0.1 --lookups 0 \
      --duration 1h --end-command "$redis FLUSHALL" --return-command "$end_run"
"#;

const BESIDE: &str = r#"
    event 0s kill 0 0s > beside.toml
    other='loadgen run --ring 10.77.0.1 --identity client --key-prefix loadgen: --keys 50 --preload -w 0 -n 1'
    churn beside --ring 10.77.0.1 --duration 1h --end-command "$other" --return-command "$end_run" > beside.said 2>&1
    grep -q 'another run writes these keys' beside.said
    grep -q 'checking 50 values' beside.said
"#;

/// The host stays off the network until the measurement is over.
const UNPLUGGED: &str = r#"
    event 1500ms kill 1 1h > unplugged.toml
    churn unplugged --ring 10.77.0.1 --duration 7s --deadline 2s \
      --end-command "ip -n $second link set eth0 down" --return-command "ip -n $second link set eth0 up" > unplugged.said
    tail -20 unplugged.said | grep '^lookups.*at rest.*under churn'
    tail -1 unplugged.said | grep '^verdict: PASSED'
"#;

/// The first host has died before.
const SHORT_OF_A_HOST: &str = r#"
    event 0s kill 1 0s > short.toml
    ip netns exec $second chordite ready --level --wait 90s
    churn short --ring 10.77.0.2 --duration 1s --end-command 'touch ended' --return-command : 2> short.said
    [ ! -e ended ]
    grep -q 'warning: 10.77.0.1:7501 is down' short.said
    grep -q 'the end of 10.77.0.2:7501 was dropped, because another node was down' short/report.html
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

/// The first node dies for good, although its command fails. The other one lives on, and
/// still has to get its command.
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
    if !namespace::are_available() || skip::find("redis-cli").is_none() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("measuring", 4);
    let names = [0, 1, 2].map(|host| hosts.switch.address(host));
    let said = hosts.sh(&format!("chordite init {}", names.join(" ")));
    let serve = "chordite serve --shards 1 --set data_dir=data --set flush=allow -c ../../chordite-ring/${PWD##*/}/node.ini";
    let nodes = [0, 1, 2].map(|host| hosts.start(host, serve));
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
    let short = "--keys 100 --warmup 0s --duration 1s --out";
    hosts.run(3, &hosts.dir, &format!("{printed} {short} rest"));
    let churn = blocks(
        &document("docs/GENERATOR.md"),
        "## Test a ring while hosts fail",
    );
    // No node ends in so short a run.
    let churn = churn[0].replace("--session 5m", "--session 1000h");
    hosts.run(
        3,
        &hosts.dir,
        &churn.replace("--duration 1h", &format!("{short} churn")),
    );
    hosts.sh("loadgen compare rest churn | grep 'lookup, us'");
    let rest = summary("rest");
    assert_eq!(rest["targets"].as_array().map(Vec::len), Some(3));
    assert_eq!(rest["counts"]["absent"], 0);
    assert_eq!(rest["hops"][1]["way"], "cached", "{rest}");

    let names = format!(
        "namespace={} second={}",
        hosts.switch.name(3),
        hosts.switch.name(1)
    );
    for commands in [
        MISTAKES,
        DROPPED,
        NO_CHURN,
        FLUSHED,
        BESIDE,
        HANGUP,
        SECOND_SIGNAL,
        UNPLUGGED,
        NO_RETURN,
        SHORT_OF_A_HOST,
    ] {
        hosts.sh(&format!("{names}{TOOLS}{commands}"));
    }
    // A third of the requests would have gone to the host. Those for its keys have waited for the failover.
    let unplugged = &summary("unplugged")["split"]["under_churn"]["requests"];
    let figure = |value: &Value| value.as_f64().expect("a number");
    assert!(
        figure(&unplugged["unanswered"]) < 0.15 * figure(&unplugged["latency"]["count"]),
        "{unplugged}"
    );
    assert!(figure(&unplugged["latency"]["p99_us"]) > 3e5, "{unplugged}");
    assert_eq!(summary("short")["intervals"][0]["nodes"], 2);
    for (name, killed, has_failed) in [
        ("dropped", &[][..], false),
        ("hangup", &[], false),
        ("second", &[], true),
        ("unplugged", &["10.77.0.2:7501"], false),
        ("failed", &["10.77.0.1:7501"], true),
        ("short", &[], false),
    ] {
        let summary = summary(name);
        let listed = summary["churn"]["events"].as_array().expect("events");
        // A busy machine may add pauses of its own.
        let kills = listed.iter().filter(|event| event["what"] == "kill");
        assert_eq!(
            Vec::from_iter(kills.filter_map(|it| it["node"].as_str())),
            killed,
            "{name}"
        );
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

/// The supervisor starts the node again at once, so the return command finds nothing to do.
const SUPERVISED: &str = r#"
    event 500ms kill 2 1h > supervised.toml
    churn supervised --ring 10.77.0.1 --duration 10s \
      --end-command 'kill -KILL $(cat hosts/{host}/pid)' --return-command false > supervised.said
    grep -q '10.77.0.3:7501 came back before its return command' supervised.said
    grep -q '1 came back' supervised.said
"#;

const ROLLING: &str = r#"
    $outside loadgen run --ring 10.77.0.1 --identity client --keys 50 --preload --warmup 0s --duration 1h \
      --out rolling > rolling.said &
    await '[ -e rolling/latency.hlog ]'
    for host in 1 2 3; do
      pid=$(cat hosts/10.77.0.$host/pid)
      kill $pid
      await "! grep -qx $pid hosts/10.77.0.$host/pid"
      await 'chordite ready --to-stop'
    done
    kill $!; wait $!
    same $(grep -c not_member rolling.said) 0
"#;

#[test]
#[ignore = "long: six restarts"]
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
    let said = hosts.sh(&format!(
        "namespace={}{TOOLS}{KILLS}{SUPERVISED}{ROLLING}",
        hosts.switch.name(3)
    ));
    for part in ["1 came back", "50 values read, 0 lost", "hops with"] {
        assert!(said.contains(part), "{part} is missing in\n{said}");
    }
}
