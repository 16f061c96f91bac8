//! The state of all hosts: for `/ring`, and for the commands that first look at the whole ring.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::cluster::roster::{Fault, Roster};
use engine::operators::member::{HostReport, HostStatus, MissedHost, RingMember};
use files::trust::NOTICE;
use files::utc::{self, wall_clock};
use proto::message::report::Report;
use proto::peer::NodeName;
use serde::Serialize;

use super::{doubt, hosts};
use crate::node::disk_log::HANG_ADVICE;
use crate::node::{NoAnswer, Node, roster};

pub(super) struct Survey {
    pub(super) own: String,
    pub(super) members: Vec<RingMember>,
    /// The reports by host. Silent hosts have none.
    pub(super) reports: BTreeMap<String, Report>,
    exclusion: Option<String>,
    missed: BTreeMap<String, MissedHost>,
}

/// An entry of `/ring`.
#[derive(Serialize)]
pub(super) struct ShownMember {
    #[serde(flatten)]
    member: RingMember,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<ShownHost>,
}

#[derive(Serialize)]
struct ShownHost {
    #[serde(flatten)]
    status: HostStatus,
    #[serde(flatten)]
    report: Option<HostReport>,
}

impl Survey {
    /// Asks all hosts. They also learn which hosts this node knows to be gone.
    pub(super) async fn take(node: &Node) -> Result<Self, NoAnswer> {
        let mut members = hosts(node).await?;
        doubt::add_to(node, &mut members).await;
        let own = node.current().config.advertise.to_string();
        let others = members
            .iter()
            .filter(|it| it.host.is_some() && it.node != own);
        let others = others
            .filter_map(|it| NodeName::parse(&it.node).ok())
            .collect();
        // A node that still reads its log has no roster.
        let reports = roster::reports(node, others).await.unwrap_or_default();
        for RingMember { node, host, .. } in &mut members {
            if let Some(host) = host
                && reports.get(node).is_some_and(|it| it.vitals.is_disk_hung)
            {
                host.state = DISK_HANGS.into();
            }
        }
        let facts = roster::with(node, |it, now| (it.exclusion(now.mono), missed(it)));
        let (exclusion, missed) = facts.await.unwrap_or_default();
        Ok(Self {
            own,
            members,
            reports,
            exclusion,
            missed,
        })
    }

    /// The hosts that have answered as members.
    pub(super) fn hosts(&self) -> BTreeMap<&str, &HostStatus> {
        let members = self.members.iter().filter(|it| it.phase == "member");
        members
            .filter_map(|it| Some((it.node.as_str(), it.host.as_ref()?)))
            .collect()
    }

    /// The hosts that any host misses.
    pub(super) fn down(&self) -> BTreeSet<&NodeName> {
        self.reports.values().flat_map(|it| &it.down).collect()
    }

    /// The hosts that count towards the asked node's majorities and do not answer, forgotten ones too.
    pub(super) async fn absent_voters(&self, node: &Node) -> Result<Vec<NodeName>, NoAnswer> {
        let (mut voters, hosts) = (
            node.input(|core, _| core.group_hosts()).await?,
            self.hosts(),
        );
        voters.retain(|it| !hosts.contains_key(it.as_str()));
        Ok(voters)
    }

    /// The hosts that a majority needs while so many voters are absent.
    pub(super) fn majority(&self, absent: usize) -> usize {
        self.replication().min(self.hosts().len() + absent) / 2 + 1
    }

    /// The number of copies: the largest setting.
    pub(super) fn replication(&self) -> usize {
        self.reports
            .values()
            .map(|it| it.vitals.replication.into())
            .fold(1, usize::max)
    }

    pub(super) fn shown(&self) -> Vec<ShownMember> {
        let (hosts, replication) = (self.hosts(), self.replication());
        let report_of = |host: &String| {
            let report = self.reports.get(host)?;
            let mut shown = HostReport::from(report);
            shown.warnings = warnings(host, report, replication);
            let unreached = shown
                .down
                .iter()
                .filter(|it| hosts.contains_key(it.as_str()));
            shown
                .warnings
                .extend(unreached.map(|it| format!("{host} does not reach {it}")));
            if *host == self.own {
                (shown.exclusion, shown.missed) = (self.exclusion.clone(), self.missed.clone());
            }
            Some(shown)
        };
        let show = |mut member: RingMember| ShownMember {
            host: member.host.take().map(|status| ShownHost {
                status,
                report: report_of(&member.node),
            }),
            member,
        };
        self.members.iter().cloned().map(show).collect()
    }
}

fn missed(roster: &Roster) -> BTreeMap<String, MissedHost> {
    let describe = |(host, fault): (&NodeName, &Fault)| {
        let zone = roster
            .remembered()
            .zones
            .get(host)
            .map(|it| it.as_str().into());
        let obstacle = fault.obstacle().map(String::from);
        (host.to_string(), MissedHost { zone, obstacle })
    };
    roster.down().map(describe).collect()
}

fn warnings(host: &str, Report { vitals, .. }: &Report, replication: usize) -> Vec<String> {
    let mut warnings = Vec::new();
    if vitals.is_disk_hung {
        warnings.push(format!("the disk of {host} hangs: {HANG_ADVICE}"));
    }
    if vitals.is_full {
        warnings.push(format!(
            "{host} is full, and refuses writes: raise its memory_max"
        ));
    }
    if Duration::from_secs(vitals.certificate_end_s) <= wall_clock() + NOTICE {
        let end = utc::show(vitals.certificate_end_s);
        warnings.push(format!(
            "a certificate of {host} is valid only until {end}: renew it"
        ));
    }
    if usize::from(vitals.replication) < replication {
        warnings.push(format!(
            "{host} has replication = {}, and other hosts have {replication}: set the same on all",
            vitals.replication
        ));
    }
    warnings
}

/// A state that only the report of a host tells.
pub(super) const DISK_HANGS: &str = "disk-hangs";
