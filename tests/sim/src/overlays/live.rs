//! Measures the ways on rings of `chordite dev` with the same names, round trips and kills.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::process::{Process, dying_with_parent};
use harness::random::Dice;
use harness::{deadline, http, ports};
use latency::hlog;
use proto::message::LookupMode;
use reporting::{HLOG_FILE, SUMMARY_FILE, Summary};

use super::{Measured, OVERLAYS, Overlay};
use crate::replay;

/// Returns the figures of all ways, and their method.
pub(super) fn measure(nodes: u16, seconds: u32) -> Result<(Vec<Measured>, String)> {
    let work = tempfile::tempdir()?;
    let rig = Rig {
        dir: work.path(),
        nodes,
        seconds,
        port: ports::reserve(2 * nodes + 1),
    };
    let round_trips = round_trips_ms(nodes);
    let line = |row: &Vec<u64>| Vec::from_iter(row.iter().map(u64::to_string)).join(",") + "\n";
    fs::write(
        rig.dir.join("round-trips.csv"),
        String::from_iter(round_trips.iter().map(line)),
    )?;
    let mut round_trips = Vec::from_iter(round_trips.concat().into_iter().filter(|it| *it > 0));
    round_trips.sort_unstable();
    let round_trip = Duration::from_millis(round_trips[round_trips.len() / 2]);
    let kill = |at: u32| {
        format!(
            "[[event]]\nat = \"{at}s\"\nwhat = \"kill\"\nnode = {}\n",
            at % u32::from(nodes)
        )
    };
    fs::write(
        rig.dir.join("script.toml"),
        String::from_iter((1..seconds).step_by(10).map(kill)),
    )?;
    let (mut all, mut contacts) = (Vec::new(), 0.0);
    for overlay in OVERLAYS {
        eprintln!(
            "{nodes} live nodes: upkeep of {}",
            overlay.name(LookupMode::Recursive)
        );
        let _ring = rig.start(overlay)?;
        let span = Duration::from_secs(seconds.into()) * 2 / 3;
        deadline::pass(span);
        let before = rig.mean(SENT)?;
        deadline::pass(span);
        let upkeep = (rig.mean(SENT)? - before) / span.as_secs_f64();
        for mode in overlay.modes() {
            eprintln!("{nodes} live nodes: {}", overlay.name(*mode));
            all.push(rig.look_up((overlay, *mode), round_trip, upkeep)?);
        }
        contacts = rig.mean("chordite_kademlia_contacts")?;
    }
    Ok((
        all,
        format!(
            "Settings: {}. With this k a node has {contacts:.0} of the {} others in its buckets; with 20 it would have nearly all. \
         Round trips are 20 ms plus the distance between random points in a square of 100 ms, and each direction varies by 2 ms. \
         Every 10 s a node is killed for 5 s. Each way gets 200 lookups a second for {seconds} s. \
         The modes of one routing follow each other on one ring, so the later ones find more links open. \
             A right lookup names the true owner in its first answer. \
         Upkeep is all that a node at rest sends, with TLS, the successor lists and the checks of its copies. \
             Kademlia refreshes ten times as often as by default, and runs without the cache of owners.",
            SETTINGS.join(", "),
            nodes - 1
        ),
    ))
}

struct Rig<'a> {
    dir: &'a Path,
    nodes: u16,
    seconds: u32,
    /// That of the page. The admin ports follow, then those for peers.
    port: u16,
}

