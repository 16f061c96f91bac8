//! Fetches the installed bundle of a host, for `chordite init --from-hosts`.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::record::Record;
use super::ssh::{Login, Session};
use crate::failure::Failure;
use crate::start::bundle::{self, CONFIG_FILE, FILES, INSTALLED};
use crate::start::init::Version;

pub(in crate::start) struct Fetched {
    /// The files of the bundle, by their names.
    pub(in crate::start) files: BTreeMap<String, Vec<u8>>,
    /// The version of the folder that the host has got last, if it has a record.
    pub(in crate::start) version: Option<Version>,
    /// Whether it has the users of that version.
    pub(in crate::start) has_users: bool,
}

pub(in crate::start) fn fetch(host: &str, login: Login<'_>) -> Result<Fetched, Failure> {
    let mut session = Session::open(host, login)?;
    let facts = Facts::ask(host, &mut session)?;
    let record = Record::of(host, &facts)?;
    if record.as_ref().is_some_and(|it| it.is_removed) {
        let why = format!("{host} has been removed from its ring");
        return Err(Failure::usage(why).and("name only the other hosts"));
    }
    let disk_keys = bundle::disk_keys(facts.text(CONFIG_FILE).unwrap_or_default());
    let mut files = BTreeMap::new();
    for file in FILES.into_iter().chain(disk_keys) {
        let unreadable = format!("cannot read {INSTALLED}/{file}");
        let digits = session.ask(&["read", file])?.or_fail(host, &unreadable)?;
        let bytes = hex::decode(String::from_iter(digits.split_whitespace()));
        let bytes = bytes.map_err(|it| Failure::usage(format!("{host}: {unreadable}: {it}")))?;
        files.insert(file.to_owned(), bytes);
    }
    Ok(Fetched {
        files,
        has_users: record.as_ref().is_some_and(|it| it.has_users(&facts)),
        version: record.map(|it| it.folder),
    })
}
