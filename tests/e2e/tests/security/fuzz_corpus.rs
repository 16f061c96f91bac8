//! Replays the inputs that the fuzzer has kept, each of which takes another path through recovery,
//! the reader of Redis commands or the HTTP server, and adds random ones.

use std::cell::Cell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use harness::binaries::workspace_dir;
use harness::ports;
use harness::random::Dice;
use harness::serve::Serve;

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
fn inputs_of_chance_are_recovered() {
    try_seeds(20_000, sim::fuzz::recovery, |dice| {
        let mut data = vec![0; dice.index(120)];
        dice.fill(&mut data);
        data
    });
}

#[test]
fn the_commands_in_the_corpus_are_read_in_any_pieces() {
    replay("requests", sim::fuzz::requests);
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
    let node = Serve::single("pages", &[&format!("http_address = {address}")]);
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
