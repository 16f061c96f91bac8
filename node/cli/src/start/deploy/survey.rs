//! Looks at all hosts before the first change, and refuses a run that would fail or do harm.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use files::ca::KEY_FILE;
use files::config::{Config, Minority};
use files::exit::Exit;
use proto::chord::FoundingRule;
use proto::peer::NodeName;

use super::facts::{Facts, View};
use super::majority::{Majority, Modes};
use super::package::{Kind, Package};
use super::plan::{Host, Leaver, Program, Survey};
use super::ssh::Session;
use super::wanted::{self, Bundle, Removed, Wanted};
use crate::address;
use crate::failure::Failure;
use crate::start::bundle::{self, CONFIG_FILE, INSTALLED};

/// The connections to the hosts.
pub(super) struct Site<'a> {
    pub(super) wanted: &'a Wanted,
    pub(super) package: &'a Package,
    user: Option<&'a str>,
    /// Only a removed host stays here as a failure, so that it is not dialled twice.
    remotes: BTreeMap<String, Result<Remote, Failure>>,
}

pub(super) struct Remote {
    pub(super) session: Session,
    /// The admin address of the node that runs there.
    pub(super) admin: String,
    /// The version of the program that the host has received, and has yet to install.
    pub(super) staged: Option<String>,
    /// Whether it has received a configuration that replaces its own before that program starts.
    pub(super) is_amended: bool,
    has_bundle: bool,
    /// The number of members that its node has shown to the survey.
    members_seen: usize,
}

/// One look at a host.
struct Look {
    facts: Facts,
    config: Option<Config>,
    view: View,
}

impl<'a> Site<'a> {
    pub(super) const fn new(
        wanted: &'a Wanted,
        package: &'a Package,
        user: Option<&'a str>,
    ) -> Self {
        Self {
            wanted,
            package,
            user,
            remotes: BTreeMap::new(),
        }
    }

    /// A host that the survey has reached.
    pub(super) fn remote(&mut self, host: &str) -> &mut Remote {
        let found = self.remotes.get_mut(host).and_then(|it| it.as_mut().ok());
        found.expect("the survey has reached every host of a step")
    }

    pub(super) fn survey(&mut self) -> Result<Survey, Failure> {
        let wanted = self.wanted;
        // All hosts are locked before the slow copies begin, and the looks come last to be fresh.
        for bundle in &wanted.bundles {
            let host = bundle.name.host();
            self.connect(host).map_err(|it| match it.exit {
                Exit::Network => it.and(&format!(
                    "if the host is gone for good, run `chordite init --remove {host}`"
                )),
                _ => it,
            })?;
        }
        for bundle in &wanted.bundles {
            self.prepare(bundle)?;
        }
        let looks = wanted.bundles.iter().map(|it| self.look(it.name.host()));
        let looks = looks.collect::<Result<Vec<_>, _>>()?;
        let mut views = Vec::from_iter(looks.iter().map(|it| it.view.clone()));
        let leavers = self.leavers(&looks, &mut views)?;
        let ring = View::merged(&views);
        self.check_hosts(&ring, &leavers)?;
        let installed = Vec::from_iter(looks.iter().flat_map(|it| &it.config));
        // The folder may be a copy from before the closing, and the ring may be stopped.
        let is_closed = |it: &&Config| it.founding_rule() == FoundingRule::Never;
        if !ring.members.is_empty() || installed.iter().any(is_closed) {
            self.close_founding()?;
        }
        let wanted = self.wanted;
        let mut hosts = Vec::new();
        for (bundle, look) in wanted.bundles.iter().zip(&looks) {
            hosts.push(self.host(bundle, look)?);
        }
        let names = wanted.bundles.iter().map(|it| &it.name);
        let members = Vec::from_iter(names.filter(|it| ring.members.contains(it)));
        let running = members.iter().map(|it| self.status(it.host()));
        let running = running.collect::<Result<Vec<_>, _>>()?;
        let config = &wanted.bundles[0].config;
        let modes = Modes {
            wanted: config,
            running: &running,
            installed: &installed,
            is_upgrade_due: looks.iter().any(|it| it.facts.has("is_upgrade_due")),
        };
        let majority = modes.change(&ring, &leavers)?;
        if majority != Majority::Whole {
            for (member, status) in members.iter().zip(&running) {
                check_ring_wide(member.host(), status, config)?;
            }
        }
        Ok(Survey {
            hosts,
            leavers,
            ring,
            can_spare_host: can_spare_host(installed.first().unwrap_or(&config)),
            needs_founder: wanted.bundles.iter().all(Bundle::only_joins),
            majority,
        })
    }

