//! Decides the steps of a run and their order from one look at the hosts. It does no I/O.

mod safety;

use std::collections::BTreeSet;
use std::fmt;

use files::ca::{CA_CERT_FILE, CERT_FILE};
use proto::peer::NodeName;

pub(super) use self::safety::Quorum;
use super::data_folder::Move;
use super::facts::View;
use super::majority::Majority;
use crate::failure::Failure;

pub(super) struct Survey {
    /// The hosts of the folder.
    pub(super) hosts: Vec<Host>,
    pub(super) leavers: Vec<Leaver>,
    /// It has no members if no ring runs.
    pub(super) ring: View,
    /// The hosts of `--without`.
    pub(super) left_out: BTreeSet<String>,
    pub(super) quorum: Quorum,
    /// The old and new values, for the operator.
    pub(super) changes: String,
    /// The questions that belong to no single step.
    pub(super) questions: Vec<String>,
    /// Whether the bundles only join a ring, although theirs has never run.
    pub(super) needs_founder: bool,
    pub(super) majority: Majority,
}

pub(super) struct Host {
    pub(super) name: NodeName,
    /// Whether its node runs, inside the ring or not.
    pub(super) runs: bool,
    /// Whether it has never been in a ring.
    pub(super) is_new: bool,
    pub(super) program: Program,
    pub(super) difference: Difference,
    /// The change of its data folder.
    pub(super) moves: Option<Move>,
    /// Whether it needs `chordite install` even if its files are those of the bundle.
    pub(super) is_unapplied: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Program {
    Current,
    /// The right program is installed, but the node still runs an earlier one.
    NotStarted,
    Replaced {
        old: Option<String>,
        new: String,
    },
}

/// The difference between a bundle and the files on its host.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Difference {
    /// The names of settings and files.
    pub(super) changed: Vec<&'static str>,
    pub(super) needs_restart: bool,
    /// Whether the host stops trusting an authority.
    pub(super) drops_authority: bool,
}

