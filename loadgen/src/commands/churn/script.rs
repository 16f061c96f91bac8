//! Scripts of events: which node ends when, and how, and when new nodes join.
//!
//! ```toml
//! [[event]]
//! at = "10s"         # since the measurement began
//! what = "kill"      # or stop, leave, pause
//! node = 3           # a node's number; without it any member
//! return = "5s"      # until the node comes back; without it the time of --return
//!
//! [[event]]
//! at = "20s"
//! what = "join"      # one more node of `chordite dev`, which stays
//! ```

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum as _;
use reporting::quantity;
use serde::{Deserialize, Deserializer, de};

use crate::commands::fleet::End;

/// An event in a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Event {
    /// The time since the measurement began.
    pub(crate) at: Duration,
    pub(crate) what: What,
}

impl Event {
    /// The event in the words of a report.
    pub(super) fn describe(&self) -> String {
        let at = self.at;
        let What::End { node, end, absence } = self.what else {
            return format!("join at {at:?}");
        };
        let node = node.map_or("any node".to_owned(), |node| format!("node {node}"));
        let [end, _] = end.orders();
        format!("{end} {node} at {at:?}, back after {absence:?}")
    }

    /// The time of its last order, if the ring carries out each one at once.
    pub(super) const fn ends_at(&self) -> Duration {
        match self.what {
            What::End { absence, .. } => self.at.saturating_add(absence),
            What::Join => self.at,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum What {
    End {
        /// The node; `None` means any member.
        node: Option<usize>,
        end: End,
        /// The time until it comes back.
        absence: Duration,
    },
    /// A node that was not there before joins the ring.
    Join,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    event: Vec<Line>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(deserialize_with = "time")]
    at: Duration,
    what: String,
    node: Option<usize>,
    #[serde(rename = "return", default, deserialize_with = "some_time")]
    absence: Option<Duration>,
}

/// Reads the script in a file. Nodes come back after `absence` if an event says nothing else.
pub(crate) fn read(path: &Path, absence: Duration) -> Result<Vec<Event>, String> {
    let text = input::text(path);
    let script = text.map_err(|error| error.to_string());
    let script = script.and_then(|text| parse(&text, absence));
    script.map_err(|why| format!("--script {}: {why}", path.display()))
}

fn parse(text: &str, absence: Duration) -> Result<Vec<Event>, String> {
    let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
    let event = |line: Line| {
        let what = line.what(absence)?;
        Ok(Event { at: line.at, what })
    };
    file.event.into_iter().map(event).collect()
}

impl Line {
    fn what(&self, absence: Duration) -> Result<What, String> {
        if self.what.eq_ignore_ascii_case("join") {
            return match (self.node, self.absence) {
                (None, None) => Ok(What::Join),
                _ => Err("a node that joins has no `node` and no `return`".to_owned()),
            };
        }
        let end = End::from_str(&self.what, true);
        Ok(What::End {
            node: self.node,
            end: end.map_err(|_| {
                let what = &self.what;
                format!("what = {what:?}: it has to be kill, stop, leave, pause or join")
            })?,
            absence: self.absence.unwrap_or(absence),
        })
    }
}

/// Checks that a script fits a ring of so many nodes, and a measurement of this length.
pub(super) fn check(
    events: &[Event],
    nodes: usize,
    may_join: bool,
    length: Option<Duration>,
) -> Result<(), String> {
    for Event { at, what } in events {
        match what {
            What::End {
                node: Some(node), ..
            } if *node >= nodes => {
                return Err(format!(
                    "the event at {at:?} is about node {node}, but the nodes are 0 to {}",
                    nodes - 1
                ));
            }
            What::Join if !may_join => {
                return Err(format!(
                    "the event at {at:?} adds a node, which only works with `chordite dev`"
                ));
            }
            What::End { .. } | What::Join => {}
        }
        if let Some(length) = length.filter(|length| at >= length) {
            return Err(format!(
                "the event at {at:?} is too late: the measurement ends after {length:?}"
            ));
        }
    }
    Ok(())
}

fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let text = match toml::Value::deserialize(from)? {
        toml::Value::String(text) => text,
        seconds => seconds.to_string(),
    };
    quantity::duration(&text).map_err(de::Error::custom)
}

fn some_time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Duration>, D::Error> {
    time(from).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_ends_have_several_spellings() {
        let script = |at, what| {
            parse(
                &format!("[[event]]\nat = {at}\nwhat = '{what}'"),
                Duration::ZERO,
            )
            .unwrap()
        };
        for at in ["90", "90.0", "'1.5min'", "'90 sec'"] {
            assert_eq!(script(at, "KILL"), script("'90s'", "kill"));
        }
    }

    #[test]
    fn a_script_names_times_nodes_and_ends() {
        let second = Duration::from_secs(1);
        let text = "[[event]]\nat = \"10s\"\nwhat = \"kill\"\nnode = 3\nreturn = \"500ms\"\n\
                    [[event]]\nat = \"20s\"\nwhat = \"leave\"\n\
                    [[event]]\nat = \"30s\"\nwhat = \"join\"\n";
        let events = parse(text, second * 7).unwrap();
        let kill = What::End {
            node: Some(3),
            end: End::Kill,
            absence: second / 2,
        };
        let leave = What::End {
            node: None,
            end: End::Leave,
            absence: second * 7,
        };
        let event = |at, what| Event {
            at: second * at,
            what,
        };
        let wanted = [event(10, kill), event(20, leave), event(30, What::Join)];
        assert_eq!(events, wanted);
    }

    #[test]
    fn events_have_to_fit_the_ring_and_the_measurement() {
        let at = Duration::from_secs(5);
        let kill = What::End {
            node: Some(3),
            end: End::Kill,
            absence: Duration::ZERO,
        };
        let event = Event { at, what: kill };
        let length = |seconds| Some(Duration::from_secs(seconds));
        assert_eq!(check(&[event], 4, false, length(6)), Ok(()));
        assert_eq!(check(&[event], 4, false, None), Ok(()));
        let unknown = check(&[event], 3, false, length(6)).unwrap_err();
        assert!(
            unknown.contains("node 3, but the nodes are 0 to 2"),
            "{unknown}"
        );
        assert!(check(&[event], 4, false, length(5)).is_err());
        let what = What::Join;
        let join = Event { at, what };
        assert_eq!(check(&[join], 3, true, length(6)), Ok(()));
        assert!(check(&[join], 3, false, length(6)).is_err());
    }

    #[test]
    fn a_wrong_line_is_shown_with_its_reason() {
        for (line, why) in [
            ("at = \"soon\"\nwhat = \"kill\"", "soon"),
            ("at = \"1s\"\nwhat = \"burn\"", "burn"),
            ("at = \"1s\"\nwhat = \"join\"\nnode = 1", "no `node`"),
            ("at = \"1s\"", "missing field `what`"),
            (
                "at = \"1s\"\nwhat = \"kill\"\nhost = 1",
                "unknown field `host`",
            ),
        ] {
            let error = parse(&format!("[[event]]\n{line}\n"), Duration::ZERO).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
