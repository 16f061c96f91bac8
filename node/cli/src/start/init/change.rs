//! The effect of one run of `chordite init` on the bundles. All configurations are drafted and
//! checked before the first file is written.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, SystemTime};

use files::ca;
use files::ca::{Keep, Subject};
use files::config::{Config, Reads, edit, keys};
use files::trust::Identity;
use files::whole_file::{PRIVATE, PUBLIC};
use proto::chord::FoundingRule;
use proto::copy_rules::Zone;
use proto::identity;
use proto::message::Role;
use proto::peer::NodeName;

use super::folder::{self, Folder};
use super::passwords::{self, Passwords};
use super::plan::{self, Plan, Settings};
use crate::certificates::keygen;
use crate::failure::Failure;
use crate::start::bundle;
use crate::start::bundle::{CONFIG_FILE, DISK_KEY, EXPECT, PASSWORD_FILE, PREVIOUS_DISK_KEY};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// The first run in a folder. Only its bundles found a ring.
    Create,
    /// The first command again, as Compose runs it at every start. It changes no setting.
    Repeat,
    Add,
    Remove,
    Update,
}

pub(super) struct Change<'a> {
    pub(super) mode: Mode,
    pub(super) folder: Folder<'a>,
    pub(super) plan: Plan,
    /// The hosts of the ring after this run.
    pub(super) hosts: Vec<NodeName>,
    /// The hosts that are removed or revoked.
    pub(super) gone: Vec<NodeName>,
    /// The hosts that get a bundle if they have none.
    pub(super) named: &'a [NodeName],
    /// The flags `--set`, `--san` and `--zone`.
    pub(super) settings: Settings,
    pub(super) san: Vec<String>,
    pub(super) zones: BTreeMap<NodeName, Zone>,
    pub(super) expires: SystemTime,
    pub(super) passwords: Passwords,
}

pub(super) struct Draft {
    pub(super) name: NodeName,
    pub(super) config: Config,
    text: String,
}

