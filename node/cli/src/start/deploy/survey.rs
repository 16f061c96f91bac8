//! Looks at all hosts before the first change, and refuses a run that would fail or do harm.

use files::config::Config;
use files::exit::Exit;
use proto::chord::FoundingRule;
use proto::peer::NodeName;

use super::changes::Changes;
use super::facts::{Facts, View};
use super::majority::{Majority, Modes};
use super::plan::{Leaver, Quorum, Survey};
use super::record::Record;
use super::site::{Site, admin_of};
use super::wanted::{self, Bundle, Removed};
use crate::failure::Failure;
use crate::start::bundle::{self, CONFIG_FILE};

/// One look at a host.
struct Look {
    facts: Facts,
    config: Option<Config>,
    view: View,
}

impl Site<'_> {
    pub(super) fn survey(&mut self) -> Result<Survey, Failure> {
        let wanted = self.wanted;
        // The looks come after the slow copies, to be fresh.
        self.stage()?;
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
        let (mut hosts, mut changes, mut questions) = (Vec::new(), Changes::default(), Vec::new());
        for (bundle, look) in wanted.bundles.iter().zip(&looks) {
            let (compared, host) = (self.compare(bundle, &look.facts)?, bundle.name.host());
            changes.add(host, compared.changes);
            questions.extend(compared.host.moves.iter().map(|it| it.question(host)));
            questions.extend(compared.question);
            hosts.push(compared.host);
        }
        questions.extend(changes.question());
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
            left_out: wanted.left_out.clone(),
            quorum: Quorum::of(installed.first().unwrap_or(&config)),
            changes: changes.show(),
            questions,
            needs_founder: !wanted.history.has_run && wanted.bundles.iter().all(Bundle::only_joins),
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

    fn look(&mut self, host: &str) -> Result<Look, Failure> {
        let remote = self.remote(host);
        let facts = remote.facts()?;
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
                has_served: !look.as_ref().is_ok_and(|it| it.facts.is_new()),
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
        };
        let look = self.look(host)?;
        if removed.has_rival(&look.facts) {
            let why = format!("{host}: it has another key than the host that was removed");
            let remedy = "name the present folder of this ring with --dir";
            return Ok(Err(Failure::usage(why).and(remedy)));
        }
        // An older copy of the folder must not bring this host back, even if it lists no other one.
        let wanted = self.wanted;
        let remote = self.remote(host);
        remote.read_record(&look.facts, wanted)?;
        remote.next_record = remote.record.as_ref().map(|last| Record {
            is_removed: true,
            states: last.states.clone(),
            ..Record::next(Some(last), wanted.history.present(), last.data_dir.clone())
        });
        Ok(Ok(look))
    }

    /// Every host of the ring must be in the folder, or recorded as removed.
    fn check_hosts(&self, ring: &View, leavers: &[Leaver]) -> Result<(), Failure> {
        let (dir, bundles) = (self.wanted.dir.display(), &self.wanted.bundles);
        for name in ring.hosts() {
            let host = name.host();
            if bundles.iter().any(|it| it.name == *name) || self.wanted.left_out.contains(host) {
                continue;
            }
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
