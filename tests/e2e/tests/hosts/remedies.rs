//! The usual slips of a new operator end well, or in an error that names the next step.

use harness::{namespace, skip, tracer};

use super::shells::{Hosts, blocks, document};

/// Runs commands on a host of their own. `lone` makes the bundle of a ring of one in `chordite`.
fn check(commands: &str) {
    let lone = r#"lone() {
      chordite init 10.77.0.1 --set data_dir=data --set shards=1 --set bootstrap_expect=1 "$@"
      cp -r chordite-ring/10.77.0.1 chordite
    }"#;
    if namespace::are_available() {
        Hosts::new("remedies", 1).sh(&format!("{lone}\n{commands}"));
    }
}

#[test]
fn a_node_without_systemd_reloads_with_the_password_that_it_is_about_to_get() {
    let reload = blocks(&document("docs/INSTALLING.md"), "### Without systemd").concat();
    check(&format!(
        r#"
        lone
        old=$(cat chordite/password)
        chordite serve -c chordite/node.ini &
        chordite ready --wait 60s
        for step in --new-password --drop-old-password; do
          chordite init $step
          cp chordite-ring/10.77.0.1/* chordite
          {reload}
          chordite put fruit apple
        done
        export CHORDITE_PASSWORD=$old
        fails 5 401 chordite log-level debug
        fails 5 401 chordite reload --node https://10.77.0.1 --tls-ca chordite/ca.pem
    "#
    ));
}

#[test]
fn a_data_folder_in_memory_gets_a_warning() {
    if skip::find("unshare").is_none() {
        return;
    }
    check(
        r#"
        lone; mkdir chordite/data
        unshare -m sh -ec 'mount -t tmpfs memory chordite/data
          chordite doctor -c chordite/node.ini | grep "^warn .*nothing in it survives a reboot"
          chordite serve -c chordite/node.ini 2> log &
          chordite ready --wait 60s'
        grep 'WARN.*tmpfs: nothing in it survives a reboot' log
    "#,
    );
}

#[test]
fn the_errors_for_a_file_of_another_module_lead_to_a_node_that_runs() {
    check(
        r#"
        printf 'hostkey = own/key.pem\n[dht]\nlisten_address = 127.0.0.1:6001\nshards = 1\n' > dht.ini
        fails 2 'write `p2p_address = HOST:PORT`' chordite serve -c dht.ini
        sed -i s/listen_/p2p_/ dht.ini
        way='`chordite ca init ca` and `chordite ca issue ca --advertise HOST:PORT --out DIR`'
        fails 2 "$way" chordite serve -c dht.ini
        printf 'hostcert = own/cert.pem\nca_cert = own/ca.pem\n' >> dht.ini
        fails 4 "$way" chordite serve -c dht.ini
        chordite ca init ca
        chordite ca issue ca --advertise 127.0.0.1:6001 --out own
        chordite serve -c dht.ini &
        chordite ready --wait 60s
    "#,
    );
}

#[test]
fn a_command_hints_at_another_node_and_at_the_word_that_is_meant() {
    check(
        r#"
        for command in 'get a' 'put a b' keys ring status; do fails 5 'give --node' chordite $command; done
        fails 2 "exists: 'put'" chordite set a b
        fails 2 "exists: 'del'" chordite rm a
    "#,
    );
}

/// Regression: the kernel keeps the ports of a killed node for a moment, and `dev` called them taken.
#[test]
fn a_local_ring_starts_right_after_its_node_was_killed() {
    check(
        r#"
        for round in 1 2 3 4; do
          chordite dev --nodes 1 --dir ring &
          chordite ready --wait 30s
          kill -9 $(cat /proc/$!/task/*/children) $!
          wait $! || true
        done
    "#,
    );
}

/// Regression: on a busy disk a killed node ends slowly, and the next start found its data folder
/// and its ports taken. Here a tracer holds the node at its exit, for longer than a bind is retried.
#[test]
fn a_start_waits_for_a_killed_node_that_is_slow_to_end() {
    if !tracer::is_allowed() {
        return;
    }
    let hold = format!(
        "hold() {{ {} '{}' \"$@\"; }}",
        harness::skip::SYSTEM_PYTHON,
        tracer::SCRIPT
    );
    let steps = r#"
        kill_slowly() {
          rm -f killed; mkfifo killed
          hold kill "$1" 3 > killed &
          read said < killed
        }
        start() { chordite "$@" & started=$!; chordite ready --wait 60s; }
        start dev --nodes 1 --dir ring
        kill_slowly $(cat ring/node-0/data/lock)
        kill -9 $started
        start dev --nodes 1 --dir ring
        kill $started; wait $started
        lone
        start serve -c chordite/node.ini
        kill_slowly $started
        start serve -c chordite/node.ini
    "#;
    check(&(hold + steps));
}

#[test]
fn the_hook_of_a_pod_waits_only_while_its_node_is_in_the_ring() {
    let manifest = document("deploy/container/kubernetes.yaml");
    let hook = manifest
        .lines()
        .find_map(|it| it.trim().strip_prefix("command: "));
    let hook = hook.expect("a hook").replace(['[', ',', ']'], "");
    check(&format!(
        "
        lone --set bootstrap_expect=never
        chordite serve -c chordite/node.ini &
        timeout 60 {hook} | grep 'outside the ring'
        timeout 60 sh -c 'until chordite ready | grep \"chordite found\"; do sleep 0.1; done'
        timeout 60 {hook}
        fails 1 'not in the ring' chordite ready --to-stop
        CHORDITE_PASSWORD=$(cat chordite/password) chordite found
        chordite ready --wait 60s
        fails 1 'not ready to stop' {}
    ",
        hook.replace("5m", "0")
    ));
}

#[test]
fn a_node_answers_a_command_under_a_name_that_it_does_not_know() {
    if skip::find("unshare").is_none() {
        return;
    }
    check(
        "
        lone; echo 127.0.0.1 alias > names
        chordite serve -c chordite/node.ini &
        unshare -m sh -ec 'mount --bind names /etc/hosts; chordite ready --node alias --wait 60s'
    ",
    );
}
