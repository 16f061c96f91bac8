//! The client side of memcached's text protocol: `get` and `set` of the same keys and values as in
//! the other protocols.
//!
//! Keys are written in hexadecimal, because they may not contain blanks or control characters.
//! Answers arrive in the order of the requests.

use std::io::Write as _;
use std::sync::Arc;

use crate::plan::credentials::Credentials;
use crate::plan::{Plan, Target};
use crate::protocol::dialect::{Answer, Body, Dialect, Fault, OnAnswer, Setup};
use crate::protocol::error_kind::ErrorKind;
use crate::protocol::login::{Login, Logins};
use crate::workload::dataset::Dataset;
use crate::workload::{Kind, Request};

struct Memcached {
    setup: MemcachedSetup,
    login: Login,
    value: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct MemcachedSetup {
    data: Arc<Dataset>,
    ttl_s: u16,
    logins: Logins,
}

impl MemcachedSetup {
    pub(crate) fn new(plan: &Plan, data: &Arc<Dataset>) -> Self {
        Self {
            data: data.clone(),
            ttl_s: plan.data.ttl_s,
            logins: Logins::new(plan, auth),
        }
    }
}

impl Setup for MemcachedSetup {
    fn open(&self, target: &Target) -> Result<Box<dyn Dialect>, Fault> {
        Ok(Box::new(Memcached {
            setup: self.clone(),
            login: self.logins.at(target)?,
            value: Vec::new(),
        }))
    }
}

impl Dialect for Memcached {
    fn is_ready(&self) -> bool {
        self.login.is_done()
    }

    fn ask(&mut self, _id: u64, request: &Request, out: &mut Vec<u8>) -> bool {
        let Self { setup, value, .. } = self;
        match request.kind {
            Kind::Put => {
                value.clear();
                let (index, sequence) = (request.key, request.sequence);
                setup.data.value(value, index, sequence, request.bytes);
                out.extend_from_slice(b"set ");
                name(out, &setup.data, request.key);
                // Writing into memory cannot fail.
                let _ = write!(out, " 0 {} {}\r\n", setup.ttl_s, value.len());
                out.extend_from_slice(value);
            }
            Kind::Incr => unreachable!("a checked plan has INCR only over RESP"),
            Kind::Get | Kind::Lookup(_) | Kind::Echo => {
                out.extend_from_slice(b"get ");
                name(out, &setup.data, request.key);
            }
        }
        out.extend_from_slice(LINE_END);
        true
    }

    fn expire(&mut self, _id: u64, key: u64, ttl_s: u16, out: &mut Vec<u8>) {
        out.extend_from_slice(b"touch ");
        name(out, &self.setup.data, key);
        // Writing into memory cannot fail.
        let _ = write!(out, " {ttl_s}\r\n");
    }

    fn flush(&mut self, out: &mut Vec<u8>) -> bool {
        self.login.flush(out);
        false
    }

