//! The arguments of `loadgen sweep`: those of `churn`, with a list for one of them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Id};
use driver::protocol::dialect::SetupError;
use reporting::curve::Variable;

use super::churn::{ChurnArgs, Spacing};

/// The parsed flags, from which each point gets the arguments of a run.
#[derive(Debug)]
pub(crate) struct SweepArgs(ArgMatches);

impl Args for SweepArgs {
    fn augment_args(command: Command) -> Command {
        let list = |help: &'static str| {
            move |arg: Arg| {
                arg.value_delimiter(',')
                    .action(ArgAction::Append)
                    .help(help)
            }
        };
        ChurnArgs::augment_args(command)
            .mut_arg(
                "rate",
                list("Requests a second, or a list such as 500,1k,2k [default: 500]"),
            )
            .mut_arg(
                "dev",
                list("Start a local ring of this many nodes, or one for each size in a list"),
            )
            .mut_arg("session", list(SESSION))
            .mut_arg("session", |arg| arg.hide_default_value(true))
            .mut_arg("ring", |arg| arg.requires(Resettable::<Id>::Reset))
            .mut_arg("out", |arg| arg.help(OUT))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SweepArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.clone_from(matches);
        Ok(())
    }
}

impl SweepArgs {
    #[must_use]
    pub(crate) fn is_quiet(&self) -> bool {
        self.0.get_flag("quiet")
    }

    pub(crate) fn out(&self) -> Option<PathBuf> {
        self.0.get_one("out").cloned()
    }

    /// The flag that has the list, and its values as they were given.
    pub(crate) fn list(&self) -> Result<(Variable, Vec<String>), SetupError> {
        let values = |variable: Variable| {
            let raw = self.0.get_raw(variable.name()).into_iter().flatten();
            (
                variable,
                Vec::from_iter(raw.map(|it| it.to_string_lossy().trim().to_owned())),
            )
        };
        let all = [Variable::Rate, Variable::Session, Variable::Nodes].map(values);
        let mut lists = all.into_iter().filter(|it| it.1.len() > 1);
        let (Some((variable, values)), None) = (lists.next(), lists.next()) else {
            let why = "give a list for exactly one of --rate, --session and --dev, such as `--session 8s,20s`";
            return Err(SetupError(why.to_owned()));
        };
        let mut seen = BTreeSet::new();
        match values.iter().find(|it| !seen.insert(*it)) {
            Some(twice) => Err(format!(
                "--{} has {twice} twice, but each value has one folder",
                variable.name()
            )
            .into()),
            None => Ok((variable, values)),
        }
    }

    /// The arguments of the run for the value at this place of the list. Its files go into `folder`.
    pub(crate) fn point(
        &self,
        variable: Variable,
        place: usize,
        folder: Option<PathBuf>,
    ) -> Result<ChurnArgs, SetupError> {
        let mut run = ChurnArgs::from_arg_matches(&self.0).map_err(|it| it.to_string())?;
        match variable {
            Variable::Rate => run.load.pace.rate = self.value(variable, place),
            Variable::Session => {
                run.nodes.session = self.value::<Duration>(variable, place).unwrap_or_default();
            }
            Variable::Nodes => run.nodes.dev = self.value(variable, place),
        }
        let has_session = self.0.value_source("session") == Some(ValueSource::CommandLine);
        run.nodes.spacing = match has_session || self.0.contains_id("half_life") {
            true => Spacing::Even,
            false => Spacing::Never,
        };
        let history = run.nodes.history.as_ref().and_then(|it| it.file_name());
        run.nodes.history = folder
            .as_ref()
            .zip(history)
            .map(|(folder, file)| folder.join(file));
        run.load.out = folder;
        run.course()?;
        Ok(run)
    }

    fn value<T: Copy + Send + Sync + 'static>(
        &self,
        variable: Variable,
        place: usize,
    ) -> Option<T> {
        self.0.get_many(variable.name())?.nth(place).copied()
    }
}

const SESSION: &str = "Time for which a node stays, or a list such as 8s,20s. The ends are evenly spaced. \
                       Without it, no node ends";
const OUT: &str =
    "Folder for the page report.html, its plots and curve.json, and for a folder with each run";
