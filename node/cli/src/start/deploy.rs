//! `chordite deploy`: brings the hosts to the state that the folder of `chordite init` describes.
//!
//! A run compares that state ([`wanted`]) with the hosts ([`survey`]), orders the differences into
//! steps ([`plan`]), and carries these out ([`rollout`]). It keeps no record of its progress on this
//! machine: the next run compares again, and so goes on where this one has stopped.

mod consent;
mod facts;
mod majority;
mod package;
mod plan;
mod rollout;
mod ssh;
mod survey;
mod wanted;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use files::exit::Exit;

use self::consent::Consent;
use self::package::Package;
use self::plan::{Step, Survey};
use self::rollout::Rollout;
use self::survey::Site;
use self::wanted::Wanted;
use super::bundle;
use crate::failure::Failure;
use crate::{duration, print};

/// Bring the hosts to the state that the folder of `chordite init` describes, over ssh
///
/// It looks at all hosts, shows its plan, and then installs, starts, reloads, restarts, adds and
/// removes hosts in an order that keeps the ring serving. It stops at the first failure, and the next
/// run goes on from there. It deletes no data, and removes only the hosts of `chordite init --remove`.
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
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Agree to all questions, such as that before a host is removed
    #[arg(short, long)]
    yes: bool,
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
        let wanted = Wanted::read(&self.dir, self.show_password)?;
        let package = Package::read(self.package.as_deref())?;
        let mut site = Site::new(&wanted, &package, self.user.as_deref());
        let mut consent = Consent::new(self.yes);
        let hosts = print::count(wanted.bundles.len() as u64, "host");
        print::text(&format!("Looking at {hosts}.\n"))?;
        let survey = site.survey().map_err(unchanged)?;
        let steps = survey.steps();
        print::text(&show(&steps))?;
        if self.dry_run {
            return Ok(Exit::Ok);
        }
        ask(&steps, &mut consent).map_err(unchanged)?;
        self.roll_out(&mut site, &mut consent, survey, steps)
            .map_err(resumable)?;
        print::text(&format!(
            "\nThe ring has {hosts}, and its replicas are in sync.\n{}\n",
            wanted.urls
        ))?;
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
            let mut rollout = Rollout {
                site,
                consent,
                members: survey.members(),
                patience: self.wait,
            };
            let is_done = take(&steps, &mut rollout)?;
            // Only a ring that runs can tell which hosts it misses.
            if is_done && !survey.ring.members.is_empty() {
                return rollout.await_replicas();
            }
            survey = site.survey()?;
            steps = survey.steps();
            if !steps.is_empty() {
                print::text(&format!("The ring has changed. {}", show(&steps)))?;
                ask(&steps, consent)?;
            }
        }
    }
}

fn show(steps: &[Step]) -> String {
    if steps.is_empty() {
        return "No host needs a change.\n".into();
    }
    let lines: String = steps.iter().map(|it| format!("  {it}\n")).collect();
    format!("The plan:\n{lines}")
}

fn ask(steps: &[Step], consent: &mut Consent) -> Result<(), Failure> {
    let mut questions = steps.iter().filter_map(Step::question);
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
