//! Updates rings of the release whose files were written by hand, as the changelog says, and takes
//! them back. `hosts::updating` does that for the rings of `init`.

use std::path::Path;

use harness::builder::RingBuilder;
use harness::counting::Clients;
use harness::deadline::{self, secs};
use harness::{binaries, released};
use rustix::process::Signal;

use super::{Counts, Upgrade, expect_served, start};
use crate::redis::{connect, run};

/// Each mix of the two programs also gets a kill, after which they have to agree on new owners.
#[test]
#[ignore = "long: builds the release"]
fn a_ring_with_a_majority_counts_exactly_with_every_mix_of_programs() {
    let Some(old) = released::chordite() else {
        return;
    };
    let new = binaries::chordite();
    let mut hosts = start(&old, RingBuilder::new(3).set(&["reads = leased"]));
    let clients = hosts.count(12);
    expect_served(&clients, "at rest");
    for host in 0..3 {
        hosts.replace(host, &new);
        expect_served(&clients, &format!("host {host} is updated"));
        for (victim, program) in [(0, &new), (2, if host == 2 { &new } else { &old })] {
            hosts.end([victim], Signal::KILL);
            hosts.wait_whole();
            hosts.launch(victim, program);
            hosts.wait_whole();
            expect_served(&clients, &format!("host {victim} was killed after {host}"));
        }
    }
    roll(&mut hosts, &clients, &old, &[]);
    assert_mode(&hosts, "refuse");
}

/// The release knows neither `SET … IFEQ` nor `DELIFEQ`.
#[test]
#[ignore = "long: builds the release"]
fn an_owner_of_the_release_refuses_a_comparison_and_changes_nothing() {
    let Some(old) = released::chordite() else {
        return;
    };
    let mut hosts = start(&old, RingBuilder::new(3));
    hosts.replace(0, &binaries::chordite());
    let client = &mut connect(hosts.resp(0));
    let mut counts = [0, 0];
    for key in 0..60 {
        let lines = ["SET @ a", "SET @ b IFEQ a", "GET @", "DELIFEQ @ b", "GET @"];
        let said = lines.map(|it| run(client, &it.replace('@', &key.to_string())));
        match said.each_ref().map(String::as_str) {
            ["OK", "OK", "'b'", "1", "nil"] => counts[0] += 1,
            ["OK", "ERR syntax error", "'a'", error, "'a'"] if error.starts_with("ERR Unknown") => {
                counts[1] += 1;
            }
            _ => panic!("key {key}: {said:?}"),
        }
    }
    assert!(!counts.contains(&0), "both programs own keys: {counts:?}");
}

/// The founding number of this version must not stand in the way back.
#[test]
#[ignore = "long: builds the release"]
fn a_ring_that_this_version_has_founded_goes_back_and_forth() {
    let Some(old) = released::chordite() else {
        return;
    };
    let new = binaries::chordite();
    let mut hosts = start(&new, RingBuilder::new(3));
    let clients = hosts.count(6);
    for program in [&old, &new] {
        roll(&mut hosts, &clients, program, &[]);
        assert_mode(&hosts, "refuse");
    }
}

#[test]
#[ignore = "long: builds the release"]
fn a_ring_by_hand_keeps_its_values_and_its_mode_without_any_step() {
    let Some(old) = released::chordite() else {
        return;
    };
    let new = binaries::chordite();
    let mut hosts = by_hand(&old, RingBuilder::without_init(3), &[]);
    let clients = hosts.count(6);
    for program in [&new, &old, &new] {
        roll(&mut hosts, &clients, program, &[]);
        assert_mode(&hosts, "serve");
    }

    // A new disk knows no mode.
    hosts.stop(1);
    std::fs::remove_dir_all(hosts.data(1)).expect("it is there");
    expect_remedy(&mut hosts, 1);
    hosts.edit(1, &["minority = serve"]);
    hosts.launch(1, &new);
    hosts.wait_whole();
    expect_served(&clients, "after the new disk");
}