    /// Goes on with bundles that only join, so that hosts with empty folders found no second ring.
    fn close_founding(&mut self) -> Result<(), Failure> {
        let Some(closed) = self.wanted.closed.as_deref() else {
            return Ok(());
        };
        self.wanted = closed;
        for bundle in &closed.bundles {
            let session = &mut self.remote(bundle.name.host()).session;
            session.send("bundle", CONFIG_FILE, bundle.text(CONFIG_FILE).as_bytes())?;
        }
        Ok(())
    }

    fn connect(&mut self, host: &str) -> Result<(), Failure> {
        if let Entry::Vacant(entry) = self.remotes.entry(host.to_owned()) {
            entry.insert(Session::open(host, self.user).map(|session| Remote {
                session,
                admin: admin_of(&Config::defaults()),
                staged: None,
                is_amended: false,
                has_bundle: false,
                members_seen: 0,
            }));
        }
        self.remotes[host].as_ref().map(drop).map_err(Clone::clone)
    }

    /// Gives a host its package and its bundle, and lets it check both.
    fn prepare(&mut self, bundle: &Bundle) -> Result<(), Failure> {
        let (host, package) = (bundle.name.host(), self.package);
        let own = self.wanted.dir.join(host);
        let remote = self.remote(host);
        if remote.has_bundle {
            return Ok(());
        }
        let facts = remote.facts(host)?;
        if !facts.has("has_systemd") {
            let why = format!("{host}: systemd does not run there");
            return Err(Failure::usage(why).and("see docs/INSTALLING.md#without-systemd"));
        }
        if bundle.has_rival(&facts) {
            return Err(Failure::usage(format!(
                "{host}: {INSTALLED}/{KEY_FILE} is another key than that in {}; name the folder of its \
                 ring with --dir. To give the host a new identity, retire its node and remove that \
                 file and its data",
                own.display()
            )));
        }
        remote.staged = package.stage(host, &mut remote.session, &facts)?;
        for (file, text) in bundle.files() {
            remote.session.send("bundle", file, text.as_bytes())?;
        }
        let checked = remote.session.ask(&["check"])?;
        checked
            .or_fail(host, "it refuses its bundle")
            .map_err(|it| {
                let message = it
                    .message
                    .replace(RECEIVED_BUNDLE, &own.display().to_string());
                let remedy = "correct the bundle, or update an older program with --package";
                Failure::new(it.exit, message).and(remedy)
            })?;
        if remote.staged.is_some() && facts.has("runs") {
            let checked = remote.session.ask(&["check_installed"])?;
            let checked = checked.or_fail(host, "the new program refuses the installed bundle");
            checked.map_err(|it| it.and("deploy without --package first"))?;
        }
        if let Some(text) = bundle.amended(&facts).filter(|_| remote.staged.is_some()) {
            remote
                .session
                .send("bundle", "amended.ini", text.as_bytes())?;
            remote.is_amended = true;
        }
        remote.has_bundle = true;
        Ok(())
    }

