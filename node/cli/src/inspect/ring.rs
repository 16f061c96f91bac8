//! `chordite ring`: shows the whole ring as one node sees it, or checks its invariant.

mod check;
mod dot;
mod hosts;
mod reports;
mod share;
mod svg;

use std::collections::BTreeSet;

use clap::Args;
use engine::operators::layout::Layout;
use engine::operators::member::{HostStatus, MemberName, RingMember, advise_on_doubt};
use files::exit::Exit;

pub(crate) use check::{check, is_inside};
pub(crate) use hosts::doubt;
pub(crate) use reports::{parse, survey};
pub(crate) use share::shares;

#[cfg(test)]
pub(crate) use check::tests::member;

pub(crate) use self::reports::Reports;
use crate::admin;
use crate::admin::{AdminArgs, Parameters};
use crate::failure::Failure;
use crate::{print, table, tolerance};

/// Show the hosts of the ring and their members
#[derive(Args, Debug)]
pub(crate) struct Ring {
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object with all members
    #[arg(long, group = "form")]
    json: bool,
    /// Print a graph for Graphviz: `chordite ring --dot | circo -Tsvg > ring.svg`
    #[arg(long, group = "form")]
    dot: bool,
    /// Print a picture: `chordite ring --svg > ring.svg`
    #[arg(long, group = "form")]
    svg: bool,
    /// Check the ring's invariant: exit 0 when it holds, 1 otherwise. Also tell which single host or zone may fail
    #[arg(long, group = "form")]
    check: bool,
    /// Show each member in the table or the graph, also if the hosts have many
    #[arg(long, conflicts_with_all = ["json", "svg", "check"])]
    members: bool,
}

impl Ring {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        if self.json {
            let answer = self.admin.get("/ring")?;
            print::node_json(admin::parse(&answer)?, "members")?;
            return Ok(Exit::Ok);
        }
        let (members, reports) = survey(&self.admin)?;
        if self.check {
            let parameters = self.admin.parameters()?;
            let mut verdict = check(&members, parameters.successors)?;
            if parameters.minority == "refuse" && parameters.difficulty.is_none() {
                verdict.doubt_if_isolated(&members);
            }
            let tolerance = render_tolerance(&members, &reports, &parameters);
            print::text(&format!(
                "{}{verdict}{tolerance}",
                reports.warnings(&members)
            ))?;
            return Ok(if verdict.is_clean() {
                Exit::Ok
            } else {
                Exit::Absent
            });
        }
        print::text(&if self.dot && !self.members && is_crowded(&members) {
            dot::render_hosts(&members)
        } else if self.dot {
            dot::render(&members)
        } else if self.svg {
            svg::render(&members)
        } else if self.members {
            render_members(&members)
        } else {
            render(&members, &reports)
        })?;
        Ok(Exit::Ok)
    }
}

/// Asks a node for the ring, and returns the tables of `chordite ring`.
pub(crate) fn overview(admin: &AdminArgs) -> Result<String, Failure> {
    survey(admin).map(|(members, reports)| render(&members, &reports))
}

fn render(members: &[RingMember], reports: &Reports) -> String {
    let places = if is_crowded(members) {
        hosts::render_shares(members)
    } else {
        render_members(members)
    };
    let mut text = format!("{}\n{places}", hosts::render(members, reports));
    let warnings = reports.warnings(members);
    if !warnings.is_empty() {
        text += &format!("\n{warnings}");
    }
    let (slots, awaited) = doubt(members);
    if slots > 0 {
        text += &format!(
            "\n{}\n",
            advise_on_doubt(
                slots,
                awaited,
                reports.exclusion(),
                reports.running().next().is_none()
            )
        );
    }
    for RingMember { node, host, .. } in members {
        if let Some(slots @ 1..) = host.as_ref().map(|it| it.slots_without_room) {
            text += &format!("\n{node} has no room for {slots} of its slots\n");
        }
    }
    text
}

/// Tells which host or zone may fail. The places of the copies are known only while the ring is whole.
fn render_tolerance(members: &[RingMember], reports: &Reports, parameters: &Parameters) -> String {
    let is_complete = |it: &HostStatus| it.state == "ready" && it.slots_lacking == 0;
    let settled = members
        .iter()
        .filter(|it| it.host.as_ref().is_some_and(is_complete));
    let settled = BTreeSet::from_iter(settled.map(|it| &it.node));
    let is_settled = |it: &RingMember| it.phase == "member" && settled.contains(&it.node);
    if !members.iter().all(is_settled) || !reports.down(members).is_empty() {
        return "Until all hosts are ready and in sync, assume that no further host or zone may fail.\n".into();
    }
    let replication = reports
        .0
        .values()
        .map(|it| it.replication)
        .fold(parameters.replication.max(1), u8::max);
    tolerance::render(&Layout::of(
        members,
        replication.into(),
        parameters.successors,
    ))
}

/// The members of one node: as a table, or as a line if there are many.
pub(crate) fn render_places(members: &[RingMember]) -> String {
    if !is_crowded(members) {
        return render_members(members);
    }
    format!(
        "phases of its members: {}; `chordite ring --members` lists them\n",
        hosts::phases(members)
    )
}

/// Whether the hosts have too many members to show each.
fn is_crowded(members: &[RingMember]) -> bool {
    let hosts: BTreeSet<_> = members.iter().map(|member| &member.node).collect();
    members.len() > 4 * hosts.len()
}

/// A table with one row for each member, in the order of the circle.
fn render_members(members: &[RingMember]) -> String {
    let rows = members.iter().map(|member| {
        [
            short(&member.id).to_owned(),
            shown_name(member),
            member.phase.clone(),
            member
                .predecessor
                .as_ref()
                .map_or_else(|| "-".into(), shown),
            member.successors.first().map_or_else(|| "-".into(), shown),
            member.successors.len().to_string(),
        ]
    });
    table::render(
        ["ID", "MEMBER", "PHASE", "PREDECESSOR", "SUCCESSOR", "LIST"],
        rows,
    )
}

/// The name of a member: `host:port/vnode`.
pub(crate) fn shown(member: &MemberName) -> String {
    format!("{}/{}", member.node, member.vnode)
}

fn shown_name(member: &RingMember) -> String {
    format!("{}/{}", member.node, member.vnode)
}

/// The first eight digits of an id: enough to tell members apart.
pub(crate) fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}
