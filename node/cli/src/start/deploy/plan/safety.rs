//! Decides which hosts a ring can spare, and refuses a plan that needs more.

use files::config::{Config, Minority};

use super::{Check, Step, Survey};
use crate::failure::Failure;
use crate::start::deploy::data_folder::Move;
use crate::start::deploy::majority::Majority;

/// The settings that decide how many hosts a ring can spare.
#[derive(Clone, Copy)]
pub(in crate::start::deploy) struct Quorum {
    replication: usize,
    minority: Minority,
    write_quorum_min: usize,
}

impl Quorum {
    pub(in crate::start::deploy) fn of(config: &Config) -> Self {
        Self {
            replication: config.replication.into(),
            minority: config.minority,
            write_quorum_min: config.write_quorum_min.into(),
        }
    }

    /// How many of so many hosts may be down while the ring serves all keys, whichever they are.
    fn spare(self, hosts: usize) -> usize {
        let copies = self.replication.min(hosts);
        let needed = match self.minority {
            Minority::Serve => 1,
            Minority::Refuse => copies / 2 + 1,
        };
        copies.saturating_sub(needed.max(self.write_quorum_min))
    }
}

impl Survey {
    /// The steps, unless they would cost a slot its majority or a ring its data.
    pub(in crate::start::deploy) fn plan(&self) -> Result<Vec<Step>, Failure> {
        let steps = self.steps();
        self.check_absence(&steps)?;
        self.check_moves()?;
        Ok(steps)
    }

    fn check_absence(&self, steps: &[Step]) -> Result<(), Failure> {
        let away = Vec::from_iter(self.left_out.iter().map(String::as_str)).join(", ");
        let refusal = |why: String| Err(Failure::usage(format!("without {away}, {why}")));
        let hosts = self.hosts.len() + self.left_out.len();
        if self.left_out.is_empty() {
            return Ok(());
        }
        if self.ring.members.is_empty() && self.hosts.iter().all(|it| it.is_new) {
            return refusal(
                "no host has been in the ring, and a founding needs all of them".into(),
            );
        }
        if self.majority != Majority::Nothing {
            return refusal(
                "the ring cannot change to minority = refuse, which needs all hosts".into(),
            );
        }
        // A revoked member may still serve, but this run expels it.
        let expelled = self.ring.members.len() - self.members().len();
        let is_risky = self.absent() + expelled > self.quorum.spare(hosts + expelled);
        if self.absent() > 0 && is_risky && (expelled > 0 || !self.ring.serves_all) {
            let remedy = "see docs/OPERATING.md#slots-in-doubt";
            return refusal(format!("slots have no majority; {remedy}"));
        }
        match steps
            .iter()
            .find(|it| it.stop_check() == Some(Check::Never))
        {
            None => Ok(()),
            Some(step) => refusal(format!(
                "slots would lose their majority in this step: {step}. Keep changes that stop a node \
                 for a later run, or replace the missing host with `chordite init --add` and `--remove`"
            )),
        }
    }

    /// The number of hosts that are left out and down, and on whose copies the ring still counts.
    fn absent(&self) -> usize {
        let is_missed = |host: &&String| self.ring.missing.iter().any(|it| it.host() == *host);
        match self.ring.members.is_empty() {
            true => self.left_out.len(),
            false => self.left_out.iter().filter(is_missed).count(),
        }
    }

    /// A node may leave its values behind only while the other hosts serve all of them.
    fn check_moves(&self) -> Result<(), Failure> {
        let can_spare =
            self.majority != Majority::Whole && self.check(self.members().len()) == Check::ToStop;
        for host in &self.hosts {
            if let Some(Move {
                from,
                to,
                needs_refill: true,
            }) = &host.moves
                && !(can_spare && self.ring.members.contains(&host.name))
            {
                return Err(Failure::usage(format!(
                    "{}: its bundle changes data_dir from {from} to {to}, which has none of its data. \
                     Stop the node and move the folder, or write `data_dir = {from}` into the bundle",
                    host.name.host()
                )));
            }
        }
        Ok(())
    }

    /// The condition for stopping one of so many running hosts.
    pub(super) fn check(&self, size: usize) -> Check {
        match self.absent() {
            0 if size >= 3 && self.quorum.spare(size) > 0 => Check::ToStop,
            0 => Check::InSync,
            absent if self.quorum.spare(size + absent) > absent => Check::Spared,
            _ => Check::Never,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Program;
    use super::super::tests::{outline, survey, with_everything_new};
    use super::*;
    use crate::start::deploy::facts::View;
    use crate::start::deploy::facts::tests::view;

    impl Quorum {
        pub(in crate::start::deploy) const fn of_majority(replication: usize) -> Self {
            Self {
                replication,
                minority: Minority::Refuse,
                write_quorum_min: 1,
            }
        }
    }

    fn without(hosts: &str, left_out: &str, ring: View) -> Survey {
        Survey {
            left_out: left_out.chars().map(String::from).collect(),
            ..survey(hosts, "", ring)
        }
    }

    fn refusal(survey: &Survey) -> String {
        survey.plan().err().map(|it| it.message).unwrap_or_default()
    }

    #[test]
    fn a_host_is_left_out_only_while_every_slot_keeps_its_majority() {
        let mut reloaded = without("ab", "c", view("ab", "c"));
        reloaded.hosts[0].difference.changed.push("requirepass");
        reloaded.hosts[1].program = Program::NotStarted;
        assert_eq!(
            (outline(&reloaded), refusal(&reloaded)),
            ("Reload a".into(), String::new())
        );

        let mut restarted = with_everything_new(without("abcd", "e", view("abcd", "e")));
        assert!(refusal(&restarted).contains("would lose their majority in this step: a: "));
        restarted.quorum.replication = 5;
        assert_eq!(refusal(&restarted), "");
        // A host that serves, or that the ring has replaced, takes no copy away.
        for ring in [view("abcd", ""), view("abc", "")] {
            let survey = with_everything_new(without("abc", "d", ring));
            assert!(outline(&survey).ends_with("Restart b!, Restart c!"));
            assert_eq!(refusal(&survey), "");
        }

        let mut expelling = Survey {
            left_out: ["c".to_owned()].into(),
            ..survey("a", "b", view("ab", "c"))
        };
        expelling.leavers[0].is_revoked = true;
        expelling.ring.serves_all = true;
        assert!(refusal(&expelling).contains("slots have no majority"));

        let mut two_down = without("abc", "de", view("abc", "de"));
        assert!(refusal(&two_down).contains("slots have no majority"));
        // Hosts of one zone share no slot.
        two_down.ring.serves_all = true;
        assert_eq!(refusal(&two_down), "");
        assert!(refusal(&without("ab", "c", View::default())).contains("founding"));
    }

    #[test]
    fn a_node_leaves_its_data_behind_only_while_the_others_serve() {
        for (hosts, ring, is_allowed) in [
            ("abc", view("abc", ""), true),
            ("ab", view("ab", ""), false),
            ("abcd", view("bcd", "a"), false),
            ("abc", View::default(), false),
        ] {
            let mut survey = survey(hosts, "", ring);
            survey.hosts[0].moves = Some(Move {
                from: "old".into(),
                to: "new".into(),
                needs_refill: true,
            });
            assert_eq!(survey.plan().is_ok(), is_allowed, "{hosts}");
        }
    }
}