    fn look(&mut self, host: &str) -> Result<Look, Failure> {
        let remote = self.remote(host);
        let facts = remote.facts(host)?;
        let config = wanted::installed_config(&facts)?;
        if let Some(config) = &config {
            remote.admin = admin_of(config);
        }
        let mut view = View::default();
        if facts.has("runs") {
            // A node that cannot tell may be serving, so it must not pass for one that is down.
            view = match View::ask(&mut remote.session, &remote.admin)? {
                Ok(view) => view,
                Err(_) if remote.is_outside()? => view,
                Err(why) => {
                    let why = format!("{host}: its node runs, but does not show its ring: {why}");
                    let remedy = "stop it there with `systemctl stop chordite` if that lasts";
                    return Err(Failure::new(Exit::Network, why).and(remedy));
                }
            };
        }
        remote.members_seen = view.members.len();
        Ok(Look {
            facts,
            config,
            view,
        })
    }

    /// Looks at the removed hosts that the ring or its hosts still know, and adds their views. The
    /// names of the others may belong to strangers by now.
    fn leavers(&mut self, looks: &[Look], views: &mut Vec<View>) -> Result<Vec<Leaver>, Failure> {
        let ring = View::merged(views);
        let listed = looks.iter().flat_map(|it| &it.config);
        let known = Vec::from_iter(ring.hosts().chain(listed.flat_map(|it| &it.bootstrapper)));
        let mut leavers = Vec::new();
        for removed in &self.wanted.removed {
            let name = known.iter().find(|it| it.host() == removed.host);
            // The removed hosts may be all that is left of the ring.
            if name.is_none() && !ring.members.is_empty() {
                continue;
            }
            let look = self.look_at_removed(removed)?;
            let own = look.as_ref().ok().and_then(|it| it.config.as_ref());
            let has = |fact| look.as_ref().is_ok_and(|it| it.facts.has(fact));
            let leaver = Leaver {
                host: removed.host.clone(),
                name: name.copied().or(own.map(|it| &it.advertise)).cloned(),
                is_revoked: removed.is_revoked,
                unreached: look.as_ref().err().cloned(),
                is_leaving: has("is_leaving"),
                is_active: has("runs") || has("is_enabled"),
                has_served: !look.as_ref().is_ok_and(|it| is_new(&it.facts)),
            };
            views.extend(look.as_ref().map(|it| it.view.clone()));
            leavers.push(leaver);
        }
        Ok(leavers)
    }

    /// The inner error is the reason why the host counts as unreachable.
    fn look_at_removed(&mut self, removed: &Removed) -> Result<Result<Look, Failure>, Failure> {
        let host = &removed.host;
        if removed.is_revoked {
            return Ok(Err(Failure::usage(format!(
                "{host} is revoked, and may be a thief's"
            ))));
        }
        match self.connect(host) {
            Err(failure) if failure.exit == Exit::Network => return Ok(Err(failure)),
            connected => connected?,
        }
        let look = self.look(host)?;
        if removed.has_rival(&look.facts) {
            let why = format!("{host}: it has another key than the host that was removed");
            let remedy = "name the present folder of this ring with --dir";
            return Ok(Err(Failure::usage(why).and(remedy)));
        }
        Ok(Ok(look))
    }

    /// Every host of the ring must be in the folder, or recorded as removed.
    fn check_hosts(&self, ring: &View, leavers: &[Leaver]) -> Result<(), Failure> {
        let (dir, bundles) = (self.wanted.dir.display(), &self.wanted.bundles);
        for name in ring.hosts() {
            if bundles.iter().any(|it| it.name == *name) {
                continue;
            }
            let host = name.host();
            match leavers.iter().find(|it| it.name.as_ref() == Some(name)) {
                None => {
                    return Err(Failure::usage(format!(
                        "{name} belongs to the ring, but {dir} has neither its bundle nor a record of its \
                         removal; put the bundle back, or name the present folder with --dir. To remove \
                         the host by hand, run `chordite leave` there, or `chordite forget {host}` if it is dead"
                    )));
                }
                Some(Leaver {
                    unreached: Some(failure),
                    is_revoked: false,
                    ..
                }) if ring.members.contains(name) => {
                    let effect = "its node still serves in the ring, and can leave only from there";
                    return Err(failure.clone().and(effect));
                }
                Some(_) => {}
            }
        }
        let is_listed = |name: &NodeName| {
            let lists = |it: &Bundle| it.name == *name || it.config.bootstrapper.contains(name);
            bundles.iter().any(lists)
        };
        match ring.members.first() {
            Some(old) if !ring.hosts().any(is_listed) => Err(Failure::usage(format!(
                "{dir} has removed all hosts of the ring, so the new ones cannot find it; rename {0}.removed \
                 to {0}, run `chordite init --update` and deploy, and remove {0} afterwards",
                old.host()
            ))),
            _ => Ok(()),
        }
    }

