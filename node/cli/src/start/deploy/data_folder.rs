//! Decides whether a run may give a node another data folder. On an outdated or empty folder, a
//! stopped ring would start without its latest writes, and say that it is in sync.

use files::config::edit;
use proto::peer::NodeName;

use super::facts::Facts;
use super::ssh::{self, Session};
use crate::failure::Failure;

/// A value of `data_dir`, and what the host has there.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) path: String,
    /// The device and the inode, because two paths may lead to one folder.
    id: Option<String>,
    pub(super) has_data: bool,
}

/// The three sides of the comparison.
pub(super) struct Places {
    pub(super) wanted: Place,
    /// The folder in the host's configuration.
    pub(super) configured: Place,
    /// The folder that the node has open, or else that in the host's record.
    pub(super) used: Place,
    /// Whether the host's configuration may have been changed there.
    pub(super) is_edited: bool,
    pub(super) runs: bool,
}

/// A change of the data folder, to which the operator has to agree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Move {
    pub(super) from: String,
    pub(super) to: String,
    /// Whether the node leaves its values behind, and has to fetch them from the other hosts.
    pub(super) needs_refill: bool,
}

impl Place {
    pub(super) fn look(host: &str, session: &mut Session, path: &str) -> Result<Self, Failure> {
        let reply = session.ask(&["folder", &ssh::word(path)])?;
        let facts = Facts::parse(&reply.or_fail(host, &format!("cannot look at {path}"))?);
        Ok(Self {
            path: path.into(),
            id: facts.text("id").map(Into::into),
            has_data: facts.has("has_data"),
        })
    }

    fn is(&self, other: &Self) -> bool {
        self.path == other.path || self.id.is_some() && self.id == other.id
    }
}

impl Places {
    /// The error is the reason for a refusal.
    pub(super) fn change(&self) -> Result<Option<Move>, String> {
        let (wanted, to) = (&self.wanted, &self.wanted.path);
        let is_configured = self.configured.is(wanted);
        if !is_configured && self.is_edited {
            return Err(format!(
                "it has data_dir = {0}, which this folder has not deployed, and its bundle has {to}. To \
                 keep its data, write `data_dir = {0}` into the bundle. Otherwise move the data while \
                 the node is stopped, and correct /etc/chordite/node.ini",
                self.configured.path
            ));
        }
        // A stopped node may have been moved by hand since the last run, and its bundle has followed.
        let present = match self.runs || is_configured && !wanted.has_data && self.used.has_data {
            true => &self.used,
            false => &self.configured,
        };
        if present.is(wanted) {
            return Ok(None);
        }
        let from = &present.path;
        if present.has_data && wanted.has_data {
            return Err(format!(
                "its bundle changes data_dir from {from} to {to}, and both have data. Stop the node, \
                 make sure that {to} has its latest data, and rename {from}"
            ));
        }
        Ok(Some(Move {
            from: from.clone(),
            to: to.clone(),
            needs_refill: present.has_data || self.runs,
        }))
    }
}

impl Move {
    pub(super) fn question(&self, host: &str) -> String {
        let Self { from, to, .. } = self;
        let effect = match self.needs_refill {
            true => "It fetches its values from the other hosts, and the old folder stays. ",
            false => "",
        };
        format!("{host} changes its data folder from {from} to {to}. {effect}Change it?")
    }
}

/// The `data_dir` of a configuration, which may be broken in other lines.
pub(super) fn path_in(config: &str, name: &NodeName) -> String {
    match edit::value(config, "data_dir") {
        None => format!("data-{}", name.port()),
        Some("") => "none".into(),
        Some(path) => path.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the wanted, the configured and the used folder. `+` has data, and `*` is in use too.
    fn change(places: &str, is_edited: bool) -> String {
        let place = |word: &str| Place {
            path: word[..1].into(),
            id: Some(word[..1].to_lowercase()),
            has_data: word.len() > 1,
        };
        let words = Vec::from_iter(places.split(' '));
        let places = Places {
            wanted: place(words[0]),
            configured: place(words[1]),
            used: place(words[2]),
            is_edited,
            runs: places.contains('*'),
        };
        match places.change() {
            Ok(None) => "same".into(),
            Ok(Some(it)) if it.needs_refill => format!("refill from {}", it.from),
            Ok(Some(it)) => format!("move from {}", it.from),
            Err(_) => "refused".into(),
        }
    }

    #[test]
    fn a_folder_that_was_changed_on_the_host_is_never_changed_back() {
        for places in ["a+ b+ a+", "a b+ a", "a+ b* b*", "a+ b a+"] {
            assert_eq!(change(places, true), "refused", "{places}");
        }
        for followed in ["b+ b+ a+", "b* b* b*", "b b a", "a* A* a*"] {
            assert_eq!(change(followed, true), "same", "{followed}");
        }
    }

    #[test]
    fn a_node_starts_on_no_folder_that_may_be_outdated() {
        for (places, expected) in [
            ("b a* a*", "refill from a"),
            ("b a+ a+", "refill from a"),
            ("b+ a a", "move from a"),
            ("b+ a+ a+", "refused"),
            ("b+ a* a*", "refused"),
            // The host's file names the new folder already, but its node has never used it.
            ("b b a*", "refill from a"),
            ("b b a+", "refill from a"),
            ("b+ b+ a*", "refused"),
        ] {
            assert_eq!(change(places, false), expected, "{places}");
        }
    }
}
