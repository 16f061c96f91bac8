//! `chordite deploy`: brings the hosts to the state that the folder of `chordite init` describes.
//!
//! A run compares that state ([`wanted`]) with the hosts ([`survey`]), orders the differences into
//! steps ([`plan`]), and carries these out ([`rollout`]). It keeps no record of its progress: the
//! next run compares again, and so goes on where this one has stopped. Each host remembers what was
//! deployed there ([`record`]), so that a run undoes neither a later one nor a change by hand unasked.

mod changes;
mod comparison;
mod consent;
mod data_folder;
mod ending;
mod facts;
mod fetch;
mod majority;
mod package;
mod plan;
mod record;
mod rollout;
mod site;
mod ssh;
mod staging;
mod survey;
mod wanted;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use files::exit::Exit;
use proto::peer::NodeName;

use self::consent::Consent;
pub(super) use self::fetch::{Fetched, fetch};
use self::package::Package;
use self::plan::{Step, Survey};
use self::rollout::Rollout;
use self::site::Site;
pub(super) use self::ssh::Login;
use self::wanted::Wanted;
use super::{bundle, init};
use crate::failure::Failure;
use crate::{duration, print};

/// Bring the hosts to the state that the folder of `chordite init` describes, over ssh
///
/// It looks at all hosts, shows its plan, and then installs, starts, reloads, restarts, adds and
/// removes hosts in an order that keeps the ring serving. It stops at the first failure, and the next
/// run goes on from there. It deletes no data, and removes only the hosts of `chordite init --remove`.
/// It refuses an outdated copy of the folder, and asks before it undoes a change on a host.
///
/// Once the ring runs, it sets `bootstrap_expect = never` in the bundles, so that hosts with empty
/// disks found no second ring. If most hosts have lost their data, it waits for `chordite accept-loss`.
/// Only the change to `minority = refuse` stops the whole ring, after a question.
#[derive(Args, Debug)]
pub(crate) struct Deploy {
    /// The folder of `chordite init`
    #[arg(long, value_name = "DIR", default_value = bundle::RING_FOLDER)]
    dir: PathBuf,
    /// Install or update from chordite.deb or chordite.tar.gz [default: a host without chordite gets this program]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Log in as this user, who must be root or may use sudo without a password [default: as ssh is configured]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Leave out a host that is down or refuses the login, if every slot keeps its majority. Repeat the flag, or use commas
    #[arg(long, value_name = "HOST", value_parser = init::parse_host, value_delimiter = ',')]
    without: Vec<NodeName>,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Agree to the questions, such as that before a host is removed. Without a terminal, they are refusals otherwise
    #[arg(short, long)]
    yes: bool,
    /// Agree to found a new, empty ring in place of one whose hosts have all lost their data, which --yes does not
    #[arg(long)]
    found: bool,
    /// Give up if the ring is not ready for the next step after this time. A retirement may take longer
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    wait: Duration,
    /// Print the administrator's password in the URLs
    #[arg(long)]
    show_password: bool,
}

impl Deploy {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let unchanged = |failure: Failure| failure.and("nothing was changed");
        let wanted = Wanted::read(self)?;
        let package = Package::read(self.package.as_deref())?;
        let login = Login {
            user: self.user.as_deref(),
            patience: self.wait,
        };
        let mut site = Site::new(&wanted, &package, login);
        let mut consent = Consent::new(self.yes, self.found);
        let hosts = print::count(wanted.bundles.len() as u64, "host");
        let serial = wanted.history.present().serial;
        print::text(&format!(
            "Looking at {hosts}, for serial number {serial}.\n"
        ))?;
        let survey = site.survey().map_err(unchanged)?;
        let steps = survey.plan().map_err(unchanged)?;
        print::text(&show(&survey, &steps))?;
        if self.dry_run {
            return print::text(&survey.ring.warnings).map(|()| Exit::Ok);
        }
        ask(&survey, &steps, &mut consent).map_err(unchanged)?;
        let ending = self
            .roll_out(&mut site, &mut consent, survey, steps)
            .and_then(|()| site.record_end())
            .and_then(|()| ending::text(&mut site));
        print::text(&ending.map_err(resumable)?)?;
        Ok(Exit::Ok)
    }

    fn roll_out(
        &self,
        site: &mut Site<'_>,
        consent: &mut Consent,
        mut survey: Survey,
        mut steps: Vec<Step>,
    ) -> Result<(), Failure> {
        loop {
            site.wanted.store_closing();
            site.record_start()?;
            let mut rollout = Rollout {
                site,
                consent,
                members: survey.reached_members(),
                patience: self.wait,
            };
            let is_done = take(&steps, &mut rollout)?;
            // Only a ring that runs can tell which hosts it misses.
            if is_done && !survey.ring.members.is_empty() {
                rollout.site.wanted.store_run();
                return rollout.await_replicas();
            }
            survey = site.survey()?;
            steps = survey.plan()?;
            if !steps.is_empty() {
                print::text(&format!("The ring has changed. {}", show(&survey, &steps)))?;
                ask(&survey, &steps, consent)?;
            }
        }
    }
}

fn show(survey: &Survey, steps: &[Step]) -> String {
    if steps.is_empty() {
        return "No host needs a change.\n".into();
    }
    let lines: String = steps.iter().map(|it| format!("  {it}\n")).collect();
    format!("The plan:\n{lines}{}", survey.changes)
}

fn ask(survey: &Survey, steps: &[Step], consent: &mut Consent) -> Result<(), Failure> {
    let of_steps = steps.iter().filter_map(Step::question);
    let mut questions = survey.questions.iter().cloned().chain(of_steps);
    questions.try_for_each(|it| consent.ask(&it))
}

/// Returns false if the plan is out of date, and its next step would stop a host that serves.
fn take(steps: &[Step], rollout: &mut Rollout<'_, '_>) -> Result<bool, Failure> {
    for (index, step) in steps.iter().enumerate() {
        if step.stops_outsider() && rollout.site.remote(&step.host).has_joined()? {
            return Ok(false);
        }
        print::text(&format!("[{}/{}] {step}\n", index + 1, steps.len()))?;
        rollout.take(step)?;
    }
    Ok(true)
}

/// Adds the next step. A reader of the output that has gone also ends the run, which is no success.
fn resumable(failure: Failure) -> Failure {
    let failure = match failure.exit {
        Exit::Ok => Failure::new(Exit::Storage, "standard output was closed"),
        _ => failure,
    };
    let next =
        "Correct that, and run `chordite deploy` again with the same flags: it goes on from here.";
    Failure::new(failure.exit, format!("{}\n{next}", failure.message))
}
