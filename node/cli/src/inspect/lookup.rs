//! `chordite lookup`: shows the owner of a key and the way to it. The node does the lookup.

use std::fmt::Write as _;

use clap::Args;
use engine::operators::member::MemberName;
use files::exit::Exit;
use proto::key::Key;
use serde::Deserialize;

use super::ring;
use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::print::count;
use crate::values::key::KeyArgs;
use crate::{admin, print, table};

/// Find the owner of a key
#[derive(Args, Debug)]
pub(crate) struct Lookup {
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    admin: AdminArgs,
    /// Show every virtual node on the way; the lookup then does not use the arc cache
    #[arg(long)]
    trace: bool,
    /// With routing = kademlia: also show the k nodes closest to the key by XOR
    #[arg(long)]
    closest: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Deserialize, Debug)]
struct Answer {
    owner: MemberName,
    #[serde(default)]
    predecessor: Option<MemberName>,
    rpcs: u8,
    timeouts: u8,
    cached: bool,
    #[serde(default)]
    path: Vec<MemberName>,
    elapsed_us: u64,
    rounds: Option<u8>,
    #[serde(default)]
    queries: Vec<Query>,
    #[serde(default)]
    closest: Vec<MemberName>,
}

#[derive(Deserialize, Debug)]
struct Query {
    round: u8,
    node: String,
    bucket: u8,
    outcome: String,
}

impl Lookup {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let key = self.key.key()?.current;
        let answer = ask(&self.admin, &key, self.trace, self.closest)?;
        if self.json {
            print::node_json(admin::parse(&answer)?, "lookup")?;
        } else {
            let mut answer: Answer = admin::parse(&answer)?;
            answer.queries.retain(|_| self.trace);
            print::text(&render(&key, &answer))?;
        }
        Ok(Exit::Ok)
    }
}

/// The owner of `key` and the way to it, as text for people.
pub(crate) fn trace(admin: &AdminArgs, key: &Key) -> Result<String, Failure> {
    Ok(render(key, &admin::parse(&ask(admin, key, true, false)?)?))
}

/// The node's response as JSON. The key is sent as 64 hexadecimal digits, which need no escaping.
fn ask(admin: &AdminArgs, key: &Key, trace: bool, closest: bool) -> Result<String, Failure> {
    let trace = if trace { "&trace=1" } else { "" };
    let closest = if closest { "&closest=1" } else { "" };
    admin.get(&format!("/lookup/{key}?hex=1{trace}{closest}"))
}

fn render(key: &Key, answer: &Answer) -> String {
    let position = key.position().to_string();
    let mut text = format!("position     {}\n", ring::short(&position));
    let _ = writeln!(
        text,
        "owner        {} ({})",
        ring::shown(&answer.owner),
        ring::short(&answer.owner.id)
    );
    if let Some(predecessor) = &answer.predecessor {
        let _ = writeln!(
            text,
            "predecessor  {} ({})",
            ring::shown(predecessor),
            ring::short(&predecessor.id)
        );
    }
    let forwards = answer.rpcs.saturating_sub(1);
    let cached = if answer.cached {
        ", from the arc cache"
    } else {
        ""
    };
    let _ = writeln!(
        text,
        "hops         {} ({}, {}){cached}",
        answer.rpcs,
        count(forwards, "forward"),
        count(answer.timeouts, "timeout"),
    );
    let _ = writeln!(text, "time         {} us", answer.elapsed_us);
    if let Some(rounds) = answer.rounds {
        let _ = writeln!(text, "rounds       {rounds}");
    }
    for (hop, member) in answer.path.iter().enumerate() {
        let _ = writeln!(
            text,
            "{:>4}  {}  {}",
            hop + 1,
            ring::short(&member.id),
            ring::shown(member)
        );
    }
    if !answer.queries.is_empty() {
        let rows = answer.queries.iter().map(|it| {
            [
                it.round.to_string(),
                it.node.clone(),
                it.bucket.to_string(),
                it.outcome.clone(),
            ]
        });
        text.push('\n');
        text += &table::render(["ROUND", "ASKED", "BUCKET", "OUTCOME"], rows);
    }
    if !answer.closest.is_empty() {
        let rows = answer
            .closest
            .iter()
            .map(|it| [it.node.clone(), ring::short(&it.id).to_owned()]);
        text.push('\n');
        text += &table::render(["CLOSEST", "ID"], rows);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_is_shown_hop_by_hop() {
        let json = r#"{"owner":{"id":"ab","node":"a:1","vnode":0},"predecessor":null,
            "rpcs":2,"timeouts":0,"cached":false,"elapsed_us":90,"more":1,
            "path":[{"id":"cd","node":"b:1","vnode":1},{"id":"ab","node":"a:1","vnode":0}]}"#;
        let text = render(&Key::from_name("k"), &admin::parse(json).unwrap());
        assert!(
            text.contains("hops         2 (1 forward, 0 timeouts)\n"),
            "{text}"
        );
        assert!(text.lines().all(|it| it.len() < 64), "{text}");
        assert!(
            text.ends_with("   1  cd  b:1/1\n   2  ab  a:1/0\n"),
            "{text}"
        );
    }
}
