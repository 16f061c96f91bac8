//! `chordite init`: the authority, the password and the bundles of a ring, in one folder.

mod change;
pub(super) mod choices;
mod folder;
mod history;
mod passwords;
mod plan;
mod rebuild;
mod report;
mod urls;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use files::ca;
use files::config::{Config, Minority};
use files::exit::Exit;
use proto::copy_rules::{ZONE_BYTES_MAX, Zone};
use proto::peer::NodeName;

use self::change::{Change, Draft, Mode};
pub(super) use self::folder::Folder;
pub(super) use self::history::{History, Version};
use self::passwords::Passwords;
use self::plan::{Plan, Settings};
use self::report::Report;
pub(super) use self::report::quoted;
pub(super) use self::urls::Urls;
use super::bundle::{self, PASSWORD_FILE};
use super::serve;
use crate::address;
use crate::failure::Failure;

/// Make the authority, a password and one bundle for each host of a ring
///
/// `chordite deploy` then installs the bundles. Later runs keep all keys and your changes to
/// node.ini, give all bundles the present ca/ca.pem and password, and name those to install again.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("all_bundles").multiple(true).conflicts_with_all(["hosts", "add", "remove", "cache", "from_hosts"])))]
pub(crate) struct Init {
    /// The names or addresses under which peers and clients reach the hosts
    #[arg(value_name = "HOST[:PORT]", required_unless_present = "all_bundles", value_parser = parse_host, value_delimiter = ',')]
    hosts: Vec<NodeName>,
    /// Make bundles for further hosts of an existing ring, and list them in all others
    #[arg(long)]
    add: bool,
    /// Take hosts out of all bundles. `chordite deploy` then retires them, or forgets dead ones
    #[arg(long, conflicts_with_all = ["add", "cache", "set", "san", "days", "zone"])]
    remove: bool,
    /// Rebuild a lost folder from the named hosts, over ssh. It gets a new authority, and trusts the old one too
    #[arg(long, conflicts_with_all = ["add", "remove", "cache", "ring", "set", "san", "days", "zone"])]
    from_hosts: bool,
    /// With --from-hosts: log in as this user [default: as ssh is configured]
    #[arg(long, value_name = "NAME", requires = "from_hosts")]
    user: Option<String>,
    /// Bring all bundles of an existing ring up to date, and apply --set, --san and --zone to them
    #[arg(long, group = "all_bundles")]
    update: bool,
    /// Give all bundles a new password. The old one works too, until --drop-old-password
    #[arg(long, group = "all_bundles")]
    new_password: bool,
    /// Take the old password out of all bundles
    #[arg(long, group = "all_bundles")]
    drop_old_password: bool,
    /// Set up a cache: full hosts evict the least recently used values, FLUSHDB works, and a MULTI or MSET over several slots is split
    #[arg(long, conflicts_with = "add")]
    cache: bool,
    /// The folder for all files. It has the ring's secrets
    #[arg(
        long,
        visible_alias = "out",
        value_name = "DIR",
        default_value = bundle::RING_FOLDER
    )]
    dir: PathBuf,
    /// The ring's name [default: chordite]
    #[arg(long, value_parser = crate::certificates::ca::parse_ring)]
    ring: Option<String>,
    /// One more name or address in the certificates, such as that of a load balancer
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    san: Vec<NodeName>,
    /// A setting of all hosts; with --add, of the named ones
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// The zone of a host: a rack or site whose hosts can fail together. Repeat the flag, or use commas
    #[arg(long, value_name = "HOST=ZONE", value_parser = parse_zone, value_delimiter = ',')]
    zone: Vec<(NodeName, Zone)>,
    /// Days until new certificates expire
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Print no commands for the hosts, as for a ring in containers
    #[arg(long)]
    no_commands: bool,
    /// Print the administrator's password in the URLs
    #[arg(long)]
    show_password: bool,
    /// Print a JSON object. Its URLs have the password
    #[arg(long)]
    json: bool,
}

