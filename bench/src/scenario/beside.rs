//! Compares this build with another one: every ring of a scenario gets a twin that runs the other
//! build.
//!
//! A ring and its twin take their turns right after each other, so that both meet the machine in
//! the same state. Every load gets a goal that divides the figure of the ring by that of its twin.

use std::path::Path;

use super::{Cell, Goal, Load, LoadKind, Scenario, SubjectKind};
use crate::measure::Measure;

impl Scenario {
    /// Adds a twin to every ring, run by the programs in `build`, and goals that compare the two.
    pub fn put_beside(&mut self, build: &Path) {
        let alone = std::mem::take(&mut self.subject);
        for subject in alone {
            let is_ring = subject.kind == SubjectKind::Ring && subject.build.is_none();
            let mut twin = subject.clone();
            self.subject.push(subject);
            if !is_ring {
                continue;
            }
            let name = std::mem::take(&mut twin.name);
            twin.name = format!("{name}{SUFFIX}");
            twin.build = Some(build.to_owned());
            for load in &mut self.load {
                let is_named = load.subjects.contains(&name);
                if is_named {
                    load.subjects.push(twin.name.clone());
                }
                if is_named || load.subjects.is_empty() {
                    self.goal.extend(comparison(load, &name, &twin.name));
                }
            }
            self.subject.push(twin);
        }
    }
}

/// The goal that compares a ring with its twin, in the measure that suits the load.
fn comparison(load: &Load, subject: &str, twin: &str) -> Option<Goal> {
    let (measure, at_most) = match load.kind {
        LoadKind::Requests => (Measure::CpuPerRequest, Some(RATIO_MAX)),
        LoadKind::Fill => (Measure::ResidentOverhead, Some(RATIO_MAX)),
        LoadKind::Idle => (Measure::ServerCpuShare, None),
        LoadKind::Restart => (Measure::StartSeconds, None),
        LoadKind::Replace => (Measure::RepairSeconds, None),
        LoadKind::Disk | LoadKind::Churn | LoadKind::Overload => return None,
    };
    let cell = |subject: &str| Cell {
        subject: subject.to_owned(),
        load: load.name.clone(),
    };
    Some(Goal {
        name: format!("this build over the other: {subject}/{}", load.name),
        measure,
        of: cell(subject),
        over: Some(cell(twin)),
        at_most,
        at_least: None,
    })
}

/// The end of a twin's name.
pub(super) const SUFFIX: &str = "-beside";

/// This build may cost at most this many times as much as the other one.
const RATIO_MAX: f64 = 1.03;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ring_has_a_twin_beside_it_and_a_goal_for_each_of_its_loads() {
        let mut scenario = Scenario::parse(
            r#"
            name = "x"
            about = "y"
            [[subject]]
            name = "echo"
            kind = "echo"
            [[subject]]
            name = "node"
            kind = "ring"
            [[subject]]
            name = "memory"
            kind = "ring"
            [[load]]
            name = "get"
            [[load]]
            name = "put"
            subjects = ["node"]
            "#,
        )
        .unwrap();
        scenario.put_beside(Path::new("/other"));
        let names: Vec<_> = scenario.subject.iter().map(|it| it.name.as_str()).collect();
        let all = ["echo", "node", "node-beside", "memory", "memory-beside"];
        assert_eq!(names, all);
        let builds = scenario.subject.iter().map(|it| it.build.is_some());
        assert_eq!(
            builds.collect::<Vec<_>>(),
            [false, false, true, false, true]
        );
        let of_put: Vec<_> = scenario.subjects_of(&scenario.load[1]).collect();
        assert_eq!(of_put.len(), 2);
        let goals: Vec<_> = scenario.goal.iter().map(|it| it.name.as_str()).collect();
        let head = "this build over the other: ";
        let loads = ["node/get", "node/put", "memory/get"];
        assert_eq!(goals, loads.map(|load| format!("{head}{load}")));
    }
}
