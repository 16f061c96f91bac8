//! The command line: parses the arguments, runs the command and turns its result into an exit code.
//! Code below this file never ends the process; only clap does, with 2, when the arguments are
//! wrong.
//!
//! The folders group the commands as the help does. The files beside them serve all commands.
//! Loops over records are in `chordite-data`, which the quick tier optimises.

mod address;
mod admin;
mod allocator;
mod background;
mod certificates;
mod change;
mod duration;
mod endpoint;
mod failure;
mod help;
mod http;
mod inspect;
mod listener;
mod pages;
mod print;
mod recover;
mod signals;
mod start;
mod table;
mod tolerance;
mod values;
mod wait;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use files::exit::Exit;

pub use allocator::avoid_large_huge_pages;
use certificates::{ca, keygen};
use change::{forget, leave, reload, upgrade};
use failure::Failure;
use inspect::{doctor, lookup, ready, ring, status, top};
use recover::{accept_loss, backup, load, wal};
use start::{deploy, dev, found, init, install, serve};
use values::{access, keys, shell};

/// Runs the command that the arguments of the process name. `--version` shows `revision`.
pub fn run(revision: &str) -> ExitCode {
    let command = Cli::command().long_version(long_version(revision));
    let matches = help::grouped(command.clone()).try_get_matches();
    let matches = matches.unwrap_or_else(|error| help::with_synonym(error).exit());
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match cli.command.run(command) {
        Ok(exit) => exit.into(),
        Err(failure) => failure.report(),
    }
}

/// Chordite, a replicated key-value store: a node of a ring, and the tools around it.
#[derive(Parser, Debug)]
#[command(name = "chordite", version, max_term_width = 100, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Serve(serve::Serve),
    Dev(dev::Dev),
    Init(init::Init),
    Deploy(deploy::Deploy),
    Install(install::Install),
    #[command(subcommand)]
    Ca(ca::Ca),
    Get(access::Get),
    Put(access::Put),
    Del(access::Del),
    Keys(keys::Keys),
    Keygen(keygen::Keygen),
    Shell(shell::Shell),
    Status(status::Status),
    Ready(ready::Ready),
    Reload(reload::Reload),
    LogLevel(reload::LogLevelArgs),
    Found(found::Found),
    Leave(leave::Leave),
    Forget(forget::Forget),
    Repair(leave::Repair),
    Upgrade(upgrade::Upgrade),
    AcceptLoss(accept_loss::AcceptLoss),
    Backup(backup::Backup),
    Restore(backup::Restore),
    Import(backup::Import),
    Load(load::Load),
    Ring(ring::Ring),
    Top(top::Top),
    Lookup(lookup::Lookup),
    #[command(subcommand)]
    Wal(wal::Wal),
    Doctor(doctor::Doctor),
    Completions(pages::Completions),
    Man(pages::Man),
}

impl Command {
    fn run(self, definition: clap::Command) -> Result<Exit, Failure> {
        match self {
            Self::Serve(serve) => serve.run(),
            Self::Dev(dev) => dev.run(),
            Self::Ca(ca) => ca.run(),
            Self::Get(get) => get.run(),
            Self::Put(put) => put.run(),
            Self::Del(del) => del.run(),
            Self::Keys(keys) => keys.run(),
            Self::Keygen(keygen) => keygen.run(),
            Self::Shell(shell) => shell.run(),
            Self::Status(status) => status.run(),
            Self::Reload(reload) => reload.run(),
            Self::LogLevel(level) => level.run(),
            Self::Found(found) => found.run(),
            Self::Leave(leave) => leave.run(),
            Self::Forget(forget) => forget.run(),
            Self::Repair(repair) => repair.run(),
            Self::Upgrade(upgrade) => upgrade.run(),
            Self::AcceptLoss(accept) => accept.run(),
            Self::Load(load) => load.run(),
            Self::Backup(backup) => backup.run(),
            Self::Restore(restore) => restore.run(),
            Self::Import(import) => import.run(),
            Self::Init(init) => init.run(),
            Self::Deploy(deploy) => deploy.run(),
            Self::Install(install) => install.run(),
            Self::Ready(ready) => ready.run(),
            Self::Ring(ring) => ring.run(),
            Self::Top(top) => top.run(),
            Self::Lookup(lookup) => lookup.run(),
            Self::Wal(wal) => wal.run(),
            Self::Doctor(doctor) => doctor.run(),
            Self::Completions(completions) => completions.run(definition),
            Self::Man(man) => man.run(definition),
        }
    }
}

fn long_version(revision: &str) -> &'static str {
    format!(
        "{} (revision {revision}; data formats 1 to {}, protocol {}, backup format {})",
        env!("CARGO_PKG_VERSION"),
        data::manifest::FORMAT_DELTAS,
        proto::frame::PROTOCOL_VERSION,
        data::backup::FORMAT
    )
    .leak()
}

const EXIT_CODES: &str = "Exit codes: 0 done, 1 absent, or a check found something, 2 usage or \
                          configuration, 3 data folder, 4 keys and certificates, 5 network, 6 \
                          storage, 7 a bug, or the system refused something that every node needs, \
                          8 a changed, moved or replayed value.";
