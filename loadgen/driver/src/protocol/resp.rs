//! The client side of RESP, the protocol of redis and valkey, so that the generator can measure
//! these servers too. It sends GET and SET for the same keys and values as in the other protocols.
//!
//! The parser is written by hand, because only five kinds of answer occur and the generator's own
//! CPU time is part of the comparison. Answers arrive in the order of the requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use reporting::RingMode;

use crate::plan::credentials::Credentials;
use crate::plan::{Plan, Target};
use crate::protocol::dialect::{Answer, Body, Dialect, Fault, OnAnswer, Promises, Setup};
use crate::protocol::error_kind::ErrorKind;
use crate::protocol::homes::{self, Call, HostOfSlots};
use crate::protocol::login::{Login, Logins};
use crate::workload::dataset::Dataset;
use crate::workload::{Kind, Request};

struct Resp {
    setup: RespSetup,
    login: Login,
    value: Vec<u8>,
    /// The id of the request that is answered next. Ids count up from 0.
    next_id: u64,
    /// The requests whose answer comes after that of an ASKING.
    announced: VecDeque<u64>,
}

#[derive(Clone)]
pub(crate) struct RespSetup {
    data: Arc<Dataset>,
    ttl_s: u16,
    logins: Logins,
}

impl RespSetup {
    pub(crate) fn new(plan: &Plan, data: &Arc<Dataset>) -> Self {
        Self {
            data: data.clone(),
            ttl_s: plan.data.ttl_s,
            logins: Logins::new(plan, auth),
        }
    }
}

impl Setup for RespSetup {
    fn open(&self, target: &Target) -> Result<Box<dyn Dialect>, Fault> {
        Ok(Box::new(Resp {
            setup: self.clone(),
            login: self.logins.at(target)?,
            value: Vec::new(),
            next_id: 0,
            announced: VecDeque::new(),
        }))
    }

    fn hosts(&self, target: &Target, call: Call) -> Result<Vec<HostOfSlots>, Fault> {
        homes::parse_nodes(&ask_text(
            self.logins.at(target)?,
            call,
            ["CLUSTER", "NODES"],
        )?)
    }

    fn tells_mode(&self) -> bool {
        true
    }

    fn mode(&self, target: &Target, call: Call) -> Result<Promises, Fault> {
        let info = ask_text(self.logins.at(target)?, call, ["INFO", "default"])?;
        let fields = || {
            info.lines()
                .filter_map(|it| it.strip_prefix("chordite_")?.split_once(':'))
        };
        let mode =
            RingMode::from_settings(|name| Some(fields().find(|it| it.0 == name)?.1.to_owned()));
        let number = |name: &str| {
            info.lines()
                .find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok())
        };
        // A restart clears the count, and other hosts have their own ones.
        let has_room = number("used_memory:")
            .zip(number("maxmemory:"))
            .is_some_and(|(used, most)| most == 0 || used < most / 2);
        Ok(Promises {
            mode,
            kept_for: info
                .contains("maxmemory_policy:allkeys-")
                .then_some(Duration::ZERO),
            denies_eviction: has_room && number("evicted_keys:") == Some(0),
        })
    }
}

impl Dialect for Resp {
    fn is_ready(&self) -> bool {
        self.login.is_done()
    }

    fn ask(&mut self, _id: u64, request: &Request, out: &mut Vec<u8>) -> bool {
        let key = self.setup.data.key(request.key);
        match request.kind {
            Kind::Put => {
                let Self { setup, value, .. } = self;
                value.clear();
                let (index, sequence) = (request.key, request.sequence);
                setup.data.value(value, index, sequence, request.bytes);
                set(out, key.as_bytes(), value, setup.ttl_s);
            }
            Kind::Incr => {
                out.extend_from_slice(b"*2\r\n$4\r\nINCR\r\n");
                bulk(out, key.as_bytes());
            }
            Kind::Get | Kind::Lookup(_) | Kind::Echo => {
                out.extend_from_slice(b"*2\r\n$3\r\nGET\r\n");
                bulk(out, key.as_bytes());
            }
        }
        true
    }