impl Rig<'_> {
    fn spawn(&self, program: &str, words: &str) -> Result<Process> {
        let path = std::env::current_exe()?.with_file_name(program);
        ensure!(
            path.exists(),
            "{} is missing: build it first",
            path.display()
        );
        let mut command = dying_with_parent(&path);
        command.args(words.split(' ')).current_dir(self.dir);
        Ok(Process::spawn(command, None, self.dir, program)?)
    }

    fn start(&self, overlay: Overlay) -> Result<Process> {
        let [routing, proximity] = words(overlay);
        let Self { nodes, port, .. } = self;
        deadline::until("the earlier ring has ended", deadline::secs(30), || {
            (*port..=port + 2 * nodes).all(ports::is_free).then_some(())
        });
        let mut ring = self.spawn("chordite", &format!(
            "dev --nodes {nodes} --dir {routing}-{proximity} --delay round-trips.csv --jitter 2ms --timeout 3m --page-port {port} --admin-port {} \
             --p2p-port {} --api-port 0 --resp-port 0 --cluster-port 0 --set routing={routing} --set proximity={proximity} --set {}", port + 1, port + 1 + nodes, SETTINGS.join(" --set ")))?;
        while !ring.stdout().contains("\nready\n") {
            ensure!(ring.status().is_none(), "chordite dev: {}", ring.stderr());
            deadline::pass(Duration::from_millis(100));
        }
        Ok(ring)
    }

    /// The mean of a metric over all nodes.
    fn mean(&self, metric: &str) -> Result<f64> {
        let mut sum = 0.0;
        for node in 1..=self.nodes {
            let page = http::get(
                SocketAddr::from(([127, 0, 0, 1], self.port + node)),
                "/metrics",
                deadline::secs(30),
            )?
            .body;
            for line in page.lines().filter(|it| it.starts_with(metric)) {
                sum += line.rsplit(' ').next().unwrap_or(line).parse::<f64>()?;
            }
        }
        Ok(sum / f64::from(self.nodes))
    }

    fn look_up(
        &self,
        (overlay, mode): (Overlay, LookupMode),
        round_trip: Duration,
        upkeep: f64,
    ) -> Result<Measured> {
        let Self {
            nodes,
            port,
            seconds,
            ..
        } = self;
        let (name, ring) = (overlay.name(mode), words(overlay).join("-"));
        let mode = format!("{mode:?}").to_lowercase();
        let run = self.spawn("loadgen", &format!(
            "churn --quiet --fleet 127.0.0.1:{port} --identity {ring}/client --script script.toml --out {ring}/{mode} --keys 2000 \
             --connections {nodes} --rate 200 --lookups 1 --lookup-modes {mode} --warmup {}s --duration {seconds}s", seconds / 3))?;
        let ended = run.wait(Duration::from_secs(300 + 2 * u64::from(*seconds)));
        ensure!(
            ended.code == Some(0),
            "loadgen: {}{}",
            ended.stdout,
            ended.stderr
        );
        let out = self.dir.join(ring).join(mode);
        let summary = Summary::read(&out.join(SUMMARY_FILE))?;
        let mut sums = hlog::sums(&fs::read(out.join(HLOG_FILE))?)?;
        let counts = summary.counts;
        Ok(Measured {
            name,
            round_trip,
            messages: None,
            latencies: sums.remove(&None).unwrap_or_default(),
            hops: summary
                .hops
                .first()
                .context("no lookup was answered")?
                .clone(),
            right_percent: 100.0
                - 100.0 * (counts.misdirected + counts.unanswered_lookups) as f64
                    / counts.intended as f64,
            upkeep,
            replayed: Some(replay::figures(&summary, 1)?),
        })
    }
}

/// The round trips between all nodes, with a row for each.
fn round_trips_ms(nodes: u16) -> Vec<Vec<u64>> {
    let mut dice = Dice::new(1);
    let points = Vec::from_iter((0..nodes).map(|_| (dice.share(), dice.share())));
    let between = |from: &(f64, f64), to: &(f64, f64)| match from == to {
        true => 0,
        false => (20.0 + 100.0 * (from.0 - to.0).hypot(from.1 - to.1)).round() as u64,
    };
    let row = |from| points.iter().map(|to| between(from, to)).collect();
    points.iter().map(row).collect()
}

/// The settings `routing` and `proximity`.
const fn words(overlay: Overlay) -> [&'static str; 2] {
    [
        if overlay.is_kademlia {
            "kademlia"
        } else {
            "chord"
        },
        if overlay.has_proximity { "on" } else { "off" },
    ]
}

const SENT: &str = "chordite_links_sent_bytes_total";

/// Small tables, so that lookups among few nodes take several hops.
const SETTINGS: [&str; 6] = [
    "virtual_nodes=1",
    "successors=3",
    "finger_bits=1",
    "kademlia_k=3",
    "kademlia_refresh=1m",
    "fsync=never",
];
