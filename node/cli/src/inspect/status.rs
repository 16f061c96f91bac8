//! `chordite status`: shows a node as it sees itself. It prints all plain fields of the response,
//! so that a new field needs no change here.

use clap::Args;
use engine::operators::member::RingStatus;
use files::exit::Exit;
use serde_json::{Map, Value};

use super::ring;
use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::print::count;
use crate::{admin, print, table};

/// Show a node: its members, neighbours and peers
#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let answer = self.admin.get("/status")?;
        if self.json {
            print::node_json(admin::parse(&answer)?, "status")?;
        } else {
            print::text(&render(&answer)?)?;
        }
        Ok(Exit::Ok)
    }
}

/// The status as text for people: plain fields, the node's own members, and peers with their round
/// trips.
pub(crate) fn render(answer: &str) -> Result<String, Failure> {
    let status: RingStatus = admin::parse(answer)?;
    let mut all: Map<String, Value> = admin::parse(answer)?;
    let mut text = summary(&Value::Object(all.clone()), &status);
    // The summary has the whole sentence.
    all.remove("shards_advice");
    text.push_str(&facts(&all));
    text.push('\n');
    text.push_str(&ring::render_places(&status.members));
    if let Some(buckets) = all.get("kademlia").and_then(|it| it["buckets"].as_array()) {
        let rows = buckets
            .iter()
            .map(|it| ["bucket", "contacts", "replacements"].map(|field| it[field].to_string()));
        text.push('\n');
        text.push_str(&table::render(["BUCKET", "CONTACTS", "REPLACEMENTS"], rows));
    }
    if !status.peers.is_empty() {
        let rows = status.peers.iter().map(|peer| {
            [
                peer.node.clone(),
                peer.rtt_us.to_string(),
                peer.rto_us.to_string(),
            ]
        });
        text.push('\n');
        text.push_str(&table::render(["PEER", "RTT_US", "RTO_US"], rows));
    }
    Ok(text)
}

/// The answer to the first questions of an operator, and a line for each problem.
fn summary(all: &Value, status: &RingStatus) -> String {
    let text = |name: &str| all[name].as_str().unwrap_or("?");
    let number = |group: &str, name: &str| all[group][name].as_u64().unwrap_or(0);
    let state = if all["is_ready"] == true {
        "ready"
    } else {
        "NOT ready"
    };
    let mut lines = vec![
        format!("{} in the ring {} is {state}.", text("name"), text("ring")),
        format!(
            "It serves {}, stores {} in {} of {} MiB, and has measured {}.",
            count(number("copies", "slots_served"), "slot"),
            count(all["records"].as_u64().unwrap_or(0), "record"),
            number("memory", "store_bytes") >> 20,
            number("memory", "store_bytes_max") >> 20,
            count(status.peers.len() as u64, "peer"),
        ),
    ];
    for (slots, what) in [
        (number("doubt", "slots"), "in doubt"),
        (number("copies", "slots_unserved"), "not served yet"),
        (
            number("copies", "slots_lacking"),
            "with replicas that are not in sync",
        ),
    ] {
        lines.extend((slots > 0).then(|| format!("Slots {what}: {slots}.")));
    }
    lines.extend(all["shards_advice"].as_str().map(|it| format!("{it}.")));
    let down = all["hosts_down"].as_object().into_iter().flatten();
    lines.extend(
        down.map(|(host, why)| format!("{host} is down: {}.", why.as_str().unwrap_or("?"))),
    );
    lines.join("\n") + "\n\n"
}

/// Every number and text in the response, also inside objects, one a line.
fn facts(all: &Map<String, Value>) -> String {
    let mut text = String::new();
    for (name, value) in all {
        match value {
            Value::Array(_) | Value::Null => {}
            Value::Object(parts) => {
                let parts = parts
                    .iter()
                    .map(|(part, value)| (format!("{name}.{part}"), value.clone()));
                text.push_str(&facts(&parts.collect()));
            }
            Value::String(value) => text.push_str(&fact(name, value)),
            value => text.push_str(&fact(name, &value.to_string())),
        }
    }
    text
}

fn fact(name: &str, value: &str) -> String {
    format!("{name:<22}  {value}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_members_and_peers_are_shown() {
        let json = r#"{"name":"a:1","memory":{"store_bytes":7},"clients":2,"epoch":3,"members":[],
            "shards_advice":"Add shards","peers":[{"node":"b:1","rtt_us":5,"rto_us":6}]}"#;
        let text = render(json).unwrap();
        assert!(
            text.starts_with("a:1 in the ring ? is NOT ready.\n"),
            "{text}"
        );
        assert_eq!(text.matches("Add shards").count(), 1, "{text}");
        assert!(text.contains("memory.store_bytes      7\n"), "{text}");
        assert!(
            text.ends_with("PEER  RTT_US  RTO_US\nb:1   5       6\n"),
            "{text}"
        );
    }
}
