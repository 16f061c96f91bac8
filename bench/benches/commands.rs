//! Runs every Redis command on small values and on values of 8 MB, and fails if its CPU time grows
//! faster than it should. It also compares long commands and scripts with Valkey, and 80 large collections
//! with a small one. `commands/cases.txt` has the commands.
//!
//! An argument chooses the cases whose section or text contains it. With `-- --test` the values are
//! short, and only the replies are checked.

use std::collections::BTreeSet;
use std::env;
use std::net::SocketAddr;

use harness::builder::RingBuilder;
use harness::resp::{Client, Pipeline, Reply};
use harness::usage::Cpu;
use harness::valkey;

fn main() {
    let has = |flag| env::args().any(|argument| argument == flag);
    let mut run = Run {
        is_full: has("--bench") && !has("--test"),
        filter: env::args()
            .skip(1)
            .find(|it| !it.starts_with('-'))
            .unwrap_or_default(),
        misses: Vec::new(),
    };
    run.growth();
    run.lone_node();
    assert!(
        !run.is_full || run.misses.is_empty(),
        "over their bounds:\n{}",
        run.misses.join("\n")
    );
}

struct Run {
    is_full: bool,
    filter: String,
    misses: Vec<String>,
}

impl Run {
    /// Measures all nodes of a ring. Each is the gateway in turn, and with one shard that includes the owner.
    fn growth(&mut self) {
        let ring = RingBuilder::new(3).set(&SETTINGS).dev();
        let nodes = Vec::from_iter(ring.nodes.iter().map(|it| (it.resp, it.pid)));
        expect_all_commands(nodes[0].0);
        let largest = self.scaled(240_000);
        let [mut small, mut medium, mut large] = [(16, 200), (17, largest / 16), (18, largest)]
            .map(|(database, members)| Subject::new(&nodes, database, members));
        for (section, repeats) in [("constant", self.scaled(300)), ("once", 1)] {
            for case in cases(section) {
                self.compare(
                    section,
                    [(&mut small, case), (&mut large, case)],
                    repeats,
                    3.0,
                );
            }
        }
        for it in [&mut medium, &mut large] {
            it.gateways = 1;
            it.fill();
        }
        // A cost that is quadratic would grow 256 times.
        for case in cases("collections").chain(cases("linear")) {
            self.compare(
                "linear",
                [(&mut medium, case), (&mut large, case)],
                1,
                16.0 * 3.0,
            );
        }
    }

    fn lone_node(&mut self) {
        let ring = RingBuilder::new(1).set(&SETTINGS).set(&LONG_SCRIPTS).dev();
        let (node, members) = (
            [(ring.nodes[0].resp, ring.nodes[0].pid)],
            self.scaled(100_000),
        );
        let (mut small, mut large) = (
            Subject::new(&node, 16, 200),
            Subject::new(&node, 17, members),
        );
        if let Some((server, address)) = valkey::start() {
            let mut theirs = Subject::new(&[(address, server.pid())], 17, members);
            for case in cases("collections") {
                self.compare("valkey", [(&mut theirs, case), (&mut large, case)], 1, 2.0);
            }
            let [mut theirs, mut ours] = [(address, server.pid()), node[0]]
                .map(|server| Subject::new(&[server], 18, self.scaled(40_000)));
            // The bounds are the ratios of the release a7ab8ed8.
            let bounds = [2.9, 2.7];
            assert_eq!(cases("scripts").count(), bounds.len());
            for (case, bound) in cases("scripts").zip(bounds) {
                self.compare(
                    "scripts",
                    [(&mut theirs, case), (&mut ours, case)],
                    1,
                    bound,
                );
            }
        }
        for key in 0..80 {
            large.measure(&format!("COPY z z{key}; ZCARD z{key}"), 1);
        }
        large.measure("SETRANGE b 8000000 x", 1);
        for case in [
            "ZSCORE @key @m",
            "ZINCRBY @key 7 @m",
            "SETBIT b @i 1; SETBIT b @i 0",
        ] {
            let sides = [
                (&mut small, &*case.replace("@key", "z")),
                (&mut large, case),
            ];
            self.compare("many", sides, self.scaled(20_000), 3.0);
        }
    }

    /// Judges the median ratio of the second side's cost to that of the first, in alternating rounds.
    fn compare(
        &mut self,
        section: &str,
        mut sides: [(&mut Subject, &str); 2],
        repeats: usize,
        bound: f64,
    ) {
        let name = format!("commands/{section}/{}", sides[1].1);
        if !name.contains(&self.filter) {
            return;
        }
        let round = |_| {
            sides
                .each_mut()
                .map(|(subject, case)| subject.measure(case, repeats))
        };
        let mut rounds = Vec::from_iter((0..if self.is_full { 5 } else { 1 }).map(round));
        rounds.sort_by(|one, other| (one[1] / one[0]).total_cmp(&(other[1] / other[0])));
        let [first, second] = rounds[rounds.len() / 2];
        let line = format!(
            "{name:.90}: {first:.1} and {second:.1} µs, {:.2} times (at most {bound})",
            second / first
        );
        println!("{line}");
        self.misses.extend((second > bound * first).then_some(line));
    }

    fn scaled(&self, count: usize) -> usize {
        if self.is_full { count } else { count / 100 }
    }
}

/// A database whose values have one size.
struct Subject {
    nodes: Vec<(SocketAddr, u32)>,
    /// The number of nodes that get each case.
    gateways: usize,
    database: u8,
    members: usize,
    turn: usize,
}

