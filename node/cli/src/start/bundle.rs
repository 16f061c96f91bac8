//! The folder with all files of one host. `init` writes it, and `install` copies it to [`INSTALLED`].

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use files::ca::{CA_CERT_FILE, CERT_FILE, KEY_FILE};
use files::config::keys::Section;
use files::config::{Config, edit, keys};
use files::exit::Exit;
use files::whole_file;
use proto::id::Id;
use proto::identity;

use crate::failure::Failure;
use crate::{address, listener};

pub(crate) const INSTALLED: &str = "/etc/chordite";
/// The default folder of `init` and `deploy`, which has the bundles of all hosts.
pub(crate) const RING_FOLDER: &str = "chordite-ring";
pub(crate) const CONFIG_FILE: &str = "node.ini";
pub(crate) const PASSWORD_FILE: &str = "password";
pub(crate) const FILES: [&str; 5] = [
    CONFIG_FILE,
    KEY_FILE,
    CERT_FILE,
    CA_CERT_FILE,
    PASSWORD_FILE,
];
pub(crate) const EXPECT: &str = "bootstrap_expect";
pub(crate) const USERS: &str = "requirepass";
pub(crate) const DISK_KEY: &str = "encryption_key_file";
pub(crate) const PREVIOUS_DISK_KEY: &str = "encryption_previous_key_file";

/// The configuration as the service sees it, without the variables of this process.
pub(crate) fn config(dir: &Path) -> Result<Config, Failure> {
    Ok(Config::load(Some(&dir.join(CONFIG_FILE)), [], &[])?)
}

/// The keys and values that the text of a configuration sets.
pub(crate) fn settings(text: &str) -> impl Iterator<Item = (&'static str, &str)> {
    let keys = keys::KEYS.iter();
    keys.filter_map(|key| Some((key.name, edit::value(text, key.name)?)))
}

/// The comments of a configuration, and the sections of other programs.
pub(crate) fn other_lines(text: &str) -> String {
    let is_own = |line: &&str| {
        let name = line
            .split('=')
            .next()
            .unwrap_or_default()
            .trim()
            .to_lowercase();
        let is_section = |(title, _): &(&str, _)| name == format!("[{title}]");
        name.is_empty() || keys::find(&name).is_some() || Section::NAMED.iter().any(is_section)
    };
    Vec::from_iter(text.lines().filter(|it| !is_own(it))).join("\n")
}

/// The files of a bundle beside [`FILES`]: the disk keys that its configuration names without a folder.
pub(crate) fn disk_keys(text: &str) -> impl Iterator<Item = &str> {
    let keys = [DISK_KEY, PREVIOUS_DISK_KEY].into_iter();
    keys.filter_map(|key| disk_key(text, key))
}

pub(crate) fn disk_key<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    // A longer value may be the key itself, which no message may show.
    edit::value(text, key).filter(|name| {
        name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name.chars().all(is_plain)
            && name.len() < 32
            && !name.eq_ignore_ascii_case("none")
            && !FILES.contains(name)
    })
}

/// A short digest, which tells texts apart without showing them.
pub(crate) fn digest(text: &str) -> String {
    format!("{:016x}", Id::digest(&[text.as_bytes()]).high())
}

/// The settings that all hosts must change together, because nodes that differ in one refuse each
/// other. Names and values are those of `/status`.
pub(crate) fn ring_wide(config: &Config) -> [(&'static str, String); 6] {
    [
        ("ring", config.ring.clone()),
        ("minority", config.minority.to_string()),
        ("routing", config.routing.to_string()),
        ("successors", config.successors.to_string()),
        ("value_max", config.value_max.to_string()),
        ("virtual_nodes_max", config.virtual_nodes_max.to_string()),
    ]
}

/// Whether nodes with these configurations accept each other.
pub(crate) fn can_link(one: &Config, other: &Config) -> bool {
    ring_wide(one) == ring_wide(other)
}

/// Whether one `ca.pem` has all authorities of another one.
pub(crate) fn trusts_all(trusted: &str, other: &str) -> bool {
    let [trusted, other] = [trusted, other].map(|it| pem::parse_many(it).unwrap_or_default());
    let mut authorities = other.iter().filter(|it| it.tag() == "CERTIFICATE");
    authorities.all(|it| trusted.contains(it))
}

/// Whether a certificate was issued after another one.
pub(crate) fn is_newer(certificate: &str, other: &str) -> bool {
    let start = |pem: &str| {
        Some(
            identity::inspect_pem(pem.as_bytes())
                .ok()?
                .first()?
                .not_before_s,
        )
    };
    start(certificate) > start(other)
}

pub(crate) fn password(dir: &Path) -> Result<String, Failure> {
    password_in(&dir.join(PASSWORD_FILE))
}

pub(crate) fn password_in(file: &Path) -> Result<String, Failure> {
    let password = read(file)?.trim().to_owned();
    if password.is_empty() || password.contains(char::is_control) {
        return Err(Failure::usage(format!(
            "{}: the file has to be one line with the password",
            file.display()
        )));
    }
    Ok(password)
}

/// The password of the installed node, if it has this admin address and this user may read it.
pub(crate) fn installed_password(admin: SocketAddr) -> Option<String> {
    let dir = Path::new(INSTALLED);
    let own = address::of_own(config(dir).ok()?.admin_address);
    password(dir)
        .ok()
        .filter(|_| own == address::of_own(admin) && is_of_service(admin.port()) == Some(true))
}

/// Whether only the service's user listens at a port. While the node is down, any user can.
fn is_of_service(port: u16) -> Option<bool> {
    let user = fs::metadata("/var/lib/chordite").ok()?.uid();
    let users = listener::users_at(port);
    Some(!users.is_empty() && users.iter().all(|it| *it == user))
}

pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    input::text(path)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
}

pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    whole_file::replace(path, text.as_bytes(), mode).map_err(unwritable(path))
}

pub(crate) fn unwritable(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| {
        Failure::new(
            Exit::Storage,
            format!("cannot write {}: {error}", path.display()),
        )
    }
}
