//! Compares this build with another one: every ring of a scenario gets a twin that runs the other
//! build.
//!
//! A ring and its twin take their turns right after each other, so that both meet the machine in
//! the same state. Every load gets a goal that divides the figure of the ring by that of its twin.
//! A scenario may instead have goals of its own that name twins, and then only those take turns.

use std::path::Path;

use super::{Cell, Goal, Load, LoadKind, Scenario, SubjectKind};
use crate::measure::Measure;

impl Scenario {
    /// Adds a twin to every ring, run by the programs in `build`, and goals that compare the two.
    pub(crate) fn put_beside(&mut self, build: &Path) {
        let named = Vec::from_iter(self.absent_twins().cloned());
        for load in self
            .load
            .iter_mut()
            .filter(|it| it.subjects.is_empty() && !named.is_empty())
        {
            load.subjects
                .extend(self.subject.iter().map(|it| it.name.clone()));
        }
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
            let wanted = Vec::from_iter(
                named
                    .iter()
                    .filter(|it| it.subject == twin.name)
                    .map(Cell::whole),
            );
            for load in &mut self.load {
                if wanted.iter().any(|it| it.load == load.name) {
                    load.subjects.push(twin.name.clone());
                } else if named.is_empty() {
                    self.goal.extend(compare(load, &name, &twin.name));
                }
            }
            if named.is_empty() || !wanted.is_empty() {
                self.subject.push(twin);
            }
        }
    }

    /// The cells that goals name, and that only [`Scenario::put_beside`] adds.
    pub(crate) fn absent_twins(&self) -> impl Iterator<Item = &Cell> {
        let cells = self
            .goal
            .iter()
            .flat_map(|it| std::iter::once(&it.of).chain(&it.over));
        cells.filter(|cell| self.subject.iter().all(|it| it.name != cell.subject))
    }

    /// The name of a subject, or for a twin that of its ring.
    pub(super) fn original(&self, name: &str) -> String {
        let is_ring = |ring: &&str| {
            self.subject
                .iter()
                .any(|it| it.name == *ring && it.kind == SubjectKind::Ring)
        };
        let is_subject = self.subject.iter().any(|it| it.name == name);
        name.strip_suffix(SUFFIX)
            .filter(|it| !is_subject && is_ring(it))
            .unwrap_or(name)
            .to_owned()
    }
}

/// Lets a twin take a load if its ring does. Returns the goal that compares the two, in the measure
/// that suits the load.
fn compare(load: &mut Load, subject: &str, twin: &str) -> Option<Goal> {
    if load.subjects.iter().any(|it| it == subject) {
        load.subjects.push(twin.to_owned());
    } else if !load.subjects.is_empty() {
        return None;
    }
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
const SUFFIX: &str = "-beside";

/// This build may cost at most this many times as much as the other one.
const RATIO_MAX: f64 = 1.03;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::built_in;

    #[test]
    fn goals_that_name_twins_choose_their_turns() {
        let goal = r#"
            [[goal]]
            name = "over the other build"
            measure = "rate"
            of = "ring-plain/plain-get-d16"
            over = "ring-local-beside/plain-get-d16"
            "#;
        let mut scenario =
            Scenario::parse(&[built_in::text("valkey").unwrap(), goal].concat()).unwrap();
        scenario.keep_only(&["plain-get-d16".to_owned()]).unwrap();
        let goals = scenario.goal.clone();
        assert_eq!(scenario.absent_twins().count(), 1);
        scenario.put_beside(Path::new("/other"));
        assert_eq!(scenario.absent_twins().count(), 0);
        assert_eq!(scenario.goal, goals);
        let turns = scenario.subjects_of(&scenario.load[0]).map(|it| &it.name);
        let all = [
            "ring-plain",
            "ring-local",
            "ring-local-beside",
            "valkey-replicated",
        ];
        assert_eq!(Vec::from_iter(turns), all);
        assert_eq!(scenario.subject.len(), all.len());
    }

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
            group = "g"
            unpinned = true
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
        let twin = &scenario.subject[4];
        assert!(twin.unpinned && twin.group == scenario.subject[3].group);
        let of_put: Vec<_> = scenario.subjects_of(&scenario.load[1]).collect();
        assert_eq!(of_put.len(), 2);
        let goals: Vec<_> = scenario.goal.iter().map(|it| it.name.as_str()).collect();
        let head = "this build over the other: ";
        let loads = ["node/get", "node/put", "memory/get"];
        assert_eq!(goals, loads.map(|load| format!("{head}{load}")));
    }
}