    fn receive(&mut self, bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault> {
        let mut used = 0;
        while let Some((body, consumed)) = parse(bytes.get(used..).unwrap_or_default())? {
            used += consumed;
            if self.is_ready() {
                each(Answer::plain(body))?;
            } else {
                self.login.handle_answer(&body)?;
            }
        }
        Ok(used)
    }
}

/// A server with an auth file takes the user and the password as the value of the first `set`.
fn auth(credentials: &Credentials) -> Vec<u8> {
    let user = credentials.user.as_deref().unwrap_or_default();
    let bytes = user.len() + 1 + credentials.password.len();
    let head = format!("set auth 0 0 {bytes}\r\n{user} ");
    [head.as_bytes(), &credentials.password, LINE_END].concat()
}

fn name(out: &mut Vec<u8>, data: &Dataset, index: u64) {
    match data.prefix {
        Some(_) => out.extend_from_slice(data.key(index).as_bytes()),
        None => digits(out, data.key(index).as_bytes()),
    }
}

fn digits(out: &mut Vec<u8>, key: &[u8]) {
    for byte in key {
        let [high, low] = [byte >> 4, byte & 15];
        out.extend([high, low].map(|digit| HEX[usize::from(digit)]));
    }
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
    let line = line
        .strip_suffix(LINE_END)
        .and_then(|line| std::str::from_utf8(line).ok());
    let line = line.ok_or_else(|| Fault::violation("a line that is not text ending with CR LF"))?;
    let body = match line {
        "STORED" | "TOUCHED" => Body::Stored(None),
        "END" | "NOT_FOUND" => Body::Absent {
            key: None,
            route: None,
        },
        _ if line.starts_with("VALUE ") => return value(line, rest, line_bytes + 1),
        _ if line.starts_with("SERVER_ERROR out of memory") => {
            Body::Failed(ErrorKind::MemoryFull, line)
        }
        _ if ["SERVER_ERROR ", "CLIENT_ERROR ", "ERROR", "NOT_STORED"]
            .iter()
            .any(|word| line.starts_with(word)) =>
        {
            Body::Failed(ErrorKind::Invalid, line)
        }
        _ => return Err(Fault::violation("an answer that fits neither get nor set")),
    };
    Ok(Some((body, line_bytes + 1)))
}

/// Parses `VALUE key flags length`, the value and `END`.
fn value<'a>(
    line: &str,
    rest: &'a [u8],
    head_bytes: usize,
) -> Result<Option<(Body<'a>, usize)>, Fault> {
    let length = line
        .split(' ')
        .nth(3)
        .and_then(|length| length.parse().ok());
    let length: usize = length
        .filter(|length| *length <= VALUE_BYTES_MAX)
        .ok_or_else(|| Fault::violation("an invalid value length"))?;
    let Some(framed) = rest.get(..length + VALUE_END.len()) else {
        return Ok(None);
    };
    let Some(value) = framed.strip_suffix(VALUE_END) else {
        return Err(Fault::violation("a value that does not end with END"));
    };
    let body = Body::Value {
        key: None,
        value,
        route: None,
    };
    Ok(Some((body, head_bytes + framed.len())))
}

const HEX: &[u8; 16] = b"0123456789abcdef";
const LINE_END: &[u8] = b"\r\n";
const VALUE_END: &[u8] = b"\r\nEND\r\n";

/// Far above any real line: answers without a value are a few words long.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// More than memcached can be configured to hold.
const VALUE_BYTES_MAX: usize = 1024 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_hexadecimal() {
        let mut out = Vec::new();
        digits(&mut out, &[0, 0x9a, 0xff]);
        assert_eq!(out, b"009aff");
    }

    #[test]
    fn answers_are_read_when_they_are_whole() {
        let answers: [(&[u8], &str); 4] = [
            (b"STORED\r\n", "Stored(None)"),
            (b"END\r\n", "Absent { key: None, route: None }"),
            (
                b"VALUE ab 0 3\r\n\r\n1\r\nEND\r\n",
                "Value { key: None, value: [13, 10, 49], route: None }",
            ),
            (
                b"SERVER_ERROR out of memory storing object\r\n",
                "Failed(MemoryFull, \"SERVER_ERROR out of memory storing object\")",
            ),
        ];
        for (bytes, means) in answers {
            for cut in 0..bytes.len() {
                assert!(parse(&bytes[..cut]).unwrap().is_none(), "{means} at {cut}");
            }
            let more = [bytes, b"E"].concat();
            let (body, used) = parse(&more).unwrap().unwrap();
            assert_eq!((format!("{body:?}").as_str(), used), (means, bytes.len()));
        }
    }

    #[test]
    fn what_is_no_answer_ends_the_connection() {
        for bytes in [
            &b"HELLO\r\n"[..],
            b"VALUE a 0 x\r\n",
            b"VALUE a 0\r\n",
            b"VALUE a 0 99999999999\r\n",
            b"VALUE a 0 1\r\nabcdefgh",
            b"END\n",
            b"\xff\r\n",
        ] {
            assert!(parse(bytes).is_err(), "{}", bytes.escape_ascii());
        }
        assert!(parse(&[b'E'; LINE_BYTES_MAX + 1]).is_err());
    }

    #[test]
    fn the_login_is_a_set_of_user_and_password() {
        let credentials = Credentials {
            user: Some("ann".to_owned()),
            password: b"pw".to_vec(),
        };
        assert_eq!(auth(&credentials), b"set auth 0 0 6\r\nann pw\r\n");
    }
}
