//! The settings of the rings that people deploy. They come from a run of `chordite init`, so that
//! tests and measurements follow it when it changes, also with another build.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use serde::Deserialize;

use crate::process::dying_with_parent;
use crate::{binaries, workdir};

/// The settings that `chordite` chooses for all hosts of a new ring of this size. It writes its
/// files into `folder`, which must be new or empty.
pub fn settings(
    chordite: &Path,
    hosts: usize,
    folder: &Path,
) -> io::Result<BTreeMap<String, String>> {
    let addresses = (Ipv4Addr::LOCALHOST.to_bits()..).map(Ipv4Addr::from_bits);
    let init = dying_with_parent(chordite)
        .args(["init", "--dir"])
        .arg(folder)
        .args(addresses.take(hosts).map(|it| it.to_string()))
        .output()?;
    if !init.status.success() {
        let said = String::from_utf8_lossy(&init.stderr);
        return Err(io::Error::other(format!("chordite init: {}", said.trim())));
    }
    let plan: Plan = serde_json::from_slice(&fs::read(folder.join("ring.json"))?)?;
    Ok(plan.settings)
}

/// The same for the build under test, each as `key=value`. It leaves out `value_max`, for which the
/// small segments of tests have no room.
#[must_use]
pub fn lines(hosts: usize) -> Vec<String> {
    static KNOWN: Mutex<BTreeMap<usize, Vec<String>>> = Mutex::new(BTreeMap::new());
    let ask_init = || {
        let settings = settings(&binaries::chordite(), hosts, &workdir::create("init"));
        let settings = settings.expect("init plans a ring").into_iter();
        settings
            .filter(|(key, _)| key != "value_max")
            .map(|(key, value)| format!("{key}={value}"))
            .collect()
    };
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.entry(hosts).or_insert_with(ask_init).clone()
}

#[derive(Deserialize)]
struct Plan {
    settings: BTreeMap<String, String>,
}
