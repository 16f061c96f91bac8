//! Replays the inputs that the fuzzer has kept, each of which takes another path through its target,
//! and adds random ones.

use std::cell::Cell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use files::config::Config;
use harness::binaries::workspace_dir;
use harness::builder::RingBuilder;
use harness::ports;
use harness::random::Dice;
use harness::rounds::sweep;

/// Gives the target all inputs that the fuzzer has kept for it.
fn replay(name: &str, target: impl Fn(&[u8])) {
    let folder = workspace_dir().join("tests/fuzz/corpus").join(name);
    let entries = fs::read_dir(&folder).expect("the corpus is in the repository");
    let mut inputs: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    inputs.sort();
    let mut bytes = 0;
    for input in &inputs {
        let data = fs::read(input).expect("an input");
        println!("{}", input.display());
        target(&data);
        bytes += data.len();
    }
    assert!(inputs.len() >= 10, "{} inputs", inputs.len());
    assert!(bytes < 200 * 1024, "the corpus has grown to {bytes} bytes");
}

/// Gives the target an input for each seed, and prints one that fails.
fn try_seeds(seeds: u64, target: impl Fn(&[u8]), input: impl Fn(&mut Dice) -> Vec<u8>) {
    for seed in 0..seeds {
        let data = input(&mut Dice::new(seed));
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| target(&data))) {
            println!("seed {seed}: {}", data.escape_ascii());
            resume_unwind(panic);
        }
    }
}

#[test]
fn the_corpus_of_the_fuzzer_is_recovered() {
    replay("recovery", sim::fuzz::recovery);
}

#[test]
#[ignore = "long: many runs"]
fn inputs_of_chance_are_recovered() {
    try_seeds(20_000, sim::fuzz::recovery, |dice| {
        let mut data = vec![0; dice.index(120)];
        dice.fill(&mut data);
        data
    });
}

#[test]
fn the_commands_in_the_corpus_are_read_in_any_pieces() {
    replay("requests", |data| {
        let short = with_fewer_lines(data);
        sim::fuzz::requests(sweep(short.as_deref().unwrap_or(data), data));
    });
}

/// The target repeats the tail of some inputs beyond the longest command. If that only adds short inline
/// commands, this returns an input that repeats it beyond the longest line.
fn with_fewer_lines(data: &[u8]) -> Option<Vec<u8>> {
    let [seed, 254 | 255, repeated, bytes @ ..] = data else {
        return None;
    };
    let tail = &bytes[bytes.len().saturating_sub(usize::from(*repeated))..];
    if bytes.starts_with(b"*") || !tail.contains(&b'\n') || tail.trim_ascii().is_empty() {
        return None;
    }
    let lines = tail.repeat(80 * 1024 / tail.len());
    Some([&[*seed, 0][..], bytes, &lines[..]].concat())
}

#[test]
fn commands_of_chance_are_read_in_any_pieces() {
    const PARTS: [&[u8]; 12] = [
        b"*1\r\n",
        b"*2\r\n",
        b"*0\r\n",
        b"$3\r\nGET\r\n",
        b"$1\r\n\n\r\n",
        b"$0\r\n\r\n",
        b"$2\r\n",
        b"GET \"a b\" 'c'",
        b"\r\n",
        b"\n",
        b" ",
        b"\"",
    ];
    try_seeds(50_000, sim::fuzz::requests, |dice| {
        let mut data = vec![dice.roll().to_le_bytes()[0], 0];
        data.extend(parts_of_chance(&PARTS, dice));
        data
    });
}