impl Change<'_> {
    /// The drafts of the named hosts, and then those of the other bundles.
    pub(super) fn drafts(&self) -> Result<Vec<Draft>, Failure> {
        let existing = self.hosts.iter().filter(|it| self.folder.has_bundle(it));
        let mut drafts = existing
            .map(|it| self.edit(it))
            .collect::<Result<Vec<_>, _>>()?;
        let (mut shared, old) = (shared_settings(&drafts), drafts.len());
        // The plan may be newer than the bundles, or the operator may have removed their leases.
        if old > 0
            && self.plan.has_leases()
            && !drafts.iter().any(|it| it.config.reads == Reads::Leased)
        {
            shared
                .entry("reads".into())
                .or_insert_with(|| "auto".into());
        }
        for name in self.named.iter().filter(|it| !self.folder.has_bundle(it)) {
            let new = self.create(name, &shared)?;
            warn_of_missing(&drafts[..old], &new);
            drafts.push(new);
        }
        drafts.sort_by_key(|draft| {
            self.named
                .iter()
                .position(|it| *it == draft.name)
                .unwrap_or(usize::MAX)
        });
        Ok(drafts)
    }

    fn create(&self, name: &NodeName, shared: &Settings) -> Result<Draft, Failure> {
        let mut settings = self
            .plan
            .settings_of(name, &self.passwords.hashes().join(", "));
        // A new host has no data that an earlier disk key has encrypted.
        settings.remove(PREVIOUS_DISK_KEY);
        settings.extend(shared.clone());
        settings.extend(self.settings.clone());
        settings.extend(self.zone_of(name));
        self.set_founding(name, &mut settings, |it| plan::load(None, it))?;
        Ok(Draft {
            name: name.clone(),
            config: plan::load(None, &settings)?,
            text: plan::text(&settings),
        })
    }

    fn edit(&self, name: &NodeName) -> Result<Draft, Failure> {
        let dir = self.folder.bundle(name);
        let file = dir.join(CONFIG_FILE);
        let (mut text, mut settings) = (bundle::read(&file)?, Settings::new());
        if self.takes_flags(name) {
            settings.extend(self.settings.clone());
        }
        if self.mode != Mode::Repeat {
            settings.extend(self.zone_of(name));
            self.set_founding(name, &mut settings, |it| plan::load(Some(&file), it))?;
        }
        if let Some(listed) = edit::value(&text, "requirepass") {
            let users = self
                .passwords
                .users(listed, bundle::password(&dir).ok().as_deref());
            if !edit::items(&users).eq(edit::items(listed)) {
                settings.insert("requirepass".into(), users);
            }
        }
        let config = plan::load(Some(&file), &settings)?;
        for key in keys::KEYS {
            if let Some(value) = settings.get(key.name) {
                text = edit::with(&text, key, value);
            }
        }
        Ok(Draft {
            name: name.clone(),
            config,
            text,
        })
    }

    fn zone_of(&self, name: &NodeName) -> Option<(String, String)> {
        Some(("zone".into(), self.zones.get(name)?.as_str().into()))
    }

    fn takes_flags(&self, name: &NodeName) -> bool {
        self.mode == Mode::Update || self.mode != Mode::Repeat && self.named.contains(name)
    }

    /// Chooses `bootstrapper` and `bootstrap_expect`, unless the flags of this run do.
    fn set_founding(
        &self,
        name: &NodeName,
        settings: &mut Settings,
        load: impl Fn(&Settings) -> Result<Config, Failure>,
    ) -> Result<(), Failure> {
        let is_given = |key| self.takes_flags(name) && self.settings.contains_key(key);
        if !is_given(EXPECT) {
            // An earlier number need not fit the new settings.
            settings.insert(EXPECT.into(), "all".into());
        }
        let config = load(settings)?;
        let mut list = config.bootstrapper;
        if !is_given(BOOTSTRAPPER) {
            list = self.bootstrappers(list);
            settings.insert(BOOTSTRAPPER.into(), plan::list(&list));
        }
        // A first run finds bundles if it was interrupted, or if the plan of a ring is lost.
        let may_found = |old: Config| old.founding_rule() == FoundingRule::All;
        let is_first = self.mode == Mode::Create
            && (!self.folder.has_bundle(name)
                || bundle::config(&self.folder.bundle(name)).is_ok_and(may_found));
        // Nodes without a folder are blank after each restart, and have to found their ring again.
        let expect = if !is_first && config.data_dir.is_some() {
            "never".into()
        } else if self.is_service(&list) {
            // The name may lead only to those hosts that have started.
            self.hosts.len().min(u8::MAX.into()).to_string()
        } else {
            "all".into()
        };
        if !is_given(EXPECT) {
            settings.insert(EXPECT.into(), expect);
        }
        Ok(())
    }

    /// Brings a list up to date. One that the operator has chosen only loses the hosts that are gone.
    fn bootstrappers(&self, mut list: Vec<NodeName>) -> Vec<NodeName> {
        list.retain(|it| !self.gone.contains(it));
        let is_chosen = list.len() > 1 && self.plan.settings.contains_key(BOOTSTRAPPER);
        if is_chosen || self.is_service(&list) {
            return list;
        }
        list.retain(|it| !self.hosts.contains(it));
        [self.hosts.clone(), list].concat()
    }

    /// Whether a list has only other names than those of the hosts.
    fn is_service(&self, list: &[NodeName]) -> bool {
        !list.is_empty() && !list.iter().any(|it| self.hosts.contains(it))
    }

    /// Writes a bundle, and returns whether it has changed.
    pub(super) fn write(&self, draft: &Draft) -> Result<bool, Failure> {
        let out = self.folder.bundle(&draft.name);
        let contents = || {
            [CONFIG_FILE, PASSWORD_FILE, ca::CERT_FILE, ca::CA_CERT_FILE]
                .map(|it| bundle::read(&out.join(it)).ok())
        };
        let before = contents();
        folder::create(&out)?;
        self.certify(&draft.name)?;
        // A key that the bundle has named before may be in use, so a lost one is not replaced.
        let named = before[0].iter().flat_map(|it| bundle::disk_keys(it));
        if let Some(name) = bundle::disk_key(&draft.text, DISK_KEY)
            && !Vec::from_iter(named).contains(&name)
            && !out.join(name).exists()
        {
            bundle::write(&out.join(name), &keygen::disk_key()?, PRIVATE)?;
        }
        if before[0].as_ref() != Some(&draft.text) {
            let file = out.join(CONFIG_FILE);
            let mode = fs::metadata(&file).map_or(PUBLIC, |it| it.permissions().mode());
            bundle::write(&file, &draft.text, mode)?;
        }
        passwords::write(&out.join(PASSWORD_FILE), &self.passwords.current)?;
        if self.named.contains(&draft.name) {
            // A certificate of the operator's own for clients may exist only on the host.
            let config = Config {
                client_cert: None,
                advertise: draft.name.clone(),
                ..bundle::config(&out)?
            };
            let remedy = format!("for a new identity, remove {} and use --add", out.display());
            Identity::of_node(&config).map_err(|error| Failure::from(error).and(&remedy))?;
        }
        Ok(contents() != before)
    }

    fn certify(&self, name: &NodeName) -> Result<(), Failure> {
        let (authority, out) = (self.folder.authority(), self.folder.bundle(name));
        let is_named = self.named.contains(name);
        if is_named && !out.join(ca::KEY_FILE).exists() {
            let subject = Subject {
                name: name.clone(),
                role: Role::Node,
                ring: self.plan.ring.clone(),
                expires: self.expires,
            };
            let hosts = self.plan.with(&Settings::new(), &self.san).san;
            return Ok(ca::issue(&authority, &subject, &hosts, &out)?);
        }
        let keep = if is_named {
            Keep::Revocations
        } else {
            Keep::AuthoritiesAndRevocations
        };
        ca::copy_trust(&authority, &out, keep)?;
        if self.san.is_empty() || !self.takes_flags(name) {
            return Ok(());
        }
        let file = out.join(ca::CERT_FILE);
        let own = identity::inspect_pem(bundle::read(&file)?.as_bytes())
            .map_err(folder::wrong(&file))?
            .remove(0);
        if !self.san.iter().all(|it| own.hosts.contains(it)) {
            let end = SystemTime::UNIX_EPOCH
                + Duration::from_secs(own.not_after_s.try_into().unwrap_or(0));
            ca::renew(&authority, &out, &self.san, self.expires.max(end))?;
        }
        Ok(())
    }
}

