//! The old and new values of what a run changes on a host, without secrets.

use std::collections::BTreeMap;

use files::ca::{CA_CERT_FILE, CERT_FILE};
use files::config::edit;
use files::utc;
use proto::identity;

use super::facts::Facts;
use super::record::{self, PROGRAM, Record};
use super::wanted::Bundle;
use crate::start::bundle::{CONFIG_FILE, EXPECT, FILES, PASSWORD_FILE, USERS};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Change {
    name: &'static str,
    old: String,
    new: String,
    source: Source,
}

/// The side on which a value has changed since the last run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Source {
    Folder,
    Host,
    /// The host has no record, and no bundle of the folder has had its settings.
    Unknown,
}

/// The host's side of the comparison.
pub(super) struct Installed<'a> {
    pub(super) facts: &'a Facts,
    pub(super) record: Option<&'a Record>,
    /// Whether a bundle of the folder has had the host's settings.
    pub(super) is_known: bool,
}

impl Installed<'_> {
    pub(super) fn source(&self, name: &str) -> Source {
        let is_setting = name == CONFIG_FILE || name != PROGRAM && !FILES.contains(&name);
        let state = record::state(|it| self.facts.text(it), self.facts.text(PROGRAM));
        match self.record {
            // A run may close the founding after it has written the record.
            _ if name == EXPECT => Source::Folder,
            Some(record) if record.is_edited(name, &state) => Source::Host,
            None if is_setting && !self.is_known => Source::Unknown,
            Some(_) | None => Source::Folder,
        }
    }

    /// Describes the settings and files that have `changed`, unless the host lacks their file.
    pub(super) fn changes(&self, bundle: &Bundle, changed: &[&'static str]) -> Vec<Change> {
        let change = |name: &&'static str| {
            let file = FILES.into_iter().find(|it| it == name);
            let file = file.unwrap_or(CONFIG_FILE);
            let (old, new) = (self.facts.text(file)?, bundle.text(file));
            let [old, new] = match *name {
                CONFIG_FILE => {
                    ["its comments and other sections", "those of the bundle"].map(Into::into)
                }
                PASSWORD_FILE => ["(secret)", "(another secret)"].map(Into::into),
                CERT_FILE | CA_CERT_FILE => [old, new].map(certificates),
                key => values(key, [old, new].map(|it| edit::value(it, key))),
            };
            let source = self.source(name);
            Some(Change {
                name,
                old,
                new,
                source,
            })
        };
        changed.iter().filter_map(change).collect()
    }

    pub(super) fn change_of_program(&self, new: &str) -> Option<Change> {
        Some(Change {
            name: PROGRAM,
            old: self.facts.version()?,
            new: new.into(),
            source: self.source(PROGRAM),
        })
    }
}

/// The changes of all hosts, each with the hosts that get it.
#[derive(Default)]
pub(super) struct Changes(BTreeMap<Change, Vec<String>>);

impl Changes {
    pub(super) fn add(&mut self, host: &str, changes: Vec<Change>) {
        for change in changes {
            self.0.entry(change).or_default().push(host.into());
        }
    }

    pub(super) fn show(&self) -> String {
        let line = |(change, hosts): (&Change, &Vec<String>)| {
            let Change { name, old, new, .. } = change;
            let remark = match change.source {
                Source::Folder => "",
                Source::Host => "  (undoes a change on the host)",
                Source::Unknown => "  (may undo a change on the host, which has no record)",
            };
            format!("  {}: {name}: {old} -> {new}{remark}\n", hosts.join(", "))
        };
        match self.0.is_empty() {
            true => String::new(),
            false => format!(
                "What changes:\n{}",
                String::from_iter(self.0.iter().map(line))
            ),
        }
    }

    /// The question before changes on the hosts are undone.
    pub(super) fn question(&self) -> Option<String> {
        let undone = self.0.iter().filter(|(it, _)| it.source != Source::Folder);
        let undone = undone.map(|(it, hosts)| format!("{} on {}", it.name, hosts.join(", ")));
        let undone = Vec::from_iter(undone).join("; ");
        (!undone.is_empty()).then(|| {
            format!(
                "This folder has not deployed the present {undone}. To keep a value, copy it into the \
                 host's bundle first. Overwrite it?"
            )
        })
    }
}

/// The old and the new value of a setting.
fn values(key: &str, values: [Option<&str>; 2]) -> [String; 2] {
    let mut secrets = Vec::new();
    // Equal secrets get equal numbers, which shows the password that stays.
    let mut hide = |secret: &str| {
        let known = secrets.iter().position(|it| it == secret);
        let index = known.unwrap_or_else(|| {
            secrets.push(secret.to_owned());
            secrets.len() - 1
        });
        format!("(secret {})", index + 1)
    };
    values.map(|value| match value {
        None => "(not set)".into(),
        Some("") => "(empty)".into(),
        Some(users) if key == USERS => {
            let user = |entry: &str| match Vec::from_iter(entry.splitn(3, ':'))[..] {
                [name, role @ ("read" | "write" | "admin"), hash] => {
                    format!("{name}:{role}:{}", hide(hash))
                }
                _ => hide(entry),
            };
            Vec::from_iter(edit::items(users).map(user)).join(", ")
        }
        Some(value) if key.starts_with("encryption") && may_be_key(key, value) => hide(value),
        Some(value) => value.into(),
    })
}

/// The key itself may have been written in place of its file.
fn may_be_key(setting: &str, value: &str) -> bool {
    !setting.ends_with("_file") || value.len() >= 32 && !value.ends_with(".key")
}

fn certificates(pem: &str) -> String {
    let Ok(all) = identity::inspect_pem(pem.as_bytes()) else {
        return "(damaged)".into();
    };
    let end = |it: &identity::CertFacts| utc::show(it.not_after_s.try_into().unwrap_or(0));
    let ends = Vec::from_iter(all.iter().map(end)).join(" and ");
    match pem.contains("BEGIN X509 CRL") {
        true => format!("valid until {ends}, with revocations"),
        false => format!("valid until {ends}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_and_secrets_are_numbered() {
        let shown = |key, old, new| values(key, [old, new]).join(" -> ");
        assert_eq!(shown("memory_max", None, Some("2GiB")), "(not set) -> 2GiB");
        assert_eq!(
            shown(
                "requirepass",
                Some("aa, bb, ann:read:cc, in:the:clear"),
                Some("bb")
            ),
            "(secret 1), (secret 2), ann:read:(secret 3), (secret 4) -> (secret 2)"
        );
        assert_eq!(
            shown("encryption_key", Some("x"), Some("")),
            "(secret 1) -> (empty)"
        );
        let key = "0f".repeat(32);
        assert_eq!(
            shown("encryption_key_file", Some(&key), Some("/etc/disk.key")),
            "(secret 1) -> /etc/disk.key"
        );
    }
}