#[test]
fn http_requests_are_answered_alike_in_any_pieces() {
    const PARTS: [&[u8]; 22] = [
        b"GET /kv/a HTTP/1.1\r\nhost: localhost\r\n",
        b"HEAD /kv/a HTTP/1.1\r\nhost: localhost\r\n",
        b"DELETE /kv/a HTTP/1.1\r\nhost: localhost\r\n",
        b"PUT /kv/a?ttl=1h HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\nabc",
        b"PUT /kv/%61 HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n",
        b"POST /kv/b HTTP/1.1\r\nhost: localhost\r\n",
        b"PUT /kv/b HTTP/1.1\r\nhost: localhost\r\n",
        b"GET /kv/00?hex=1 HTTP/1.1\r\n",
        b"host: elsewhere\r\n",
        b"origin: http://elsewhere\r\n",
        b"authorization: Bearer a\r\n",
        b"if-match: *\r\n",
        b"if-match: \"1\"\r\n",
        b"if-none-match: *\r\n",
        b"expect: 100-continue\r\n",
        b"content-length: 2\r\n",
        b"transfer-encoding: gzip\r\n",
        b"\r\n",
        b"\r\n",
        b"2\r\nab\r\n",
        b"0\r\n\r\n",
        b"ab",
    ];
    let address = format!("127.0.0.1:{}", ports::reserve(1));
    let node = RingBuilder::new(1)
        .set(&[&format!("http_address = {address}")])
        .single();
    let address = address.parse().expect("an address");
    let compared = Cell::new(0);
    let target = |data: &[u8]| {
        compared.set(compared.get() + u32::from(sim::fuzz::pages(address, data)));
    };
    replay("pages", target);
    try_seeds(500, target, |dice| {
        let mut data = vec![dice.roll().to_le_bytes()[0]];
        data.extend(parts_of_chance(&PARTS, dice));
        data
    });
    assert!(compared.get() > 50, "{} compared", compared.get());
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

#[test]
fn messages_with_changed_bytes_survive_a_round_trip() {
    let valid = Cell::new(0);
    let target = |data: &[u8]| valid.set(valid.get() + u32::from(sim::fuzz::frames(data)));
    replay("frames", |message| {
        target(message);
        try_seeds(1000, target, |dice| {
            let mut data = message.to_vec();
            for _ in 0..data.len().min(1 + dice.index(3)) {
                data[dice.index(message.len())] = dice.roll().to_le_bytes()[0] >> dice.below(8);
            }
            data
        });
    });
    assert!(valid.get() > 1000, "{} valid", valid.get());
}

#[test]
fn changed_frames_of_peers_make_no_shard_panic() {
    let stored = Cell::new(0);
    let target = |data: &[u8]| stored.set(stored.get() + sim::fuzz::peers(data));
    replay("peers", target);
    assert!(stored.get() >= 30, "{} writes stored", stored.get());
    try_seeds(sweep(100, 300), target, |dice| {
        let mut data = vec![dice.below(8) as u8, 0, dice.roll().to_le_bytes()[0]];
        for _ in 0..dice.index(25) {
            // A request, a command or a fault, then some frames as they are, a changed one, and all others.
            let [request, frames, how, at, ..] = dice.roll().to_le_bytes();
            let operation = [3, 3, 3, 9, 9, 4][dice.index(6)];
            data.extend([operation, request, 1, frames % 4, 7, how, at]);
            data.extend(&dice.roll().to_le_bytes()[..dice.index(3)]);
            data.extend([1, 255]);
        }
        data
    });
}

#[test]
fn configuration_files_of_chance_are_read_or_refused() {
    // No setting here takes an address, so that no host name is resolved.
    const PARTS: [&[u8]; 18] = [
        b"\n[dht]\n",
        b"\n[gossip]\n",
        b"\ndata_dir = ",
        b"\nmemory_max = ",
        b"\nrequest_deadline = ",
        b"\nrequirepass = ",
        b"\nfsync = interval(",
        b"18446744073709551615",
        b"1",
        b".5",
        b"GiB",
        b"s",
        b")",
        b" ; ",
        b"\"",
        b"~/",
        b"\xc3\xa4",
        b"\n",
    ];
    let accepted = Cell::new(0);
    let target = |data: &[u8]| {
        let is_accepted = sim::fuzz::ini(data, |file| Config::load(Some(file), [], &[]));
        accepted.set(accepted.get() + u32::from(is_accepted));
    };
    replay("ini", target);
    try_seeds(1000, target, |dice| {
        [
            &b"hostkey = key.pem\n[dht]\nhostcert = cert.pem\nca_cert = ca.pem\n"[..],
            &parts_of_chance(&PARTS, dice),
        ]
        .concat()
    });
    assert!(accepted.get() > 50, "{} accepted", accepted.get());
}

/// Some of the parts, and a few random bytes between them.
fn parts_of_chance(parts: &[&[u8]], dice: &mut Dice) -> Vec<u8> {
    let mut data = Vec::new();
    for _ in 0..dice.index(12) {
        match dice.index(parts.len() + 1) {
            it if it == parts.len() => data.push(dice.roll().to_le_bytes()[0]),
            part => data.extend(parts[part]),
        }
    }
    data
}
