//! `deploy/build-tuned` in two halves, because all of it takes about 20 minutes. The script runs
//! with the real compiler and tools on a small program, and the training runs on real nodes.

use std::fs;
use std::path::{Path, PathBuf};

use harness::binaries::{self, workspace_dir};
use harness::deadline::secs;
use harness::process::{Finished, Process};
use harness::skip;
use harness::test_slots::Permit;
use harness::workdir;

#[test]
#[ignore = "long: the tuned build"]
fn the_script_trains_again_only_after_a_change_and_the_compiler_uses_the_counts() {
    let _permit = Permit::take(2);
    let project = SmallProject::new();
    let first = project.build();
    if first.stderr.contains("llvm-profdata of LLVM") {
        skip::because("llvm-profdata is not installed");
        return;
    }
    assert_eq!(first.code, Some(0), "{}", first.stderr);
    let trained_for_few = project.tuned();
    assert_eq!(project.trainings(), 1);

    assert_eq!(project.build().code, Some(0));
    assert_eq!(project.trainings(), 1);
    assert!(project.tuned() == trained_for_few);

    project.write(TRAINING, "999");
    assert_eq!(project.build().code, Some(0));
    assert_eq!(project.trainings(), 2);
    assert!(
        project.tuned() != trained_for_few,
        "other counts, same code"
    );

    project.write("src/bin/chordite.rs", &CHORDITE.replace("sum is", "total"));
    assert_eq!(project.build().code, Some(0));
    assert_eq!(project.trainings(), 3);
    let run = Process::finish(&project.0.join(TUNED), &["1"], secs(20));
    assert!(run.stdout.starts_with("total"), "{run:?}");
}

#[test]
#[ignore = "long: the tuned build"]
fn the_training_runs_on_the_build_that_it_is_given() {
    let _permit = Permit::whole_machine();
    let [build, out] = ["build", "training"].map(workdir::create);
    let [folder, out] = [&build, &out].map(|path| path.display().to_string());
    let args = ["run", "training", "--seconds=0.1", "--build", &folder];
    let args = [&args[..], &["--out", &out]].concat();
    let train = || Process::finish(&binaries::bench(), &args, secs(300));
    assert!(train().stderr.contains("there is no chordite in"));

    fs::copy(binaries::chordite(), build.join("chordite")).expect("the work folder is writable");
    let trained = train();
    assert_eq!(trained.code, Some(0), "{}", trained.stderr);
    // The comma tells the description of a ring from the command line, which is printed too.
    assert!(trained.stdout.contains(&format!(", build {folder}")));
}

/// A package with the script, and with two tiny programs called `chordite` and `bench`.
struct SmallProject(PathBuf);

impl SmallProject {
    fn new() -> Self {
        let project = Self(workdir::create("tuned").join("with a space"));
        project.write("Cargo.toml", MANIFEST);
        project.write("Cargo.lock", LOCK);
        project.write("src/bin/chordite.rs", CHORDITE);
        project.write("src/bin/bench.rs", BENCH);
        project.write(TRAINING, "1");
        fs::create_dir(project.0.join("deploy")).expect("the work folder is writable");
        fs::copy(workspace_dir().join(SCRIPT), project.0.join(SCRIPT)).expect(SCRIPT);
        project
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.join(file);
        fs::create_dir_all(path.parent().unwrap_or(Path::new("."))).expect(file);
        fs::write(path, text).expect(file);
    }

    fn build(&self) -> Finished {
        Process::finish(&self.0.join(SCRIPT), &[], secs(300))
    }

    fn tuned(&self) -> Vec<u8> {
        fs::read(self.0.join(TUNED)).expect(TUNED)
    }

    fn trainings(&self) -> usize {
        let said = fs::read_to_string(self.0.join("trainings")).expect("bench has run");
        said.lines().count()
    }
}

const SCRIPT: &str = "deploy/build-tuned";
const TRAINING: &str = "bench/scenarios/training.toml";
const TUNED: &str = "target/tuned/chordite";

const MANIFEST: &str = r#"package = { name = "small", version = "0.1.0", edition = "2024" }
profile.production.inherits = "release"
[workspace]"#;

const LOCK: &str = r#"version = 4

[[package]]
name = "small"
version = "0.1.0"
"#;

/// Its argument tells how many of a thousand passes take the first of two ways.
const CHORDITE: &str = r#"
use std::hint::black_box;

fn main() {
    let share: u64 = std::env::args().nth(1).unwrap().parse().unwrap();
    let mut sum = 0;
    for pass in 0..1_000_000 {
        if black_box(pass % 1000) < share {
            sum += black_box(black_box(pass) * 3);
        } else {
            sum ^= black_box(pass);
        }
    }
    println!("sum is {sum}");
}"#;

/// Starts the `chordite` of `--build` with the text of the scenario.
const BENCH: &str = r#"
use std::{fs, io::Write as _, process::Command};

fn main() {
    let build = std::env::args().skip_while(|word| word != "--build").nth(1).unwrap();
    let share = fs::read_to_string("bench/scenarios/training.toml").unwrap();
    assert!(Command::new(build + "/chordite").arg(share).status().unwrap().success());
    let log = fs::File::options().create(true).append(true).open("trainings");
    writeln!(log.unwrap(), "trained").unwrap();
}"#;
