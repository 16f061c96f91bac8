//! Cuts a scenario down to some of its loads and subjects.

use super::{Cell, Scenario, ScenarioError};

impl Scenario {
    /// Keeps the named loads and subjects, and the goals that they can measure. If `names` has no
    /// load, all loads stay, and likewise for subjects. A name with `*` at its end stands for all
    /// that begin like it.
    pub(crate) fn keep_only(&mut self, names: &[String]) -> Result<(), ScenarioError> {
        let loads = Vec::from_iter(self.load.iter().map(|it| it.name.clone()));
        let subjects = Vec::from_iter(self.subject.iter().map(|it| it.name.clone()));
        let is_unknown = |name: &&String| !loads.iter().chain(&subjects).any(|it| fits(name, it));
        if let Some(name) = names.iter().find(is_unknown) {
            let (kind, name) = ("load or subject", name.clone());
            return Err(ScenarioError::Unknown { kind, name });
        }
        let (loads, subjects) = (chosen(loads, names), chosen(subjects, names));
        for load in &mut self.load {
            if load.subjects.is_empty() {
                load.subjects.clone_from(&subjects);
            }
            load.subjects.retain(|it| subjects.contains(it));
        }
        self.load
            .retain(|it| loads.contains(&it.name) && !it.subjects.is_empty());
        let takes = |subject: &String| self.load.iter().any(|it| it.subjects.contains(subject));
        self.subject.retain(|it| takes(&it.name));
        let is_measured = |cell: &Cell| {
            let whole = cell.split_kind().map(|(whole, _)| whole.load);
            let mut loads = self.load.iter();
            loads.any(|it| {
                (it.name == cell.load || Some(&it.name) == whole.as_ref())
                    && it.subjects.contains(&self.original(&cell.subject))
            })
        };
        let mut goals = self.goal.clone();
        goals.retain(|goal| std::iter::once(&goal.of).chain(&goal.over).all(is_measured));
        self.goal = goals;
        self.check()
    }
}

/// Those of `all` that `names` has; all of them if it has none.
fn chosen(mut all: Vec<String>, names: &[String]) -> Vec<String> {
    let is_named = |it: &String| names.iter().any(|name| fits(name, it));
    if all.iter().any(is_named) {
        all.retain(is_named);
    }
    all
}

fn fits(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::built_in;

    /// The subjects, the loads and the number of goals that stay.
    fn kept(scenario: &str, names: &[&str]) -> Result<(String, String, usize), ScenarioError> {
        let mut scenario = Scenario::parse(built_in::text(scenario).unwrap()).unwrap();
        scenario.keep_only(&Vec::from_iter(names.iter().map(ToString::to_string)))?;
        let subjects = Vec::from_iter(scenario.subject.into_iter().map(|it| it.name));
        let loads = Vec::from_iter(scenario.load.into_iter().map(|it| it.name));
        Ok((subjects.join(" "), loads.join(" "), scenario.goal.len()))
    }

    #[test]
    fn loads_keep_their_subjects_and_goals() {
        let left = kept("two_shards", &["d1"]).unwrap();
        assert_eq!(left, ("one two".into(), "d1".into(), 1));
        let left = kept("two_shards", &["d1*"]).unwrap();
        assert_eq!(left, ("one two".into(), "d1 d16".into(), 2));
    }

    #[test]
    fn a_goal_goes_with_either_of_its_subjects() {
        let left = kept("two_shards", &["two"]).unwrap();
        assert_eq!(left, ("two".into(), "d1 d16".into(), 0));
    }

    #[test]
    fn an_unknown_name_is_an_error() {
        let error = kept("two_shards", &["d1", "d2"]).unwrap_err().to_string();
        assert_eq!(error, "there is no load or subject called `d2`");
    }
}