impl Init {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let folder = Folder(&self.dir);
        let _lock = folder.lock()?;
        if self.from_hosts {
            self.check_hosts(Mode::Create, &[])?;
            rebuild::run(folder, &self.hosts, self.user.as_deref())?;
        }
        let change = self.change(folder)?;
        let drafts = change.drafts()?;
        if drafts.is_empty() {
            return Err(self.refusal("would have no bundle: use --add first"));
        }
        let is_changed = |differ: fn(&Config, &Config) -> bool| {
            change.mode == Mode::Update
                && drafts.iter().any(|draft| {
                    bundle::config(&folder.bundle(&draft.name))
                        .is_ok_and(|old| differ(&old, &draft.config))
                })
        };
        let needs_stop = is_changed(|old, new| !bundle::can_link(old, new));
        let needs_upgrade = is_changed(|old, new| {
            (old.minority, new.minority) == (Minority::Serve, Minority::Refuse)
        });
        let mut changed = self.write(&change, &drafts)?;
        if needs_stop {
            // `install` starts the stopped nodes again.
            changed = drafts.iter().map(|it| &it.name).collect();
        }
        Report {
            change: &change,
            drafts: &drafts,
            changed,
            needs_stop,
            needs_upgrade,
            is_rebuilt: self.from_hosts,
            has_commands: !self.no_commands,
            shows_password: self.show_password || self.json,
        }
        .print(self.json)
    }

    /// Checks the flags against the folder. It writes nothing.
    fn change<'a>(&'a self, folder: Folder<'a>) -> Result<Change<'a>, Failure> {
        let stored = folder.plan()?;
        let (mode, mut settings) = (self.mode(stored.is_some())?, self.settings()?);
        let san: Vec<_> = self.san.iter().map(|it| it.host().to_owned()).collect();
        let mut plan = stored.unwrap_or_else(|| {
            Plan::new(
                self.ring.as_deref().unwrap_or("chordite"),
                &self.hosts,
                &settings,
                self.cache,
            )
        });
        plan.fit_reads(&mut settings);
        if self.ring.as_ref().is_some_and(|it| *it != plan.ring) {
            return Err(self.refusal("has a ring with another name: choose another --dir"));
        }
        let known = folder.hosts(&plan)?;
        if !self.from_hosts {
            self.check_hosts(mode, &known)?;
        }
        if mode == Mode::Repeat && !plan.covers(&settings, &san) {
            return Err(self.refusal(
                "has a ring with other flags: change them with --update, or choose another --dir",
            ));
        }
        let extended = plan.with(&settings, &san);
        plan::check(&extended.settings)?;
        if mode != Mode::Add {
            plan = extended;
        }
        let named = match self.remove || self.from_hosts {
            true => &[],
            false => &self.hosts[..],
        };
        let (mut hosts, mut gone) = (Vec::new(), Vec::new());
        for name in known
            .iter()
            .chain(named.iter().filter(|it| !known.contains(it)))
        {
            let is_named = self.hosts.iter().any(|it| it.host() == name.host());
            let is_gone = if is_named {
                self.remove
            } else {
                folder.is_revoked(name)?
            };
            if is_gone { &mut gone } else { &mut hosts }.push(name.clone());
        }
        plan.set_hosts(&hosts, &gone);
        Ok(Change {
            zones: self.zones(mode, &hosts)?,
            mode,
            folder,
            plan,
            hosts,
            gone,
            named,
            settings,
            san,
            expires: ca::in_days(self.days),
            passwords: self.passwords(mode)?,
        })
    }

    fn mode(&self, has_ring: bool) -> Result<Mode, Failure> {
        let asked = [
            (self.add, Mode::Add),
            (self.remove, Mode::Remove),
            (
                self.update || self.new_password || self.drop_old_password || self.from_hosts,
                Mode::Update,
            ),
        ];
        match (asked.into_iter().find(|(is_set, _)| *is_set), has_ring) {
            (None, false) => Ok(Mode::Create),
            (None, true) => Ok(Mode::Repeat),
            (Some((_, mode)), true) => Ok(mode),
            (Some(_), false) => Err(self
                .refusal("has no ring: name the folder of the first `chordite init` with --dir")),
        }
    }

    fn settings(&self) -> Result<Settings, Failure> {
        let flags = serve::parse_set(&self.set)?;
        let cache = [("eviction", "allkeys-lru"), ("flush", "allow")];
        let cache = cache.into_iter().filter(|_| self.cache);
        let all = cache.chain(flags.iter().map(|it| (it.key(), it.value())));
        Ok(all.map(|(key, value)| (key.into(), value.into())).collect())
    }

    fn zones(&self, mode: Mode, hosts: &[NodeName]) -> Result<BTreeMap<NodeName, Zone>, Failure> {
        let (folder, mut zones) = (Folder(&self.dir), BTreeMap::new());
        for (name, zone) in &self.zone {
            let wrong = |why: &str| Failure::usage(format!("flag --zone: {} {why}", name.host()));
            let Some(host) = hosts.iter().find(|it| it.host() == name.host()) else {
                return Err(wrong(&format!(
                    "is not among the hosts {}",
                    plan::list(hosts)
                )));
            };
            if zones
                .insert(host.clone(), *zone)
                .is_some_and(|it| it != *zone)
            {
                return Err(wrong("is given two zones"));
            }
            if mode == Mode::Repeat
                && folder.has_bundle(host)
                && bundle::config(&folder.bundle(host))?.zone != *zone
            {
                return Err(wrong(
                    "has a bundle without this zone: change it with --update",
                ));
            }
        }
        Ok(zones)
    }

    fn check_hosts(&self, mode: Mode, known: &[NodeName]) -> Result<(), Failure> {
        for (index, name) in self.hosts.iter().enumerate() {
            let host = name.host();
            if self.hosts[..index].iter().any(|it| it.host() == host) {
                return Err(Failure::usage(format!(
                    "{host} is named twice: a host has one node"
                )));
            }
            let why = match known.iter().find(|it| it.host() == host) {
                Some(own) if own != name && mode != Mode::Remove => format!(
                    "has this host as {own}: to change its port, use --remove and then --add"
                ),
                None if mode == Mode::Repeat => {
                    "has a ring with other hosts: use --add, or another --dir".into()
                }
                None if mode == Mode::Remove && !Folder(&self.dir).removed(name).exists() => {
                    format!("has no host {host}, only {}", plan::list(known))
                }
                _ => continue,
            };
            return Err(self.refusal(&why));
        }
        Ok(())
    }

    fn passwords(&self, mode: Mode) -> Result<Passwords, Failure> {
        let file = self.dir.join(PASSWORD_FILE);
        if mode != Mode::Create && !file.exists() {
            if mode != Mode::Repeat {
                return Err(Failure::usage(format!(
                    "{} is missing: copy it from a bundle",
                    file.display()
                )));
            }
            eprintln!("chordite: the password is new: install all bundles again");
        }
        Passwords::choose(&self.dir, self.new_password, self.drop_old_password)
    }

    /// Returns the hosts that are not named and whose bundles have changed.
    fn write<'a>(
        &self,
        change: &Change<'_>,
        drafts: &'a [Draft],
    ) -> Result<Vec<&'a NodeName>, Failure> {
        let (folder, authority) = (change.folder, change.folder.authority());
        // Compose repeats the first command at every start, which must change nothing.
        let note_version = || match change.mode {
            Mode::Repeat => Ok(()),
            _ => History::read(folder)?.write(folder),
        };
        folder::create(&self.dir)?;
        // The hosts may have the bundles as they are now, without a record that says so.
        note_version()?;
        if change.mode == Mode::Create && !authority.join(ca::CA_CERT_FILE).exists() {
            ca::init(&authority)?;
        }
        ca::export(&authority)?;
        change.passwords.write(&self.dir)?;
        let mut changed = Vec::new();
        for draft in drafts {
            if change.write(draft)? && !change.named.contains(&draft.name) {
                changed.push(&draft.name);
            }
        }
        // These steps come last, so that the same command finishes an interrupted run.
        if change.mode != Mode::Repeat {
            folder.write_plan(&change.plan)?;
        }
        for name in self.hosts.iter().filter(|_| self.remove) {
            folder.remove(name)?;
        }
        change.passwords.forget_dropped(&self.dir)?;
        note_version()?;
        Ok(changed)
    }

    fn refusal(&self, why: &str) -> Failure {
        Failure::usage(format!("{} {why}", self.dir.display()))
    }
}

pub(super) fn parse_host(text: &str) -> Result<NodeName, String> {
    let name = address::parse(&match text {
        _ if text.parse::<Ipv6Addr>().is_ok() => format!("[{text}]:{PORT}"),
        _ if text.ends_with(']') || !text.contains(':') => format!("{text}:{PORT}"),
        _ => text.to_owned(),
    })?;
    let host = name.host();
    let is_reachable = match host.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => tokio_rustls::rustls::pki_types::DnsName::try_from(host).is_ok(),
    };
    if !is_reachable {
        return Err("this is no name or address at which other hosts can reach one".into());
    }
    if folder::is_reserved(host) {
        return Err(
            "a file of `init` has this name: use the host's full name or its address".into(),
        );
    }
    Ok(name)
}

fn parse_zone(text: &str) -> Result<(NodeName, Zone), String> {
    let (host, zone) = text
        .split_once('=')
        .ok_or("write HOST=ZONE, as in 10.0.0.1=rack-a")?;
    let zone = Zone::parse(zone.trim()).ok_or_else(|| {
        format!("a zone has up to {ZONE_BYTES_MAX} letters, digits, `-`, `_` and `.`")
    })?;
    Ok((parse_host(host.trim())?, zone))
}

const PORT: u16 = 7501;
