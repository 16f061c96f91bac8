//! `loadgen sweep` on local rings with the settings of `init`.

use std::fs;
use std::path::Path;

use harness::browser::Browser;
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::test_slots::Permit;
use harness::{binaries, workdir};
use rustix::process::Signal;
use serde_json::Value;

use super::churn::look_at;

fn start(arguments: &str, out: &Path) -> Process {
    let line = format!(
        "sweep --set minority=refuse --set reads=leased --keys 50 --warmup 0s {arguments} --out"
    );
    Process::start(
        &binaries::loadgen(),
        &Vec::from_iter(line.split(' ').chain(out.to_str())),
    )
}

fn passed(sweep: Process) -> Finished {
    let ended = sweep.wait(secs(300));
    assert_eq!(ended.code, Some(0), "{}{}", ended.stderr, ended.stdout);
    ended
}

fn json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).expect("the file")).expect("JSON")
}

#[test]
fn each_session_is_a_run_and_a_point_and_ctrl_c_keeps_the_finished_ones() {
    let _permit = Permit::take(3);
    let out = workdir::create("sweep");
    let arguments =
        "--dev 3 --session none,5s,6s --return 1s --duration 2s --rate 100 --consistency";
    let sweep = start(arguments, &out);
    deadline::until("the third point begins", secs(200), || {
        sweep.stderr().contains("point 3 of 3").then_some(())
    });
    sweep.signal(Signal::INT);
    let said = passed(sweep).stdout;
    let screen = Vec::from_iter(said.rsplit("\n\n").next().expect("a screen").lines());
    assert!(
        screen.len() <= 20 && screen[0].contains("ends/min"),
        "{said}"
    );
    assert!(
        screen[1].contains("none") && screen[2].contains("5s"),
        "{said}"
    );
    let verdict = screen.last().expect("a verdict");
    assert!(verdict.starts_with("verdict: PASSED"), "{said}");

    let curve = json(&out.join("curve.json"));
    let points = curve["points"].as_array().expect("points");
    // The last point may have been over when the signal came.
    assert_eq!(
        verdict.contains("only 2 of 3 points"),
        points.len() == 2,
        "{said}"
    );
    for (point, kills) in points.iter().zip([0, 1]) {
        let folder = out.join(format!(
            "session-{}",
            point["value"].as_str().expect("text")
        ));
        let run = json(&folder.join("summary.json"));
        let events = run["churn"]["events"].as_array().expect("events");
        assert_eq!(
            events.iter().filter(|it| it["what"] == "kill").count(),
            kills,
            "{run}"
        );
        assert_eq!(run["churn"]["kept"]["read"], 50, "{run}");
        assert_eq!(point["at"], run["seen"]["ends_per_minute"]);
        assert_eq!(point["reads"].as_array().map(Vec::len), Some(4), "{point}");
        assert!(
            point["consistency"]["consistent"].as_u64() > Some(0),
            "{point}"
        );
    }
    assert!(!said.contains("there was no churn"), "{said}");
    let page = fs::read_to_string(out.join("report.html")).expect("a page");
    for part in [
        "ends a minute, as seen",
        "½·log2 N + 1",
        "href=\"session-5s/report.html\"",
    ] {
        assert!(page.contains(part), "{part} is missing in {page}");
    }

    let second = start("--dev 3 --rate 5,6", &out).wait(secs(60));
    assert_eq!(second.code, Some(2), "{}", second.stderr);
    assert!(
        second.stderr.contains("--out has earlier results"),
        "{}",
        second.stderr
    );
    assert_eq!(json(&out.join("curve.json")), curve);
}

#[test]
fn a_sweep_with_a_mistake_says_so_before_it_starts_a_ring() {
    for (arguments, why) in [
        ("--dev 3 --rate 5", "a list for exactly one of"),
        ("--dev 3,4 --rate 5,6", "a list for exactly one of"),
        ("--dev 3 --session 5s,5s", "the folder session-5s"),
        ("--dev 2,0", "0 is not in 1..=1000"),
        ("--dev 3,2 --keep-majority", "with --dev 2: --keep-majority"),
        ("--dev 9,2 --threads 9", "with --dev 2: --threads 9"),
        ("--dev 3 --session 5s,1us --return 0s", "at most 100000"),
        (
            "--dev 1 --vary successors=4,0",
            "with --vary successors=0: ",
        ),
        ("--dev 3 --vary successors", "two values or more"),
        ("--dev 3 --vary delay=1ms,2ms --delay 3ms", "would override"),
        ("--dev 3 --vary requirepass=a,b", "would publish"),
        ("--identity x --vary successors=4,5", "cannot be used with"),
        ("--identity x --rate 5,6 --replace", "cannot be used with"),
        ("--dev 3 --session 5s,soon", "`soon` is not a duration"),
        ("--dev 3 --session 5s,0s", "must be above zero"),
        ("--dev 3 --session 5s,6s -n 100", "need --duration"),
        (
            "--ring 127.0.0.1:1 --identity x --session 5s,6s",
            "give --end-command",
        ),
    ] {
        let arguments = Vec::from_iter(["sweep"].into_iter().chain(arguments.split(' ')));
        let ended = Process::finish(&binaries::loadgen(), &arguments, secs(60));
        assert_eq!(ended.code, Some(2), "{arguments:?}: {}", ended.stderr);
        assert!(
            ended.stderr.contains(why) && !ended.stderr.contains("point 1"),
            "{}",
            ended.stderr
        );
    }
}