    fn expire(&mut self, _id: u64, key: u64, ttl_s: u16, out: &mut Vec<u8>) {
        out.extend_from_slice(b"*3\r\n$6\r\nEXPIRE\r\n");
        bulk(out, self.setup.data.key(key).as_bytes());
        bulk(out, ttl_s.to_string().as_bytes());
    }

    fn announce(&mut self, id: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
        self.announced.push_back(id);
    }

    fn flush(&mut self, out: &mut Vec<u8>) -> bool {
        self.login.flush(out);
        false
    }

    fn receive(&mut self, bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault> {
        let mut used = 0;
        while let Some((body, consumed)) = parse(bytes.get(used..).unwrap_or_default())? {
            used += consumed;
            if self.announced.front() == Some(&self.next_id) {
                // If ASKING is refused, the request itself is redirected again.
                self.announced.pop_front();
            } else if self.is_ready() {
                self.next_id += 1;
                each(Answer::plain(body))?;
            } else {
                self.login.handle_answer(&body)?;
            }
        }
        Ok(used)
    }
}

/// Logs in, and sends a command whose answer is a text.
fn ask_text(mut login: Login, mut call: Call, words: [&str; 2]) -> Result<String, Fault> {
    let mut out = Vec::new();
    login.flush(&mut out);
    out.extend_from_slice(b"*2\r\n");
    words
        .iter()
        .for_each(|word| bulk(&mut out, word.as_bytes()));
    let mut answer = call.exchange(&out)?;
    loop {
        match parse(&answer)? {
            None => answer.extend(call.exchange(b"")?),
            Some((body, used)) if !login.is_done() => {
                login.handle_answer(&body)?;
                answer.drain(..used);
            }
            Some((Body::Value { value, .. }, _)) => {
                return Ok(String::from_utf8_lossy(value).into());
            }
            Some((Body::Failed(_, why), _)) => return Err(Fault::Link(why.to_owned())),
            Some(_) => {
                return Err(Fault::Violation(format!(
                    "an answer that does not fit {}",
                    words[0]
                )));
            }
        }
    }
}

/// `AUTH [user] password`.
fn auth(credentials: &Credentials) -> Vec<u8> {
    let words = 2 + usize::from(credentials.user.is_some());
    let mut out = format!("*{words}\r\n").into_bytes();
    bulk(&mut out, b"AUTH");
    if let Some(user) = &credentials.user {
        bulk(&mut out, user.as_bytes());
    }
    bulk(&mut out, &credentials.password);
    out
}

/// `SET key value`, with `EX seconds` if values have a lifetime.
fn set(out: &mut Vec<u8>, key: &[u8], value: &[u8], ttl_s: u16) {
    let words: &[u8] = if ttl_s == 0 { b"*3\r\n" } else { b"*5\r\n" };
    out.extend_from_slice(words);
    out.extend_from_slice(b"$3\r\nSET\r\n");
    bulk(out, key);
    bulk(out, value);
    if ttl_s > 0 {
        bulk(out, b"EX");
        bulk(out, ttl_s.to_string().as_bytes());
    }
}

fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'$');
    out.extend_from_slice(itoa::Buffer::new().format(bytes.len()).as_bytes());
    out.extend_from_slice(END);
    out.extend_from_slice(bytes);
    out.extend_from_slice(END);
}

/// The answer at the start of `bytes` and its length; `None` while it is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<(Body<'_>, usize)>, Fault> {
    let Some(line_bytes) = bytes.iter().position(|byte| *byte == b'\n') else {
        return if bytes.len() > LINE_BYTES_MAX {
            Err(Fault::violation("a line that is too long"))
        } else {
            Ok(None)
        };
    };
    let (line, rest) = bytes.split_at(line_bytes + 1);
    let Some(line) = line.strip_suffix(END) else {
        return Err(Fault::violation("a line that does not end with CR LF"));
    };
    let whole = |body| Ok(Some((body, line_bytes + 1)));
    match line.split_first() {
        Some((b'+', b"OK")) => whole(Body::Stored(None)),
        Some((b':', digits)) => whole(Body::Count(integer(digits)?)),
        Some((b'-', reason)) => {
            let reason = std::str::from_utf8(reason).unwrap_or("an error that is not valid UTF-8");
            whole(Body::Failed(kind(reason), reason))
        }
        Some((b'$', b"-1")) => whole(Body::Absent {
            key: None,
            route: None,
        }),
        Some((b'$', digits)) => {
            let length = length(digits)?;
            let Some(value) = rest.get(..length + END.len()) else {
                return Ok(None);
            };
            let Some(value) = value.strip_suffix(END) else {
                return Err(Fault::violation("a value that does not end with CR LF"));
            };
            let body = Body::Value {
                key: None,
                value,
                route: None,
            };
            Ok(Some((body, line_bytes + 1 + length + END.len())))
        }
        _ => Err(Fault::violation("an answer that fits no request")),
    }
}