/// A host that `init --remove` has recorded.
pub(super) struct Leaver {
    pub(super) host: String,
    /// `None` if neither the ring nor the host tells the port.
    pub(super) name: Option<NodeName>,
    /// A revoked host is never contacted. The others expel it.
    pub(super) is_revoked: bool,
    /// The reason why the survey has not looked at it.
    pub(super) unreached: Option<Failure>,
    /// Whether an earlier run has told its node to leave.
    pub(super) is_leaving: bool,
    /// Whether its node runs, or would start at the next boot.
    pub(super) is_active: bool,
    /// Whether it may have been in a ring.
    pub(super) has_served: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Step {
    pub(super) host: String,
    pub(super) action: Action,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Update(Program, Check),
    /// Installs the bundle on a host outside the ring, and starts it without waiting.
    Start,
    /// Waits until a started host is ready. Hosts that need each other are all started first.
    AwaitStart,
    /// Waits until a started host has joined a running ring, and has its copies.
    AwaitJoin,
    /// The check applies if the node finds that it needs a restart after all.
    Reload(Vec<&'static str>, Check),
    Restart(Vec<&'static str>, Check),
    /// Like `Reload`, without waiting for a ring that cannot settle before all hosts have their certificates.
    Certify,
    Found,
    Retire(Check),
    Disable,
    Forget(NodeName),
    /// Stops a node for the change to a majority, and notes on its host that an upgrade is due.
    Stop(Check),
    /// Gives the copies their ranks. It needs a question of its own if an earlier run has stopped the ring.
    Upgrade {
        is_resumed: bool,
    },
}

/// The condition for stopping a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Check {
    /// The node is outside the ring, and serves no key.
    None,
    /// `chordite ready --to-stop`.
    ToStop,
    /// The ring is too small to spare a host, so a restart fails requests. The replicas must be in sync.
    InSync,
    /// A host that is left out is down, which `--to-stop` never accepts. Each slot can spare one more
    /// copy, once the running replicas are in sync.
    Spared,
    /// A host that is left out is down, and slots would lose their majority with this one.
    Never,
}

impl Survey {
    /// The members of the ring that this run can ask.
    pub(super) fn reached_members(&self) -> BTreeSet<String> {
        &self.members() - &self.left_out
    }

    /// The members of the ring that can be trusted.
    fn members(&self) -> BTreeSet<String> {
        let hosts = self.ring.members.iter().map(|it| it.host().to_owned());
        let is_revoked = |host: &String| {
            self.leavers
                .iter()
                .any(|it| it.is_revoked && it.host == *host)
        };
        hosts.filter(|it| !is_revoked(it)).collect()
    }

    fn steps(&self) -> Vec<Step> {
        let (mut steps, is_resumed) = match self.majority {
            Majority::Nothing => return self.rolling_steps(),
            Majority::Whole => (self.restart_all(), false),
            Majority::Upgrade => (self.rolling_steps(), true),
        };
        steps.push(self.hosts[0].step(Action::Upgrade { is_resumed }));
        steps
    }

    /// No node starts with the new mode before all nodes with the old one have stopped.
    fn restart_all(&self) -> Vec<Step> {
        let (old, added): (Vec<_>, Vec<_>) = self
            .hosts
            .iter()
            .partition(|it| !it.is_new || self.ring.lists(&it.name));
        // A ring that has never run has yet to be founded.
        if old.is_empty() {
            return self.rolling_steps();
        }
        // A ring that misses a host may never get in sync. It merges its copies after the start.
        let is_whole = old.iter().all(|it| self.ring.members.contains(&it.name));
        let mut steps = Vec::new();
        for host in old.iter().chain(added.iter().filter(|it| it.runs)) {
            let check = match is_whole && steps.is_empty() {
                true => Check::InSync,
                false => Check::None,
            };
            steps.push(host.step(Action::Stop(check)));
        }
        steps.extend(self.hosts.iter().filter_map(|it| it.update(Check::None)));
        steps.extend(old.iter().map(|it| it.step(Action::Start)));
        steps.extend(old.iter().map(|it| it.step(Action::AwaitStart)));
        for host in added {
            steps.extend([Action::Start, Action::AwaitJoin].map(|it| host.step(it)));
        }
        steps
    }

    fn rolling_steps(&self) -> Vec<Step> {
        let (inside, outside): (Vec<_>, Vec<_>) = self
            .hosts
            .iter()
            .partition(|it| self.ring.members.contains(&it.name));
        let (down, added): (Vec<_>, Vec<_>) =
            outside.into_iter().partition(|it| self.comes_first(it));
        let mut steps = Vec::new();

        self.certify(&inside, &down, &mut steps);
        // No node may stop while another one is down, so mending comes first.
        self.mend(&down, &mut steps);
        let mut size = self.members().len() + down.len();

        // An older program may refuse a newer bundle, or a node that has one.
        steps.extend(inside.iter().filter_map(|it| it.update(self.check(size))));
        steps.extend(added.iter().filter_map(|it| it.update(Check::None)));

        // Each added host makes the later restarts and removals safer.
        for host in &added {
            steps.extend(host.needs_start().then(|| host.step(Action::Start)));
            steps.push(host.step(Action::AwaitJoin));
        }
        size += added.len();

        // A retirement may need the new settings of the others, such as more memory.
        steps.extend(inside.iter().filter_map(|it| it.apply(self.check(size))));
        for leaver in self.leavers.iter().filter(|it| self.is_member(it)) {
            let check = if leaver.is_leaving {
                Check::None
            } else {
                self.check(size)
            };
            steps.push(leaver.step(Action::Retire(check)));
            size -= 1;
        }
        steps
    }

    /// A new host comes first too if it takes the place of a dead one, whose copies are missing.
    fn comes_first(&self, host: &Host) -> bool {
        let is_replacing = self.leavers.iter().any(|it| self.gone_name(it).is_some());
        self.ring.members.is_empty() || !host.is_new || self.ring.lists(&host.name) || is_replacing
    }

    /// New certificates come first if a revoked host must lose its links, or if a host that is down may
    /// refuse the old ones.
    fn certify(&self, inside: &[&Host], down: &[&Host], steps: &mut Vec<Step>) {
        let mut revoked = self.leavers.iter().filter(|it| it.is_revoked);
        let is_expelling = revoked.any(|it| self.gone_name(it).is_some());
        for host in inside {
            let has_new = [CERT_FILE, CA_CERT_FILE]
                .iter()
                .any(|it| host.difference.changed.contains(it));
            let is_awaited = has_new && !down.is_empty() && host.program == Program::Current;
            if is_awaited || is_expelling && host.needs_bundle() {
                steps.push(host.step(Action::Certify));
            }
        }
    }

    fn mend(&self, down: &[&Host], steps: &mut Vec<Step>) {
        steps.extend(down.iter().filter_map(|it| it.update(Check::None)));
        let started = down.iter().filter(|it| it.needs_start());
        steps.extend(started.map(|it| it.step(Action::Start)));
        if self.is_unfounded() {
            steps.push(self.hosts[0].step(Action::Found));
        }
        steps.extend(down.iter().map(|it| it.step(Action::AwaitStart)));
        // Without a running ring, the survey cannot tell whether a removed host is still needed.
        if self.ring.members.is_empty() {
            return;
        }
        for leaver in self.leavers.iter().filter(|it| !self.is_member(it)) {
            // No later run looks at a forgotten host, so its unit is disabled before.
            steps.extend(leaver.is_active.then(|| leaver.step(Action::Disable)));
            steps.extend(
                self.gone_name(leaver)
                    .map(|it| leaver.step(Action::Forget(it.clone()))),
            );
        }
    }

    /// A new ring declares all keys absent, so no host may ever have had data.
    fn is_unfounded(&self) -> bool {
        self.needs_founder
            && self.ring.members.is_empty()
            && self.hosts.iter().all(|it| it.is_new)
            && self.leavers.iter().all(|it| !it.has_served)
    }

    fn is_member(&self, leaver: &Leaver) -> bool {
        !leaver.is_revoked
            && leaver
                .name
                .as_ref()
                .is_some_and(|it| self.ring.members.contains(it))
    }

    /// The name of a removed host that the ring still counts on, but that cannot leave by itself.
    fn gone_name<'a>(&self, leaver: &'a Leaver) -> Option<&'a NodeName> {
        leaver
            .name
            .as_ref()
            .filter(|it| self.ring.lists(it) && !self.is_member(leaver))
    }
}

