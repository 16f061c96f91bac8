//! Sends one request on a counter or a lock, and translates its answer for the judge.

use std::io;
use std::net::SocketAddr;

use driver::recording::redis::Client;
use history::Outcome;
use history::judge::Reply;
use http_client::header::{ETAG, HeaderValue};
use http_client::{Bytes, Method, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::commands::fleet::admin::Server;

/// A request over HTTP, which needs the value to have `tag` if there is one. Returns the tag in the
/// answer as well.
pub(super) async fn http(
    server: &Server,
    method: Method,
    key: &str,
    value: Option<u64>,
    tag: Option<HeaderValue>,
) -> (Reply, Option<HeaderValue>) {
    let is_read = method == Method::GET;
    let body = value.map_or_else(Bytes::new, |value| value.to_string().into());
    let key = utf8_percent_encode(key, NON_ALPHANUMERIC);
    let answer = match server.send(method, &format!("/kv/{key}"), tag, body).await {
        Ok(answer) => answer,
        Err(error) => return (failed(&error), None),
    };
    let reply = match answer.status() {
        StatusCode::OK if is_read => Reply::of_value(answer.body()),
        status if status.is_success() => Reply::Done,
        StatusCode::NOT_FOUND => Reply::Absent,
        StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Reply::Unchanged,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE => Reply::Refused,
        status if status.is_client_error() => Reply::Refused,
        _ => Reply::Unknown,
    };
    (reply, answer.headers().get(ETAG).cloned())
}

/// `INCR` in the Redis protocol.
pub(super) async fn incr(server: SocketAddr, key: &str) -> Reply {
    match Client::connect(server, key).await {
        Ok(mut client) => incremented(&client.exchange(&format!("INCR {key}\r\n")).await),
        Err(error) => failed(&error),
    }
}

/// An answer that is not a count becomes a value that no write explains.
fn incremented(outcome: &Outcome) -> Reply {
    match outcome {
        Outcome::Answer(values) => match values[..] {
            [Some(count @ 0..)] => Reply::Value(count.unsigned_abs()),
            _ => Reply::Value(u64::MAX),
        },
        Outcome::Garbled(_) => Reply::Value(u64::MAX),
        Outcome::Refused(_) => Reply::Refused,
        _ => Reply::Unknown,
    }
}

fn failed(error: &io::Error) -> Reply {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Reply::Refused,
        _ => Reply::Unknown,
    }
}