/// The settings of the whole ring in which all bundles agree. They may have been edited since the first run.
fn shared_settings(drafts: &[Draft]) -> Settings {
    let agreed = |key: &str| {
        let mut values = drafts.iter().map(|it| edit::value(&it.text, key));
        let first = values.next()??;
        values
            .all(|it| it == Some(first))
            .then(|| (key.to_owned(), first.to_owned()))
    };
    SHARED.into_iter().filter_map(agreed).collect()
}

/// Names the settings that the operator has added to all old bundles, and that a new one lacks.
fn warn_of_missing(old: &[Draft], new: &Draft) {
    for key in keys::KEYS {
        let has = |draft: &Draft| edit::value(&draft.text, key.name).is_some();
        if !old.is_empty() && old.iter().all(has) && !has(new) && key.name != PREVIOUS_DISK_KEY {
            eprintln!(
                "chordite: all other bundles set {}, and that of {} does not: add it with --set \
                 if the host needs it",
                key.name, new.name
            );
        }
    }
}

const BOOTSTRAPPER: &str = "bootstrapper";
const SHARED: [&str; 16] = [
    "minority",
    "reads",
    "cross_slot_multi",
    "replication",
    "write_quorum",
    "write_quorum_min",
    "successors",
    "virtual_nodes_max",
    "value_max",
    "routing",
    "eviction",
    "flush",
    "tombstone_age",
    "requirepass",
    "client_ca",
    DISK_KEY,
];
