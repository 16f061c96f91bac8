//! The facts that `host.sh` tells about a host, and a node's view of its ring.

use std::collections::{BTreeMap, BTreeSet};

use files::ca::KEY_FILE;
use proto::peer::NodeName;
use proto::slot::SLOTS;

use super::ssh::Session;
use crate::failure::Failure;
use crate::inspect::ring;

/// The output of `fact` in `host.sh`, by name. It has the host's secrets, and so cannot be printed.
pub(super) struct Facts(BTreeMap<String, String>);

impl Facts {
    pub(super) fn ask(host: &str, session: &mut Session) -> Result<Self, Failure> {
        let reply = session.ask(&["facts"])?;
        Ok(Self::parse(&reply.or_fail(host, "cannot look at it")?))
    }

    pub(super) fn parse(reply: &str) -> Self {
        let fact = |line: &str| {
            let (name, value) = line.split_once(' ').unwrap_or((line, ""));
            Some((name.to_owned(), input::decode(&hex::decode(value).ok()?)))
        };
        Self(reply.lines().filter_map(fact).collect())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// The value without its last line ends.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|it| it.trim_end())
    }

    /// Whether the host has never been in a ring, as far as its files tell.
    pub(super) fn is_new(&self) -> bool {
        !self.has(KEY_FILE) || self.has("is_new")
    }

    /// The version and the revision of a program, as in `0.4.0 (2bee55f5)`.
    pub(super) fn version(&self) -> Option<String> {
        let words = Vec::from_iter(self.text("version")?.split_whitespace());
        Some(match words[..] {
            [_, version, "(revision", revision, ..] => {
                format!("{version} ({})", revision.trim_end_matches([';', ')']))
            }
            _ => words.join(" "),
        })
    }
}

/// The hosts of a ring, as one node sees them.
#[derive(Clone, Default, Debug)]
pub(super) struct View {
    pub(super) members: BTreeSet<NodeName>,
    /// The hosts that are down, or do not answer as members.
    pub(super) missing: BTreeSet<NodeName>,
    /// Whether the members serve every slot.
    pub(super) serves_all: bool,
    /// The warnings of `chordite ring`.
    pub(super) warnings: String,
}

impl View {
    /// Asks the node at this admin address. The inner error is the reason why it cannot tell.
    pub(super) fn ask(session: &mut Session, admin: &str) -> Result<Result<Self, String>, Failure> {
        let reply = session.ask(&["chordite", "ring", "--json", "--node", admin])?;
        Ok(Self::parse(&reply.text).ok_or(reply.text))
    }

    fn parse(json: &str) -> Option<Self> {
        let answer: serde_json::Value = serde_json::from_str(json).ok()?;
        let (members, reports) = ring::parse(&answer["members"].to_string()).ok()?;
        let name = |it: &String| NodeName::parse(it).ok();
        let inside = members.iter().filter(|it| ring::is_inside(it));
        let silent = members.iter().filter(|it| it.phase == "unreachable");
        let missing = silent.map(|it| &it.node).chain(reports.down(&members));
        let hosts = members
            .iter()
            .filter_map(|it| Some((&it.node, it.host.as_ref()?)));
        let hosts = BTreeMap::from_iter(hosts);
        let served = hosts.values().map(|it| it.slots_served);
        let serves_all = served.fold(0, u64::saturating_add) >= SLOTS.into();
        let warnings = reports.warnings(&members);
        let members = BTreeSet::from_iter(inside.filter_map(|it| name(&it.node)));
        let missing = missing.filter_map(name).filter(|it| !members.contains(it));
        Some(Self {
            missing: missing.collect(),
            members,
            serves_all,
            warnings,
        })
    }

    /// The ring that several nodes describe. A node that is cut off sees a smaller one, and so does
    /// not count. Any of several equal parts may be serving, so all of them count.
    pub(super) fn merged(views: &[Self]) -> Self {
        let most = views.iter().map(|it| it.members.len()).max();
        let mut ring = Self::default();
        for view in views.iter().filter(|it| Some(it.members.len()) == most) {
            ring.members.extend(view.members.iter().cloned());
            ring.missing.extend(view.missing.iter().cloned());
            ring.serves_all |= view.serves_all;
            ring.warnings.clone_from(&view.warnings);
        }
        ring.missing.retain(|it| !ring.members.contains(it));
        ring
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &NodeName> {
        self.members.iter().chain(&self.missing)
    }

    pub(super) fn lists(&self, name: &NodeName) -> bool {
        self.hosts().any(|it| it == name)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn name(host: char) -> NodeName {
        NodeName::parse(&format!("{host}:7501")).unwrap()
    }

    pub(crate) fn view(members: &str, missing: &str) -> View {
        View {
            members: members.chars().map(name).collect(),
            missing: missing.chars().map(name).collect(),
            ..View::default()
        }
    }

    #[test]
    fn a_host_that_is_cut_off_is_down_unless_its_part_is_as_large() {
        let ring = View::merged(&[view("c", "ab"), view("ab", "c"), view("", "")]);
        assert_eq!(format!("{ring:?}"), format!("{:?}", view("ab", "c")));
        let ring = View::merged(&[view("a", "bc"), view("b", "ac")]);
        assert_eq!(format!("{ring:?}"), format!("{:?}", view("ab", "c")));
    }
}
