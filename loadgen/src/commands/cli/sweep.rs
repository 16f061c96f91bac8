//! The arguments of `loadgen sweep`: those of `churn`, with a list for one of them or for a setting of the nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Id, value_parser};
use driver::protocol::dialect::SetupError;
use reporting::curve::Variable;
use reporting::quantity::duration;

use super::churn::{ChurnArgs, Spacing};

/// The parsed flags, from which each point gets the arguments of a run.
#[derive(Debug)]
pub(crate) struct SweepArgs(ArgMatches);

/// One run of a sweep.
pub(crate) struct Step {
    pub(crate) value: String,
    /// The name of its folder.
    pub(crate) name: String,
    pub(crate) arguments: ChurnArgs,
}

impl Args for SweepArgs {
    fn augment_args(command: Command) -> Command {
        let list = |help: &'static str| {
            move |arg: Arg| {
                arg.value_delimiter(',')
                    .action(ArgAction::Append)
                    .help(help)
            }
        };
        let vary = Arg::new("vary").long("vary").value_name("KEY=LIST");
        let rounds = Arg::new("rounds").long("rounds").value_name("COUNT");
        let rounds = rounds.value_parser(value_parser!(u16).range(1..=1_000));
        let command = command
            .arg(
                vary.value_parser(setting)
                    .conflicts_with("identity")
                    .help(VARY),
            )
            .arg(rounds.default_value("1").help(ROUNDS));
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
            .mut_arg("session", |arg| {
                arg.value_parser(session).hide_default_value(true)
            })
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

    /// The variable and all runs, whose folders lie in `out`. Each round has all values, so that a change in the
    /// machine's speed affects them alike.
    pub(crate) fn steps(&self, out: &Path) -> Result<(Variable, Vec<Step>), SetupError> {
        let (variable, values) = self.list()?;
        let rounds: u16 = *self.0.get_one("rounds").expect("it has a default");
        let mut steps = Vec::new();
        for round in 0..rounds {
            for (place, value) in values.iter().enumerate() {
                let name = match rounds {
                    1 => variable.folder(value),
                    _ => format!("{}-round-{}", variable.folder(value), round + 1),
                };
                let mut arguments = self.point(&variable, place, out.join(&name))?;
                let seed = &mut arguments.load.pace.seed;
                *seed = seed.wrapping_add(round.into());
                let value = value.clone();
                steps.push(Step {
                    value,
                    name,
                    arguments,
                });
            }
        }
        Ok((variable, steps))
    }

    /// The variable that has the list, and its values as they were given.
    fn list(&self) -> Result<(Variable, Vec<String>), SetupError> {
        let values = |variable: Variable| {
            let raw = self.0.get_raw(variable.name()).into_iter().flatten();
            (
                variable,
                Vec::from_iter(raw.map(|it| it.to_string_lossy().trim().to_owned())),
            )
        };
        let flags = [Variable::Rate, Variable::Session, Variable::Nodes].map(values);
        let setting = self.0.get_one::<(String, Vec<String>)>("vary").cloned();
        let setting = setting.map(|(key, values)| {
            let variable = Variable::Setting {
                key,
                values: values.clone(),
            };
            (variable, values)
        });
        let mut lists = flags.into_iter().chain(setting).filter(|it| it.1.len() > 1);
        let (Some((variable, values)), None) = (lists.next(), lists.next()) else {
            let why = "give a list for exactly one of --rate, --session, --dev and --vary, such as `--session 8s,20s`";
            return Err(SetupError(why.to_owned()));
        };
        let is_given = |flag| self.0.value_source(flag).is_some();
        if let Some((key, flag)) = SETTERS
            .iter()
            .find(|it| it.0 == variable.name() && is_given(it.1))
        {
            return Err(format!(
                "--{flag} would override each value of --vary {key}, so leave it out"
            )
            .into());
        }
        let mut folders = BTreeMap::new();
        for value in &values {
            if let Some(other) = folders.insert(variable.folder(value), value) {
                let (flag, folder) = (
                    flag(&variable, &format!("{other},{value}")),
                    variable.folder(value),
                );
                return Err(format!(
                    "{flag}: both values would have the folder {folder}, so leave one out"
                )
                .into());
            }
        }
        Ok((variable, values))
    }

