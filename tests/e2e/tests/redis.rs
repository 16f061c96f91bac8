//! The Redis protocol with real clients, and the client that other tests use.

mod applications;
mod atomicity;
mod budgets;
mod catching_up;
pub(crate) mod collections;
mod commands;
mod conditions;
mod costs;
mod differential;
mod flush;
mod import;
mod large;
pub(crate) mod libraries;
mod long_replies;
mod many_keys;
mod moves;
pub(crate) mod node_clients;
mod old_maps;
mod one_connection;
mod one_ring;
mod patterns;
mod redis_cluster;
mod redis_errors;
mod redis_py;
mod scan;
mod scripts;
mod sentinel;
mod subscribers;
mod turns;

use std::net::SocketAddr;

use harness::deadline::secs;
use redis::{Connection, Value};

pub(crate) fn connect(address: SocketAddr) -> Connection {
    let client = redis::Client::open(format!("redis://{address}/")).expect("an address");
    let connection = client.get_connection().expect("a connection");
    connection
        .set_read_timeout(Some(secs(20)))
        .expect("a limit");
    connection
}

/// Runs a command that is written in words, and shows the reply.
pub(crate) fn run(connection: &mut Connection, line: &str) -> String {
    let mut words = line.split(' ');
    let mut command = redis::cmd(words.next().expect("a name"));
    for word in words {
        command.arg(if word == "''" { "" } else { word });
    }
    match command.query::<Value>(connection) {
        Ok(value) => show(&value),
        Err(error) => {
            let code = error.code().unwrap_or("ERR");
            format!("{code} {}", error.detail().unwrap_or_default())
        }
    }
}

fn show(value: &Value) -> String {
    match value {
        Value::Nil => "nil".into(),
        Value::Int(number) => number.to_string(),
        Value::BulkString(bytes) => format!("'{}'", bytes.escape_ascii()),
        Value::SimpleString(text) => text.clone(),
        Value::Okay => "OK".into(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(show).collect();
            format!("[{}]", items.join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// Sends the commands that `add` gives for each number below `count`, in pipelines.
pub(crate) fn fill(
    client: &mut redis::Connection,
    count: usize,
    mut add: impl FnMut(&mut redis::Pipeline, usize),
) {
    for first in (0..count).step_by(500) {
        let mut pipeline = redis::pipe();
        (first..count.min(first + 500)).for_each(|number| add(&mut pipeline, number));
        pipeline.exec(client).expect("all are stored");
    }
}
