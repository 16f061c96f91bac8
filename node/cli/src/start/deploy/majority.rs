//! Decides whether a run changes a ring that merges to `minority = refuse`.
//!
//! That change is never a rolling one: each changed host would be locked out, and the last old one
//! would take all writes alone.

use files::config::{Config, Minority};
use serde_json::Value;

use super::facts::View;
use super::plan::Leaver;
use crate::failure::Failure;

/// The part of the change that is still to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Majority {
    Nothing,
    /// The stop of all hosts, their start, and the upgrade.
    Whole,
    /// An earlier run has ended between the stop and the upgrade.
    Upgrade,
}

/// The facts of a survey on which the change depends.
pub(super) struct Modes<'a> {
    pub(super) wanted: &'a Config,
    /// The status of each member.
    pub(super) running: &'a [Value],
    /// The configurations on the hosts. They may be newer than the settings of the running nodes.
    pub(super) installed: &'a [&'a Config],
    pub(super) is_upgrade_due: bool,
}

impl Modes<'_> {
    pub(super) fn change(&self, ring: &View, leavers: &[Leaver]) -> Result<Majority, Failure> {
        if self.wanted.minority == Minority::Serve {
            return Ok(Majority::Nothing);
        }
        // A stopped node whose file names no mode may have `serve` from its data folder.
        let may_merge = |it: &&Config| it.minority == Minority::Serve || !it.is_named("minority");
        let merges = match self.running {
            [] => self.wanted.is_named("minority") && self.installed.iter().any(may_merge),
            running => running.iter().any(|it| it["minority"] == "serve"),
        };
        if !merges {
            return Ok(match self.is_upgrade_due {
                true => Majority::Upgrade,
                false => Majority::Nothing,
            });
        }
        if !self.wanted.is_named("minority") {
            return Err(Failure::usage(
                "the ring runs with minority = serve, and the bundles name no mode: run `chordite init \
                 --update` with `--set minority=serve` or `--set minority=refuse`",
            ));
        }
        match self.obstacle(ring, leavers) {
            None => Ok(Majority::Whole),
            Some((why, step)) => Err(Failure::usage(format!(
                "the ring cannot change to minority = refuse, because {why}: run `chordite init --update \
                 --set minority=serve` and deploy{step}, and change the mode afterwards"
            ))),
        }
    }

    /// The reason against the change, and the step that removes it beside a deploy.
    fn obstacle(&self, ring: &View, leavers: &[Leaver]) -> Option<(String, &'static str)> {
        let is_present =
            |it: &&Leaver| it.is_active || it.name.as_ref().is_some_and(|name| ring.lists(name));
        if let Some(leaver) = leavers.iter().find(is_present) {
            return Some((format!("{} has not left it yet", leaver.host), ""));
        }
        let is_in_memory = self.installed.iter().any(|it| it.data_dir.is_none());
        if is_in_memory && !self.running.is_empty() {
            return Some(("a stop would lose the values of nodes in memory".into(), ""));
        }
        let has_format_2 = |it: &Value| it["format"].as_u64().is_none_or(|format| format < 3);
        (self.running.iter().any(has_format_2)).then(|| {
            (
                "it has format 2".into(),
                ", run `chordite upgrade` on a host",
            )
        })
    }
}
