//! Finds the programs under test beside this executable and builds them in the same profile.
//!
//! In a checkout cargo decides what is stale, so it always runs. An installed `bench` uses the
//! programs as they are, and needs neither cargo nor the sources.

use std::env;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use harness::binaries::{build_into, workspace_dir};
use harness::machine::Revision;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Binaries {
    pub chordite: PathBuf,
    pub loadgen: PathBuf,
    /// Only needed for predictions.
    pub(crate) sim: PathBuf,
    /// This executable.
    pub bench: PathBuf,
}

impl Binaries {
    /// Builds missing or stale programs and returns all paths. Fails if the build fails, or if
    /// there is neither cargo nor a built program.
    pub(crate) fn ready() -> Result<Self, BinariesError> {
        let binaries = Self::present()?;
        let folder = binaries.bench.parent().unwrap_or(Path::new("."));
        let there = binaries.chordite.exists() && binaries.loadgen.exists();
        if binaries.target().is_none() {
            return match there {
                true => Ok(binaries),
                false => Err(BinariesError::NotInstalled(folder.to_owned())),
            };
        }
        match build(folder) {
            Err(BinariesError::NoCargo(_)) if there => Ok(binaries),
            Err(error) => Err(error),
            Ok(()) if there || binaries.chordite.exists() && binaries.loadgen.exists() => {
                Ok(binaries)
            }
            Ok(()) => Err(BinariesError::Elsewhere(folder.to_owned())),
        }
    }

    /// The paths, whether or not the programs have been built.
    pub fn present() -> Result<Self, BinariesError> {
        let bench = env::current_exe()?;
        let folder = bench.parent().unwrap_or(Path::new("."));
        Ok(Self {
            chordite: folder.join("chordite"),
            loadgen: folder.join("loadgen"),
            sim: folder.join("sim"),
            bench,
        })
    }

    /// The target folder in which cargo has built this executable. `None` if the executable is an
    /// installed copy, or if its sources are gone.
    #[must_use]
    pub fn target(&self) -> Option<&Path> {
        let profile = self.bench.parent()?;
        let has_sources = workspace_dir().join("Cargo.toml").is_file();
        let is_built_here = profile.join(".cargo-lock").exists();
        profile.parent().filter(|_| has_sources && is_built_here)
    }

    /// The revision of the sources. Installed programs know only their version.
    pub(crate) fn revision(&self) -> Revision {
        match self.target() {
            Some(_) => Revision::of(workspace_dir()),
            None => Revision {
                commit: env!("CARGO_PKG_VERSION").to_owned(),
                modified: false,
            },
        }
    }

    /// The default parent of results that the repository does not keep.
    pub(crate) fn results(&self) -> PathBuf {
        self.target()
            .map_or_else(|| "bench-results".into(), |target| target.join("bench"))
    }

    /// The same paths, but with the `chordite` in the folder `build`.
    pub(crate) fn with_build(&self, build: &Path) -> Result<Self, BinariesError> {
        let chordite = build.join("chordite");
        if !chordite.is_file() {
            return Err(BinariesError::NoBuild(build.to_owned()));
        }
        Ok(Self {
            chordite,
            ..self.clone()
        })
    }
}

/// Why the programs under test are not available: the operator has to act.
#[derive(Debug, thiserror::Error)]
pub enum BinariesError {
    #[error("cannot find the path of the bench executable: {0}")]
    Own(#[from] io::Error),
    #[error("cannot build chordite and loadgen: cannot start cargo: {0}")]
    NoCargo(io::Error),
    #[error("cannot build chordite and loadgen: cargo ended with {0}; its output is above")]
    Build(ExitStatus),
    #[error("the build did not put chordite and loadgen into {0}, the folder of bench")]
    Elsewhere(PathBuf),
    #[error("there is no chordite in {0}")]
    NoBuild(PathBuf),
    #[error("chordite and loadgen must be installed in {0}, the folder of bench")]
    NotInstalled(PathBuf),
}

fn build(folder: &Path) -> Result<(), BinariesError> {
    // Name programs and not packages, so that all crates share one build with the same features of
    // their dependencies.
    let programs = ["--bin", "chordite", "--bin", "loadgen", "--bin", "bench"];
    // An incremental build calls small functions of other crates instead of inlining them, and
    // takes a third more processor time. A debug build measures nothing, and is not made twice.
    let built = build_into(folder)
        .args(programs)
        .envs((!cfg!(debug_assertions)).then_some(("CARGO_INCREMENTAL", "0")))
        .status();
    match built.map_err(BinariesError::NoCargo)? {
        status if status.success() => Ok(()),
        status => Err(BinariesError::Build(status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_copy_writes_below_the_working_folder() {
        let prefix = tempfile::tempdir().unwrap();
        let folder = prefix.path().join("bin");
        std::fs::create_dir(&folder).unwrap();
        let binaries = Binaries {
            bench: folder.join("bench"),
            ..Binaries::present().unwrap()
        };
        assert_eq!(binaries.results(), Path::new("bench-results"));
        assert_eq!(binaries.revision().commit, env!("CARGO_PKG_VERSION"));

        std::fs::write(folder.join(".cargo-lock"), "").unwrap();
        assert_eq!(binaries.results(), prefix.path().join("bench"));
    }
}
