//! Whole runs against a server that knows enough RESP for GET and SET and can refuse writes.

use super::*;

fn resp_server(answer_set: &'static [u8]) -> String {
    let store = Arc::new(Mutex::new(HashMap::<Vec<u8>, Vec<u8>>::new()));
    serve(move |mut stream| {
        let (mut input, mut buffer) = (Vec::new(), vec![0; 65_536]);
        while let Ok(read @ 1..) = stream.read(&mut buffer) {
            input.extend_from_slice(&buffer[..read]);
            let mut out = Vec::new();
            while let Some((words, used)) = request(&input) {
                input.drain(..used);
                let mut store = store.lock().unwrap();
                match &words[..] {
                    [set, key, value] if set == b"SET" => {
                        store.insert(key.clone(), value.clone());
                        out.extend_from_slice(answer_set);
                    }
                    [get, key] if get == b"GET" => match store.get(key) {
                        Some(value) => {
                            out.extend(format!("${}\r\n", value.len()).into_bytes());
                            out.extend_from_slice(value);
                            out.extend_from_slice(b"\r\n");
                        }
                        None => out.extend_from_slice(b"$-1\r\n"),
                    },
                    [expire, _, _] if expire == b"EXPIRE" => out.extend_from_slice(b":1\r\n"),
                    [info, _] if info == b"INFO" => {
                        out.extend_from_slice(b"-ERR unknown command\r\n");
                    }
                    other => panic!("{other:?}"),
                }
            }
            if stream.write_all(&out).is_err() {
                return;
            }
        }
    })
}

/// Answers the requests of a connection, until `answer` returns `None`.
pub(super) fn converse(
    mut stream: impl Read + Write,
    mut answer: impl FnMut(&[Vec<u8>]) -> Option<String>,
) {
    let (mut input, mut buffer) = (Vec::new(), vec![0; 65_536]);
    while let Ok(read @ 1..) = stream.read(&mut buffer) {
        input.extend_from_slice(&buffer[..read]);
        while let Some((words, used)) = request(&input) {
            input.drain(..used);
            let Some(line) = answer(&words) else { return };
            let _ = stream.write_all(format!("{line}\r\n").as_bytes());
        }
    }
}

/// The answer to `CLUSTER NODES` if `host` serves all slots.
pub(super) fn nodes(host: &str) -> String {
    let line = format!("a {host}@1 master - 0 0 1 connected 0-16383\n");
    format!("${}\r\n{line}", line.len())
}

/// The words of the request at the start of `input` and its length; `None` while it is incomplete.
fn request(input: &[u8]) -> Option<(Vec<Vec<u8>>, usize)> {
    let mut at = 0;
    let number = |mark: u8, at: &mut usize| {
        let line = input
            .get(*at..)?
            .split_inclusive(|byte| *byte == b'\n')
            .next()?;
        let text = std::str::from_utf8(line.strip_suffix(b"\r\n")?).unwrap();
        assert_eq!(text.as_bytes()[0], mark);
        *at += line.len();
        Some(text[1..].parse::<usize>().unwrap())
    };
    let mut words = Vec::new();
    for _ in 0..number(b'*', &mut at)? {
        let length = number(b'$', &mut at)?;
        words.push(input.get(at..at + length)?.to_vec());
        assert_eq!(input.get(at + length..at + length + 2)?, b"\r\n");
        at += length + 2;
    }
    Some((words, at))
}

#[test]
fn values_are_written_and_read_over_resp() {
    let target = resp_server(b"+OK\r\n");
    let summary = summary(&format!(
        "-t {target} --protocol resp -c 3 --depth 16 -w 0 -n 5k --keys 200 --preload \
         --puts 0.5 --value-size 20-3000"
    ));
    let counts = summary.counts;
    assert_eq!((counts.completed, summary.errors_total()), (5_000, 0));
    assert_eq!((counts.wrong, counts.absent, counts.lost), (0, 0, 0));
    assert!((2_000..3_000).contains(&counts.verified), "{counts:?}");
    assert_eq!(summary.protocol, "resp");
}

#[test]
fn refusals_over_resp_are_errors_with_their_words() {
    let target = resp_server(b"-OOM command not allowed\r\n");
    let summary = summary(&format!(
        "-t {target} --protocol resp -c 1 -w 0 -n 50 --keys 10 --puts 1"
    ));
    assert_eq!(summary.error_count("memory_full"), 50);
    let example = summary.errors[0].example.as_deref().unwrap();
    assert!(example.contains("OOM command not allowed"), "{example}");
}

#[test]
fn written_keys_get_a_lifetime_unless_they_are_kept() {
    for (flags, expires) in [
        ("--puts 0.5", Some("3600")),
        ("--incr", Some("0")),
        ("--keep", None),
        ("--ttl 5", None),
    ] {
        let keys = Arc::new(Mutex::new(HashMap::new()));
        let stored = keys.clone();
        let target = serve(move |stream| {
            converse(stream, |words| {
                let (mut keys, key) = (stored.lock().unwrap(), words[1].clone());
                // A write that ends in an error may have been applied.
                let (lifetime, answer) = match &words[0][..] {
                    b"SET" | b"INCR" if key[0] % 2 == 0 => (None, "-TIMEOUT"),
                    b"SET" => (None, "+OK"),
                    b"INCR" => (None, ":1"),
                    b"EXPIRE" => (Some(words[2].clone()), ":1"),
                    _ => return Some("$-1".to_owned()),
                };
                keys.insert(key, lifetime);
                Some(answer.to_owned())
            });
        });
        summary(&format!(
            "-t {target} --protocol resp -w 0 -n 2k --keys 1k {flags}"
        ));
        let (keys, wanted) = (
            keys.lock().unwrap(),
            expires.map(|it| it.as_bytes().to_vec()),
        );
        assert!(
            keys.len() > 100 && keys.values().all(|it| *it == wanted),
            "{flags}"
        );
    }
}

#[test]
fn increments_are_wrong_unless_each_adds_one() {
    for step in [1, 0, 2, -1] {
        let target = serve(move |stream| {
            let mut counters = HashMap::new();
            converse(stream, |words| {
                assert_eq!(words[0], b"INCR");
                let counter = counters.entry(words[1].clone()).or_insert(1_000);
                *counter += step;
                Some(format!(":{counter}"))
            });
        });
        let load = "--protocol resp --incr --keep -c 1 -w 0 -n 200 --keys 5";
        let counts = summary(&format!("-t {target} {load}")).counts;
        let wanted = if step == 1 { (200, 0) } else { (5, 195) };
        assert_eq!((counts.verified, counts.wrong), wanted, "step {step}");
    }
}