    /// The arguments of the run for the value at this place of the list. Its files go into `folder`.
    fn point(
        &self,
        variable: &Variable,
        place: usize,
        folder: PathBuf,
    ) -> Result<ChurnArgs, SetupError> {
        let mut run = ChurnArgs::from_arg_matches(&self.0).map_err(|it| it.to_string())?;
        match variable {
            Variable::Rate => run.load.pace.rate = self.value(variable, place),
            Variable::Session => {
                run.nodes.session = self.value::<Duration>(variable, place).unwrap_or_default();
            }
            Variable::Nodes => run.nodes.dev = self.value(variable, place),
            Variable::Setting { key, values } => {
                run.nodes.settings.push(format!("{key}={}", values[place]));
            }
        }
        let has_session = self.0.value_source("session") == Some(ValueSource::CommandLine);
        run.nodes.spacing = match has_session || self.0.contains_id("half_life") {
            true => Spacing::Even,
            false => Spacing::Never,
        };
        let history = run.nodes.history.as_ref().and_then(|it| it.file_name());
        run.nodes.history = history.map(|file| folder.join(file));
        (run.load.out, run.load.meters_nodes) = (Some(folder), true);
        Ok(run)
    }

    fn value<T: Copy + Send + Sync + 'static>(
        &self,
        variable: &Variable,
        place: usize,
    ) -> Option<T> {
        self.0.get_many(variable.name())?.nth(place).copied()
    }
}

/// The variable with a value, as on the command line.
pub(crate) fn flag(variable: &Variable, value: &str) -> String {
    match variable {
        Variable::Setting { key, .. } => format!("--vary {key}={value}"),
        Variable::Rate | Variable::Session | Variable::Nodes => {
            format!("--{} {value}", variable.name())
        }
    }
}

/// A session of `none` is so long that no node ends.
fn session(text: &str) -> Result<Duration, String> {
    match text.trim() {
        "none" => Ok(Duration::MAX / 2),
        _ => duration(text).map_err(|why| format!("{why}, nor `none`")),
    }
}

/// The key and the values of `--vary`. The nodes' own program checks them.
fn setting(text: &str) -> Result<(String, Vec<String>), &'static str> {
    let (key, list) = text.split_once('=').unwrap_or_default();
    let values = Vec::from_iter(list.split(',').map(|it| it.trim().to_owned()));
    let key = key.trim().to_ascii_lowercase();
    if key.is_empty() || values.len() < 2 {
        return Err("give a key and two values or more, such as stabilize_interval=250ms,1s");
    }
    if key == "requirepass" || key.starts_with("encryption") && !key.ends_with("_file") {
        return Err("the report would publish these secrets, so give one of them with --set");
    }
    Ok((key, values))
}

/// The settings that a flag of their own sets after all others.
const SETTERS: [(&str, &str); 3] = [
    ("delay", "delay"),
    ("delay_jitter", "jitter"),
    ("partition_file", "partition"),
];

const VARY: &str = "A configuration key of the nodes of --dev with a list of values, such as \
                    `stabilize_interval=250ms,1s,4s`";
const ROUNDS: &str = "Measure each value so many times, each round with the next --seed. The plots show the \
                      median, and the range as error bars";
const SESSION: &str = "Time for which a node stays, or a list such as none,20s,8s. The ends are evenly spaced. \
                       With `none` or without this flag, no node ends";
const OUT: &str = "Folder for the page report.html, its plots and curve.json, and for a folder with each run. It \
                   must have no earlier results";

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::cli::{Cli, Command, Nodes};

    fn steps(arguments: &str) -> Vec<Step> {
        let words = ["loadgen", "sweep"].into_iter().chain(arguments.split(' '));
        match Cli::try_parse_from(words).unwrap().command {
            Command::Sweep(sweep) => sweep.steps(Path::new("out")).unwrap().1,
            other => panic!("{other:?} is not `sweep`"),
        }
    }

    #[test]
    fn each_round_has_all_values_on_the_ring_of_the_next_seed() {
        let steps = steps("--dev 3 --set zone=x --vary zone=a,b --rounds 2 --seed 7");
        let runs = steps.iter().map(|step| match step.arguments.nodes() {
            Nodes::Dev(ring) => format!("{} {} {}", step.name, ring.seed, ring.flags.join(" ")),
            other => panic!("{other:?} is no new ring"),
        });
        let wanted = [
            "zone-a-round-1 7 --set=zone=x --set=zone=a",
            "zone-b-round-1 7 --set=zone=x --set=zone=b",
            "zone-a-round-2 8 --set=zone=x --set=zone=a",
            "zone-b-round-2 8 --set=zone=x --set=zone=b",
        ];
        assert_eq!(Vec::from_iter(runs), wanted);
    }

    #[test]
    fn a_point_without_an_end_plans_no_churn() {
        let steps = steps("--dev 3 --session none,1000h,5s --replace");
        let courses = steps
            .iter()
            .map(|it| it.arguments.agenda(3).unwrap().describe(&[]));
        let churn = "3 times kill, every 3.3s, back after 5s; each time as a new node";
        assert_eq!(Vec::from_iter(courses), ["none", "none", churn]);
    }
}