#[test]
#[ignore = "long: builds the release"]
fn a_ring_without_data_folders_stays_in_memory() {
    let Some(old) = released::chordite() else {
        return;
    };
    let mut hosts = by_hand(&old, RingBuilder::without_init(3), &["data_dir"]);
    let clients = hosts.count(6);
    for (program, line) in [
        (&binaries::chordite(), "data_dir = none"),
        (&old, "data_dir"),
    ] {
        roll(&mut hosts, &clients, program, &[line]);
        assert_mode(&hosts, "serve");
    }
    for plan in &hosts.plans {
        assert!(!plan.dir.join(format!("data-{}", plan.ports[1])).exists());
    }
}

/// The first host lists all hosts, only itself, or nobody.
#[test]
#[ignore = "long: builds the release"]
fn a_host_without_a_data_folder_that_skips_its_step_gets_the_remedy_and_no_second_ring() {
    let Some(old) = released::chordite() else {
        return;
    };
    for listed in [3, 1, 0] {
        let mut hosts = Upgrade(
            RingBuilder::without_init(3)
                .bootstrappers(listed.max(1))
                .plan(),
        );
        hosts.plans[0].bootstrapper.truncate(listed);
        write_by_hand(&mut hosts, &["data_dir", "bootstrap_expect"]);
        hosts.launch_all(&old);
        let mut counts = Counts([(0, 0); 600]);
        counts.round(hosts.plans[0].resp()).expect("a round");
        for host in [0, 2] {
            println!("host {host}, while the first one lists {listed}");
            hosts.stop(host);
            // The folder from the first attempt must not make the second one succeed.
            (0..2).for_each(|_| expect_remedy(&mut hosts, host));
            hosts.edit(host, &["data_dir = none"]);
            hosts.launch(host, &binaries::chordite());
            hosts.wait_whole();
            counts.round(hosts.plans[host].resp()).expect("a round");
        }
    }
}

/// Starts a ring with the files of "A ring by hand" in the release's manual, and with these edits.
fn by_hand(program: &Path, ring: RingBuilder, edits: &[&str]) -> Upgrade {
    let mut hosts = Upgrade(ring.plan());
    write_by_hand(&mut hosts, edits);
    hosts.launch_all(program);
    hosts
}

fn write_by_hand(hosts: &mut Upgrade, edits: &[&str]) {
    for host in 0..3 {
        hosts.plans[host].is_in_memory = false;
        hosts.edit(
            host,
            &["minority", "cross_slot_multi", "bootstrap_expect = all"],
        );
        hosts.edit(host, edits);
    }
}

/// Gives one host after the other this program, and these edits of its file.
fn roll(hosts: &mut Upgrade, clients: &Clients, program: &Path, edits: &[&str]) {
    expect_served(clients, "at rest");
    for host in 0..3 {
        hosts.edit(host, edits);
        hosts.replace(host, program);
        expect_served(clients, &format!("host {host} has {}", program.display()));
    }
}

/// Starts this version on a host, which has to name the missing line and must not serve.
fn expect_remedy(hosts: &mut Upgrade, host: usize) {
    std::fs::write(hosts.plans[host].log_path(), "").expect("the folder is ours");
    hosts.launch(host, &binaries::chordite());
    hosts.running[&host].wait_log(&["minority = serve"]);
    deadline::until("the host does not serve", secs(30), || {
        let ready = hosts.page(host, "/readyz");
        ready.is_none_or(|it| it.status != 200).then_some(())
    });
    hosts.end([host], Signal::KILL);
}

#[track_caller]
fn assert_mode(hosts: &Upgrade, mode: &str) {
    for host in 0..3 {
        let status = hosts.page(host, "/status").expect("a status").json();
        assert_eq!(status["minority"], mode, "{status}");
    }
}