impl Host {
    fn update(&self, check: Check) -> Option<Step> {
        let is_due = match self.program {
            Program::Current => false,
            // `Start` restarts a node that is outside the ring, and a later run one that cannot be spared.
            Program::NotStarted => !matches!(check, Check::None | Check::Never),
            Program::Replaced { .. } => true,
        };
        is_due.then(|| self.step(Action::Update(self.program.clone(), check)))
    }

    fn apply(&self, check: Check) -> Option<Step> {
        let changed = self.difference.changed.clone();
        // A reload would cut the links that were made with that authority, and fail the writes on them.
        let is_gentler = self.difference.drops_authority && check == Check::ToStop;
        self.needs_bundle().then(|| {
            self.step(match self.difference.needs_restart || is_gentler {
                true => Action::Restart(changed, check),
                false => Action::Reload(changed, check),
            })
        })
    }

    fn needs_bundle(&self) -> bool {
        self.is_unapplied || !self.difference.changed.is_empty()
    }

    /// A node that runs as it should may still be reading its log, and is left alone.
    fn needs_start(&self) -> bool {
        !self.runs || self.program != Program::Current || self.needs_bundle()
    }

    fn step(&self, action: Action) -> Step {
        let host = self.name.host().to_owned();
        Step { host, action }
    }
}

impl Leaver {
    fn step(&self, action: Action) -> Step {
        let host = self.host.clone();
        Step { host, action }
    }
}

impl Step {
    /// Whether the step stops a node without a check, because the survey has found it outside the ring.
    pub(super) const fn stops_outsider(&self) -> bool {
        matches!(
            self.action,
            Action::Update(_, Check::None) | Action::Start | Action::Disable
        )
    }

    /// The condition of a step that is known to stop a node.
    const fn stop_check(&self) -> Option<Check> {
        match self.action {
            Action::Update(_, check) | Action::Restart(_, check) | Action::Retire(check) => {
                Some(check)
            }
            _ => None,
        }
    }

