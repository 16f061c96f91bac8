//! The reports of the hosts in `/ring`: their limits, their warnings, and the hosts that they miss.

use std::collections::{BTreeMap, BTreeSet};

use engine::operators::member::{HostReport, MissedHost, RingMember};
use serde::Deserialize;

use crate::admin;
use crate::admin::AdminArgs;
use crate::failure::Failure;

#[derive(Default)]
pub(crate) struct Reports(pub(super) BTreeMap<String, HostReport>);

#[derive(Deserialize)]
struct Member {
    node: String,
    host: Option<Host>,
}

#[derive(Deserialize)]
struct Host {
    #[serde(flatten)]
    report: Option<HostReport>,
}

/// All members in the order of the circle, and the reports of their hosts.
pub(crate) fn survey(admin: &AdminArgs) -> Result<(Vec<RingMember>, Reports), Failure> {
    parse(&admin.get("/ring")?)
}

/// Reads the answer of `/ring`.
pub(crate) fn parse(answer: &str) -> Result<(Vec<RingMember>, Reports), Failure> {
    let mut members: Vec<RingMember> = admin::parse(answer)?;
    members.sort_by(|a, b| a.id.cmp(&b.id));
    let reports = admin::parse::<Vec<Member>>(answer)?.into_iter();
    let reports = reports.filter_map(|it| Some((it.node, it.host?.report?)));
    Ok((members, Reports(reports.collect())))
}

impl Reports {
    /// The missed hosts that do not answer the asked node as members either.
    pub(crate) fn down(&self, members: &[RingMember]) -> BTreeSet<&String> {
        let mut down = BTreeSet::from_iter(self.0.values().flat_map(|it| &it.down));
        for member in members.iter().filter(|it| super::is_inside(it)) {
            down.remove(&member.node);
        }
        down
    }

    /// The copies that are left of each value, and those that it should have, if too few hosts run for all.
    /// No host counts these as lacking, because it has nowhere to send them.
    pub(super) fn copies_left(&self, members: &[RingMember]) -> Option<(usize, usize)> {
        let running = BTreeSet::from_iter(
            members
                .iter()
                .filter(|it| super::is_inside(it))
                .map(|it| &it.node),
        )
        .len();
        let replication = self
            .0
            .values()
            .map(|it| usize::from(it.replication))
            .max()?;
        let wanted = replication.min(running + self.down(members).len());
        (running < wanted).then_some((running, wanted))
    }

    /// Why running hosts may serve without the asked one.
    pub(crate) fn exclusion(&self) -> Option<&str> {
        self.0.values().find_map(|it| it.exclusion.as_deref())
    }

    /// The asked node's facts about a host that is down.
    pub(super) fn missed(&self, host: &str) -> Option<&MissedHost> {
        self.0.values().find_map(|it| it.missed.get(host))
    }

    /// The hosts that run although they count as down, each with the words that follow "it runs, but".
    pub(crate) fn running(&self) -> impl Iterator<Item = (&str, &str)> {
        let missed = self.0.values().flat_map(|it| &it.missed);
        missed.filter_map(|(host, it)| Some((host.as_str(), it.obstacle.as_deref()?)))
    }

    fn advise(&self, host: &str) -> String {
        let obstacle = self.missed(host).and_then(|it| it.obstacle.as_ref());
        match (obstacle, self.exclusion()) {
            (_, Some(_)) => format!("{host} is down for this node"),
            (Some(why), None) => {
                format!("{host} is down: it runs, but {why}; see `chordite status` on that host")
            }
            (None, None) => format!(
                "{host} is down: start or reconnect it; if it is gone for good, run `chordite forget {host}` and add a new host"
            ),
        }
    }

    /// A line for each host that is down, and for each warning.
    pub(crate) fn warnings(&self, members: &[RingMember]) -> String {
        let down = self.down(members).into_iter().map(|host| self.advise(host));
        let others = self
            .0
            .values()
            .flat_map(|it| it.exclusion.iter().chain(&it.warnings));
        let copies = self
            .copies_left(members)
            .map(|(left, wanted)| format!("values have only {left} of {wanted} copies left"));
        down.chain(copies)
            .chain(others.cloned())
            .map(|it| format!("warning: {it}\n"))
            .collect()
    }
}
