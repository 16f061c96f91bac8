//! Finds the revision for `chordite --version`: in `SOURCE_REVISION`, a packaged crate, or git.
//!
//! After a commit, cargo compiles only the target that calls the macro. With a build script it
//! would compile the whole package again, and all that depends on its library.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use proc_macro::TokenStream;

/// The first eight digits of the calling package's revision, or `"unknown"`.
#[proc_macro]
pub fn short(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    // Cargo watches the variables and files that the code includes. Unused constants do not reach
    // the program.
    let mut watched = r#"const _: Option<&str> = option_env!("SOURCE_REVISION");"#.to_owned();
    let given = env::var("SOURCE_REVISION").ok().filter(|it| !it.is_empty());
    let revision = given.or_else(|| of_crate(&package)).or_else(|| {
        // The sources may lie inside another project's repository.
        git(&package, &["ls-files", "--error-unmatch", "Cargo.toml"])?;
        let reflog = package.join(git(&package, &["rev-parse", "--git-path", "logs/HEAD"])?);
        if reflog.exists() {
            watched += &format!("const _: &[u8] = include_bytes!({reflog:?});");
        }
        git(&package, &["rev-parse", "HEAD"])
    });
    let short = format!("{:.8}", revision.as_deref().unwrap_or("unknown"));
    let code = format!("{{ {watched} {short:?} }}");
    code.parse().expect("the strings are quoted")
}

fn of_crate(package: &Path) -> Option<String> {
    let text = fs::read_to_string(package.join(".cargo_vcs_info.json")).ok()?;
    Some(text.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn git(package: &Path, args: &[&str]) -> Option<String> {
    let ended = Command::new("git")
        .args(args)
        .current_dir(package)
        .output()
        .ok()
        .filter(|it| it.status.success())?;
    Some(String::from_utf8(ended.stdout).ok()?.trim().to_owned())
}