    fn status(&mut self, host: &str) -> Result<serde_json::Value, Failure> {
        let remote = self.remote(host);
        let words = ["chordite", "status", "--json", "--node", &remote.admin];
        let status = remote.session.ask(&words)?;
        crate::admin::parse(&status.or_fail(host, "cannot read the status of its node")?)
    }

    fn host(&mut self, bundle: &Bundle, Look { facts, .. }: &Look) -> Result<Host, Failure> {
        let is_deb = self.package.kind == Kind::Deb;
        let staged = self.remote(bundle.name.host()).staged.clone();
        Ok(Host {
            name: bundle.name.clone(),
            runs: facts.has("runs"),
            is_new: is_new(facts),
            difference: bundle.difference(facts)?,
            // Without the deb, a new program brings its unit through `chordite install`.
            is_unapplied: facts.has("is_unapplied")
                || !facts.has("is_enabled")
                || staged.is_some() && !is_deb,
            program: match staged {
                Some(new) => Program::Replaced {
                    old: facts.version(),
                    new,
                },
                None if facts.has("is_outdated") => Program::NotStarted,
                None => Program::Current,
            },
        })
    }
}

impl Remote {
    fn facts(&mut self, host: &str) -> Result<Facts, Failure> {
        let reply = self.session.ask(&["facts"])?;
        Ok(Facts::parse(&reply.or_fail(host, "cannot look at it")?))
    }

    /// Whether its node has joined a ring since the survey, and so may serve clients now.
    pub(super) fn has_joined(&mut self) -> Result<bool, Failure> {
        let view = View::ask(&mut self.session, &self.admin)?;
        Ok(view.is_ok_and(|it| it.members.len() > self.members_seen))
    }

    /// Whether the node says that it serves no key, as it does while it starts.
    fn is_outside(&mut self) -> Result<bool, Failure> {
        let words = ["chordite", "ready", "--serving", "--node", &self.admin];
        let reply = self.session.ask(&words)?;
        Ok(reply.exit == Exit::Absent && reply.text.contains("[-] "))
    }
}

/// Compares with the running node, because its files may be newer than its settings.
fn check_ring_wide(host: &str, status: &serde_json::Value, wanted: &Config) -> Result<(), Failure> {
    for (key, new) in bundle::ring_wide(wanted) {
        let old = match &status[key] {
            serde_json::Value::Null => continue,
            serde_json::Value::String(word) => word.clone(),
            number => number.to_string(),
        };
        if old != new {
            return Err(Failure::usage(format!(
                "{host} runs with {key} = {old}, and the bundles have {new}: all hosts must change this \
                 setting together. When `chordite ready --in-sync` succeeds, run `systemctl stop chordite` \
                 on every host, and then deploy again; see docs/INSTALLING.md#change-a-setting"
            )));
        }
    }
    Ok(())
}

pub(super) fn admin_of(config: &Config) -> String {
    address::of_own(config.admin_address).to_string()
}

/// Whether the host has never been in a ring, as far as its files tell.
fn is_new(facts: &Facts) -> bool {
    !facts.has(KEY_FILE) || facts.has("is_new")
}

/// Whether a ring with enough hosts serves all keys while one of them is stopped.
fn can_spare_host(config: &Config) -> bool {
    let needed = match config.minority {
        Minority::Serve => 1,
        Minority::Refuse => config.replication / 2 + 1,
    };
    config.replication > needed.max(config.write_quorum_min)
}

/// The folder in which `host.sh` keeps the received bundle.
const RECEIVED_BUNDLE: &str = "/run/chordite-deploy/bundle";