fn integer(digits: &[u8]) -> Result<i64, Fault> {
    let text = std::str::from_utf8(digits).unwrap_or_default();
    text.parse()
        .map_err(|_| Fault::violation("an invalid integer"))
}

fn length(digits: &[u8]) -> Result<usize, Fault> {
    let length = std::str::from_utf8(digits).ok().and_then(|digits| {
        let length: usize = digits.parse().ok()?;
        (length <= BULK_BYTES_MAX).then_some(length)
    });
    length.ok_or_else(|| Fault::violation("an invalid value length"))
}

pub(crate) struct Redirection<'a> {
    pub(crate) host: &'a str,
    /// The host is still importing the slot, and serves the key only after ASKING.
    pub(crate) is_ask: bool,
}

/// Parses the errors `MOVED slot host` and `ASK slot host`.
pub(crate) fn redirection(reason: &str) -> Option<Redirection<'_>> {
    let (code, rest) = reason.split_once(' ')?;
    let (_slot, host) = rest.split_once(' ')?;
    let is_ask = code == "ASK";
    (is_ask || code == "MOVED").then_some(Redirection { host, is_ask })
}

/// Classifies an error by its first word, which redis uses as an error code.
fn kind(reason: &str) -> ErrorKind {
    match reason.split(' ').next() {
        Some("OOM") => ErrorKind::MemoryFull,
        Some("LOADING" | "BUSY" | "TRYAGAIN" | "MISCONF") => ErrorKind::Overloaded,
        Some("NOAUTH" | "NOPERM") => ErrorKind::Forbidden,
        _ => ErrorKind::Invalid,
    }
}

const END: &[u8] = b"\r\n";

/// Far above any real line: answers without a value are a few words long.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// The largest value that redis itself allows.
const BULK_BYTES_MAX: usize = 512 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_arrays_of_bulk_strings() {
        let mut out = Vec::new();
        set(&mut out, b"k\r\n", b"", 0);
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$3\r\nk\r\n\r\n$0\r\n\r\n");
        out.clear();
        set(&mut out, b"k", b"v", 60);
        let with_lifetime = b"*5\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n$2\r\nEX\r\n$2\r\n60\r\n";
        assert_eq!(out, with_lifetime);
    }

    #[test]
    fn answers_are_read_when_they_are_whole() {
        let answers: [(&[u8], &str); 5] = [
            (b":12\r\n", "Count(12)"),
            (b"+OK\r\n", "Stored(None)"),
            (b"$-1\r\n", "Absent { key: None, route: None }"),
            (
                b"$3\r\n\r\n1\r\n",
                "Value { key: None, value: [13, 10, 49], route: None }",
            ),
            (b"-OOM full\r\n", "Failed(MemoryFull, \"OOM full\")"),
        ];
        for (bytes, means) in answers {
            for cut in 0..bytes.len() {
                assert!(parse(&bytes[..cut]).unwrap().is_none(), "{means} at {cut}");
            }
            let more = [bytes, b"+"].concat();
            let (body, used) = parse(&more).unwrap().unwrap();
            assert_eq!((format!("{body:?}").as_str(), used), (means, bytes.len()));
        }
    }

    #[test]
    fn what_is_no_answer_ends_the_connection() {
        for bytes in [
            &b"+PONG\r\n"[..],
            b"*1\r\n",
            b"$x\r\n",
            b":x\r\n",
            b"$-2\r\n",
            b"$99999999999\r\n",
            b"$1\r\nabc",
            b"+OK\n",
            b"\r\n",
        ] {
            assert!(parse(bytes).is_err(), "{}", bytes.escape_ascii());
        }
        assert!(parse(&[b'+'; LINE_BYTES_MAX + 1]).is_err());
    }
}