    /// The question to which the operator must agree before the run begins.
    pub(super) fn question(&self) -> Option<String> {
        let host = &self.host;
        Some(match self.action {
            Action::Update(_, Check::InSync) | Action::Restart(_, Check::InSync) => OUTAGE.into(),
            Action::Found => FIRST_FOUNDING.into(),
            Action::Retire(_) => format!("Retire {host}, and move its values to the other hosts?"),
            Action::Disable => format!("{host} is outside the ring. Disable its service?"),
            Action::Forget(_) => {
                format!("{host} is down or revoked. Forget it, because it will not come back?")
            }
            Action::Stop(_) => "To change to minority = refuse, the whole ring stops, starts again and is \
                                upgraded. It keeps its data, but requests fail meanwhile, and the upgrade \
                                cannot be undone. Change it?"
                .into(),
            Action::Upgrade { is_resumed: true } => {
                "The change to minority = refuse lacks its upgrade, which cannot be undone. Finish it?".into()
            }
            _ => return None,
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bundle = |changed: &[&str]| match changed {
            [] => "install the bundle again".to_owned(),
            _ => format!("install the bundle ({})", changed.join(", ")),
        };
        let what = match &self.action {
            Action::Update(Program::Replaced { old: None, new }, _) => {
                format!("install chordite {new}")
            }
            Action::Update(
                Program::Replaced {
                    old: Some(old),
                    new,
                },
                check,
            ) => {
                let restart = if *check == Check::None {
                    ""
                } else {
                    ", and restart"
                };
                format!("replace chordite {old} with {new}{restart}")
            }
            Action::Update(..) => "restart with the installed program".into(),
            Action::Start => "install the bundle, and start".into(),
            Action::AwaitStart => "wait until it is ready".into(),
            Action::AwaitJoin => "wait until it has its copies".into(),
            Action::Reload(changed, _) => format!("{}, and reload", bundle(changed)),
            Action::Restart(changed, _) => format!("{}, and restart", bundle(changed)),
            Action::Certify => "install the certificates, and reload".into(),
            Action::Found => "found the ring".into(),
            Action::Retire(_) => "leave the ring, and disable the service".into(),
            Action::Disable => "stop and disable the service".into(),
            Action::Forget(_) => "let the ring forget it".into(),
            Action::Stop(_) => "stop, for the change to minority = refuse".into(),
            Action::Upgrade { .. } => "upgrade the ring".into(),
        };
        write!(f, "{}: {what}", self.host)
    }
}

pub(super) const FIRST_FOUNDING: &str = "No host has been in a ring yet. Found a new, empty one?";
pub(super) const OUTAGE: &str =
    "This ring cannot spare a host, so requests fail while one restarts. Restart nevertheless?";

#[cfg(test)]
mod tests {
    use super::super::facts::tests::{name, view};
    use super::*;

    /// The members run. The hosts that the ring does not list are new.
    pub(super) fn survey(hosts: &str, removed: &str, ring: View) -> Survey {
        let host = |letter| Host {
            name: name(letter),
            runs: ring.members.contains(&name(letter)),
            is_new: !ring.lists(&name(letter)),
            program: Program::Current,
            difference: Difference::default(),
            moves: None,
            is_unapplied: false,
        };
        let leaver = |letter: char| Leaver {
            host: letter.into(),
            name: Some(name(letter)),
            is_revoked: false,
            unreached: None,
            is_leaving: false,
            is_active: ring.members.contains(&name(letter)),
            has_served: true,
        };
        Survey {
            hosts: hosts.chars().map(host).collect(),
            leavers: removed.chars().map(leaver).collect(),
            ring,
            left_out: BTreeSet::new(),
            quorum: Quorum::of_majority(3),
            changes: String::new(),
            questions: Vec::new(),
            needs_founder: true,
            majority: Majority::Nothing,
        }
    }

    pub(super) fn with_everything_new(mut survey: Survey) -> Survey {
        for host in &mut survey.hosts {
            host.program = Program::Replaced {
                old: None,
                new: "2".into(),
            };
            host.difference = Difference {
                changed: vec!["shards"],
                needs_restart: true,
                drops_authority: false,
            };
        }
        survey
    }

    /// The steps as `Action host`, with `!` for the check before a stop, and `?` for a question.
    pub(super) fn outline(survey: &Survey) -> String {
        let word = |step: &Step| {
            let action = format!("{:?}", step.action);
            let check = if action.ends_with("ToStop)") { "!" } else { "" };
            let question = step.question().map_or("", |_| "?");
            let action = action.split(['(', ' ']).next().unwrap();
            format!("{action} {}{check}{question}", step.host)
        };
        Vec::from_iter(survey.steps().iter().map(word)).join(", ")
    }

    #[test]
    fn a_ring_that_is_as_it_should_be_needs_no_step() {
        assert_eq!(outline(&survey("abc", "d", view("abc", ""))), "");
    }

    #[test]
    fn down_hosts_come_first_then_programs_then_additions_then_bundles_then_removals() {
        assert_eq!(
            outline(&with_everything_new(survey("abce", "d", view("abd", "c")))),
            "Update c, Start c, AwaitStart c, Update a!, Update b!, Update e, Start e, AwaitJoin e, Restart a!, \
             Restart b!, Retire d!?"
        );
    }

    #[test]
    fn a_dead_host_is_replaced_before_any_other_one_stops() {
        let mut survey = with_everything_new(survey("abd", "c", view("ab", "c")));
        survey.leavers[0].is_active = true;
        assert_eq!(
            outline(&survey),
            "Update d, Start d, AwaitStart d, Disable c?, Forget c?, Update a!, Update b!, Restart a!, \
             Restart b!"
        );
    }

    #[test]
    fn a_revoked_member_is_expelled_first_and_never_asked_to_leave() {
        let mut survey = survey("abc", "d", view("abcd", ""));
        survey.leavers[0].is_revoked = true;
        survey.leavers[0].is_active = false;
        for host in &mut survey.hosts[1..] {
            host.difference.changed.push("ca.pem");
        }
        assert_eq!(
            outline(&survey),
            "Certify b, Certify c, Forget d?, Reload b!, Reload c!"
        );
    }

    #[test]
    fn no_host_is_retired_before_the_one_that_an_earlier_run_has_started_has_joined() {
        let mut survey = survey("abd", "c", view("abc", ""));
        survey.hosts[2].runs = true;
        assert_eq!(outline(&survey), "AwaitJoin d, Retire c!?");
    }

    #[test]
    fn renewed_certificates_come_before_the_start_of_a_host_that_refuses_the_old_ones() {
        let mut survey = survey("abc", "", view("ab", "c"));
        survey.hosts[0].difference.changed.push("cert.pem");
        assert_eq!(
            outline(&survey),
            "Certify a, Start c, AwaitStart c, Reload a!"
        );
    }

    #[test]
    fn a_ring_that_cannot_spare_a_host_restarts_after_a_question() {
        assert_eq!(
            outline(&with_everything_new(survey("abc", "", view("ab", "")))),
            "Update a?, Update b?, Update c, Start c, AwaitJoin c, Restart a!, Restart b!"
        );
        let mut few_copies = survey("abc", "", view("abc", ""));
        few_copies.quorum = Quorum::of_majority(2);
        few_copies.hosts[0].program = Program::NotStarted;
        few_copies.hosts[1].is_unapplied = true;
        assert_eq!(outline(&few_copies), "Update a?, Reload b");
    }

    #[test]
    fn an_authority_is_dropped_with_a_restart_if_the_ring_can_spare_the_host() {
        for (hosts, step) in [("abc", "Restart a!"), ("ab", "Reload a")] {
            let mut survey = survey(hosts, "", view(hosts, ""));
            survey.hosts[0].difference.changed.push("ca.pem");
            survey.hosts[0].difference.drops_authority = true;
            assert_eq!(outline(&survey), step);
        }
    }

    #[test]
    fn no_host_starts_with_a_majority_before_all_have_stopped() {
        let rest = "Start a, Start b, AwaitStart a, AwaitStart b, Start c, AwaitJoin c, Upgrade a";
        for ring in [view("ab", ""), view("a", "b")] {
            let mut survey = survey("abc", "", ring);
            survey.majority = Majority::Whole;
            assert_eq!(outline(&survey), format!("Stop a?, Stop b?, {rest}"));
            let questions = survey.steps().into_iter().filter_map(|it| it.question());
            assert_eq!(BTreeSet::from_iter(questions).len(), 1);
        }
        let mut resumed = survey("ab", "", view("a", "b"));
        resumed.majority = Majority::Upgrade;
        assert_eq!(outline(&resumed), "Start b, AwaitStart b, Upgrade a?");
    }

    #[test]
    fn a_ring_is_founded_only_if_no_host_has_ever_served() {
        let mut new = survey("ab", "", View::default());
        assert_eq!(
            outline(&new),
            "Start a, Start b, Found a?, AwaitStart a, AwaitStart b"
        );
        let waiting = "Start a, Start b, AwaitStart a, AwaitStart b";
        new.hosts[1].is_new = false;
        assert_eq!(outline(&new), waiting);
        assert_eq!(outline(&survey("ab", "c", View::default())), waiting);
    }
}
