//! The parts of the build: the compiler's wrapper, and the macro that names the revision.

use std::fs;
use std::path::Path;

use harness::deadline::secs;
use harness::process::Process;
use harness::{binaries, skip, workdir};

/// Regression: sccache asks for this, and refused to build.
#[test]
fn the_wrapper_of_the_compiler_tells_its_version() {
    let said = Process::finish(
        &binaries::workspace_dir().join(".cargo/rustc"),
        &["-vV"],
        secs(60),
    );
    assert!(said.stdout.starts_with("rustc "), "{said:?}");
}

#[test]
fn a_commit_changes_the_revision_and_compiles_no_library() {
    if skip::find("git").is_none() {
        return;
    }
    let dir = workdir::create("revision");
    let write = |name, text: &str| fs::write(dir.join(name), text).expect("the folder is ours");
    let shell = |line: &str| {
        let shell = Process::start_with(Path::new("sh"), &["-ec", line], |command| {
            command.current_dir(&dir).env("CARGO", binaries::cargo());
            command.env("GIT_CONFIG_GLOBAL", "/dev/null");
            for name in ["SOURCE_REVISION", "GIT_DIR", "GIT_INDEX_FILE"] {
                command.env_remove(name);
            }
        });
        let ended = shell.wait(secs(120));
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended
    };
    let source = binaries::workspace_dir().join("node/revision");
    write("Cargo.toml", &format!("{MANIFEST}path = {source:?}"));
    write("lib.rs", "");
    write(
        "main.rs",
        r#"fn main() { print!("{}", revision::short!()) }"#,
    );

    assert_eq!(
        shell(&format!("SOURCE_REVISION=0123456789 {RUN}")).stdout,
        "01234567"
    );
    for _ in 0..2 {
        let commit = shell(COMMIT).stdout;
        let ran = shell(RUN);
        assert_eq!(ran.stdout, commit[..8]);
        assert!(!ran.stderr.contains("lib.rs"), "{}", ran.stderr);
    }
    fs::remove_dir_all(dir.join(".git")).expect("the folder is ours");
    assert_eq!(shell(RUN).stdout, "unknown");
    write(
        ".cargo_vcs_info.json",
        r#"{"git": {"sha1": "abcdefabcdef"}}"#,
    );
    assert_eq!(shell(&format!("touch main.rs; {RUN}")).stdout, "abcdefab");
}

const RUN: &str = r#""$CARGO" run --verbose --offline --target-dir target"#;

const COMMIT: &str = "git init -q; git add Cargo.toml
    git -c user.name=test -c user.email=test@example.org commit -q --allow-empty -m change
    git rev-parse HEAD";

const MANIFEST: &str = "
package = { name = 'small', edition = '2024' }
lib.path = 'lib.rs'
bin = [{ name = 'program', path = 'main.rs' }]
[workspace]
[dependencies.chordite-revision]
";