impl Subject {
    fn new(nodes: &[(SocketAddr, u32)], database: u8, members: usize) -> Self {
        let mut subject = Self {
            nodes: nodes.into(),
            gateways: 1,
            database,
            members,
            turn: 0,
        };
        subject.fill();
        Self {
            gateways: nodes.len(),
            ..subject
        }
    }

    fn fill(&mut self) {
        for command in FILL {
            self.measure(command, 1);
        }
        for _ in 0..self.members.div_ceil(20_000) {
            self.measure(
                &format!(
                    "EVAL for\ti=1,ARGV[1]do\tredis.call('rpush','list',i)end 0 {}",
                    self.members.min(20_000)
                ),
                1,
            );
        }
    }

    /// The microseconds of CPU that all nodes take for one run of a case.
    fn measure(&mut self, case: &str, repeats: usize) -> f64 {
        let (setup, work) = case.split_once(" | ").unwrap_or(("PING", case));
        let pids = Vec::from_iter(self.nodes.iter().map(|it| it.1));
        let cpu = || Cpu::of_all(&pids).expect("the servers run");
        let mut used_s = 0.0;
        for gateway in 0..self.gateways {
            let mut client = Client::dial(self.nodes[gateway].0);
            self.expand(&format!("SELECT {}; {setup}", self.database), 1)
                .run(&mut client);
            let (batch, before) = (self.expand(work, repeats), cpu());
            batch.run(&mut client);
            used_s += cpu().since(&before).as_secs_f64();
        }
        used_s * 1e6 / (repeats * self.gateways) as f64
    }

    fn expand<'a>(&mut self, commands: &'a str, repeats: usize) -> Batch<'a> {
        let mut batch = Batch::default();
        for _ in 0..repeats {
            self.turn += 1;
            for command in commands.split("; ") {
                let words = command.trim_start_matches('!').split(' ');
                let words = Vec::from_iter(words.flat_map(|it| self.words(it)));
                batch
                    .pipeline
                    .add(&Vec::from_iter(words.iter().map(String::as_str)), "");
                batch.commands.push(command);
            }
        }
        batch
    }

    fn words(&self, word: &str) -> Vec<String> {
        let scatter = |number: usize| number * 104_729 % self.members;
        let (all, number) = (0..self.members, scatter(self.turn));
        let (short, long) = (|it| format!("{it:012}"), |it| format!("{it:026}"));
        vec![match word {
            "@M" => return all.map(scatter).map(short).collect(),
            "@S" => return all.map(scatter).map(long).collect(),
            "@H" => return all.flat_map(|it| [short(it), "12345678".into()]).collect(),
            "@Z" => {
                return all
                    .flat_map(|it| [scatter(it).to_string(), short(it)])
                    .collect();
            }
            "@B" => "1".repeat(self.members * 100 / 3),
            "@m" => short(number),
            "@s" => long(number),
            "@i" => number.to_string(),
            "@n" => (10_000_000 + self.turn).to_string(),
            "@most" => (self.members / 10 * 9).to_string(),
            "@key" => format!("z{}", self.turn % 80),
            _ => word.into(),
        }]
    }
}

#[derive(Default)]
struct Batch<'a> {
    pipeline: Pipeline,
    commands: Vec<&'a str>,
}

impl Batch<'_> {
    fn run(&self, client: &mut Client) {
        client
            .send(&self.pipeline.commands)
            .expect("the server reads");
        for command in &self.commands {
            match client.receive().expect(command) {
                Reply::Error(text) => assert!(command.starts_with('!'), "{command}: {text}"),
                _ => assert!(!command.starts_with('!'), "{command} has succeeded"),
            }
        }
    }
}

fn cases(section: &str) -> impl Iterator<Item = &'static str> {
    let (_, rest) = CASES
        .split_once(&format!("[{section}]\n"))
        .expect("a section");
    rest.lines()
        .take_while(|it| !it.is_empty())
        .filter(|it| !it.starts_with('#'))
}

fn expect_all_commands(address: SocketAddr) {
    let all = ["constant", "once", "collections", "linear"]
        .into_iter()
        .flat_map(cases);
    let measured = all
        .filter_map(|it| it.rsplit(" | ").next())
        .flat_map(|it| it.split("; "));
    let mut names =
        BTreeSet::from_iter(measured.filter_map(|it| it.trim_start_matches('!').split(' ').next()));
    // These only close the connection of a web browser.
    names.extend(["HOST:", "POST"]);
    let Ok(Reply::List(mut listed)) = Client::dial(address).ask(&[&["COMMAND", "LIST"]]) else {
        panic!("the node lists no commands");
    };
    listed.retain(|it| !matches!(it, Reply::Text(name) if names.contains(&*name.to_uppercase())));
    assert!(listed.is_empty(), "commands/cases.txt lacks {listed:?}");
}

const CASES: &str = include_str!("commands/cases.txt");
const SETTINGS: [&str; 2] = ["shards=1", "value_max=8MiB"];
const LONG_SCRIPTS: [&str; 2] = ["reach_timeout=5s", "script_time_max=2s"];
const FILL: [&str; 9] = [
    "DEL h s z few list",
    "HSET h @H",
    "SADD s @S",
    "ZADD z @Z",
    "ZUNIONSTORE lex 1 z WEIGHTS 0; ZCARD lex",
    "SET b @B",
    "SADD few @s",
    "SADD few @s",
    "SADD few @s",
];