#[test]
#[ignore = "long: four rings"]
fn a_sweep_leaves_a_node_up_and_gives_each_point_the_same_ring() {
    let _permit = Permit::take(3);
    let out = workdir::create("sweep-limits");
    let said = passed(start(
        "--dev 1 --session 1s,2s --return 1s --duration 2s --rate 50",
        &out,
    ))
    .stdout;
    assert!(said.contains("because only one node was up"), "{said}");
    let out = workdir::create("sweep-join");
    let script = out.join("join.toml");
    fs::write(&script, "[[event]]\nat = 0.5\nwhat = 'join'").expect("the folder is ours");
    let arguments = format!(
        "--dev 2 --script {} --duration 3s --rate 50,60",
        script.display()
    );
    let said = passed(start(&arguments, &out)).stdout;
    assert!(!said.contains("during its start"), "{said}");
    assert_eq!(
        json(&out.join("curve.json"))["points"][1]["nodes_at_start"],
        2
    );
}

#[test]
#[ignore = "long: four rings, each with a repair"]
fn a_sweep_over_a_setting_replaces_nodes_of_the_ring_of_its_seed_and_shows_their_costs() {
    let _permit = Permit::whole_machine();
    let out = workdir::create("sweep-setting");
    // No other test may have the ring of these seeds.
    let seed = 1_000 + 2 * std::process::id() % 1_000_000;
    let said = passed(start(
        &format!(
            "--dev 4 --preset paper --vary stabilize_interval=50ms,1s --rounds 2 --seed {seed} --session 16s \
             --replace --return 0s --consistency --duration 4s --rate 50"
        ),
        &out,
    ))
    .stdout;
    let curve = json(&out.join("curve.json"));
    let mut rings = Vec::new();
    for point in curve["points"].as_array().expect("points") {
        let run = json(
            &out.join(point["folder"].as_str().expect("text"))
                .join("summary.json"),
        );
        let events = run["churn"]["events"].as_array().expect("events");
        let node = |what: &str| {
            events
                .iter()
                .find(|it| it["what"] == what)
                .map(|it| it["node"].clone())
        };
        let (dead, new) = (node("kill").expect(&said), node("join").expect(&said));
        let first = run["targets"].as_array().expect("names").clone();
        assert!(first.contains(&dead) && !first.contains(&new), "{run}");
        assert_eq!(
            (node("start"), &run["churn"]["kept"]["read"]),
            (None, &50.into()),
            "{run}"
        );
        for cost in ["node_sent_bytes_per_s", "node_cpu_ms_per_s"] {
            assert!(point[cost].as_f64() > Some(0.0), "{point}");
        }
        rings.push((first, dead, new));
    }
    assert!(
        rings[0] == rings[1] && rings[2] == rings[3] && rings[0] != rings[2],
        "{rings:?}"
    );
    let plot = fs::read_to_string(out.join("cost-p99.svg")).expect("a plot");
    assert!(
        plot.contains("<title>50ms: ") && plot.contains("class=\"error\""),
        "{plot}"
    );
    look_at(&out, 8);
}

#[test]
#[ignore = "long: a browser"]
fn the_page_of_a_sweep_over_sizes_leads_to_its_runs() {
    let _permit = Permit::whole_machine();
    let out = workdir::create("sweep-sizes");
    let arguments = "--dev 3,8 --preset paper --lookup-modes recursive,iterative --session 12s --return 1s --duration 6s";
    let said = passed(start(arguments, &out)).stdout;
    assert_eq!(said.matches("iterative").count(), 2, "{said}");
    let curve = json(&out.join("curve.json"));
    let hops = |point: usize| curve["points"][point]["lines"][0]["hops_mean"].as_f64();
    assert!(hops(0) < hops(1), "{curve}");
    look_at(&out, 3);
    look_at(&out.join("dev-8"), 4);
    if let Some(browser) = Browser::start() {
        browser.open(&format!("file://{}", out.join("report.html").display()));
        let link = browser.run("return document.links[1].href");
        browser.open(link.as_str().expect("an address"));
        let title = browser.run("return document.querySelector('h1').textContent");
        assert!(
            title
                .as_str()
                .is_some_and(|it| it.starts_with("Churn on the ring") && it.contains("8 nodes")),
            "{title}"
        );
    }
}
