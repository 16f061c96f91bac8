//! Carries out the steps of a plan, one host at a time, and waits for the ring between them.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use files::exit::Exit;
use proto::peer::NodeName;

use super::consent::Consent;
use super::facts::View;
use super::package::Kind;
use super::plan::{Action, Check, OUTAGE, Step};
use super::site::{self, Site};
use super::ssh::Reply;
use crate::failure::Failure;
use crate::print;

pub(super) struct Rollout<'a, 'b> {
    pub(super) site: &'a mut Site<'b>,
    pub(super) consent: &'a mut Consent,
    /// The hosts that are members of the ring by now.
    pub(super) members: BTreeSet<String>,
    /// The limit of each wait.
    pub(super) patience: Duration,
}

/// The reason why the ring is not ready yet, with the host that tells it; `None` if it is ready.
type Obstacle = Option<String>;

impl Rollout<'_, '_> {
    pub(super) fn take(&mut self, step: &Step) -> Result<(), Failure> {
        let host = &step.host;
        match &step.action {
            Action::Update(_, check) => self.update(host, *check),
            Action::Start => self.restart(host),
            Action::AwaitStart => self.await_start(host),
            Action::AwaitJoin => {
                self.members.insert(host.clone());
                self.await_replicas()
            }
            Action::Reload(_, check) => self.reload(host, *check),
            Action::Restart(_, check) => self.restart_member(host, *check),
            Action::Certify => self.act(host, "reload", "cannot apply the bundle"),
            Action::Found => self.found(host),
            Action::Retire(check) => self.retire(host, *check),
            Action::Disable => self.act(host, "disable", "cannot disable its service"),
            Action::Forget(name) => self.forget(name),
            Action::Stop(check) => self.stop(host, *check),
            Action::Upgrade { .. } => self.upgrade(host),
        }
    }

    fn update(&mut self, host: &str, check: Check) -> Result<(), Failure> {
        if check == Check::None {
            // The old bundle may be the reason why the node is outside the ring.
            self.act(host, "stop", "cannot stop its node")?;
        }
        let staged = self.site.remote(host).staged.take();
        self.wait("the lock of dpkg", |rollout| {
            // The deb restarts the node by itself, so the check comes before each attempt.
            rollout.await_permission(host, check)?;
            match &staged {
                Some(staged) => rollout.install(host, staged.kind),
                None => Ok(None),
            }
        })?;
        if check == Check::None {
            return Ok(());
        }
        self.act(host, "restart_outdated", "its node does not start")?;
        self.await_replicas()
    }

    fn install(&mut self, host: &str, kind: Kind) -> Result<Obstacle, Failure> {
        if self.site.remote(host).is_amended {
            self.act(host, "amend", "cannot change its configuration")?;
        }
        let action = match kind {
            Kind::Deb => "install_deb",
            Kind::Archive | Kind::Program => "install_tree",
        };
        let reply = self.site.remote(host).session.ask(&[action])?;
        if kind == Kind::Deb && reply.exit == Exit::Absent {
            return Ok(Some(format!("{host}: {}", reply.text)));
        }
        reply
            .or_fail(host, "cannot install the program")
            .map(|_| None)
    }

    fn reload(&mut self, host: &str, check: Check) -> Result<(), Failure> {
        // The new settings may be the cure for a ring that is not in sync, once all hosts have them.
        let was_in_sync = self.replicas()?.is_none();
        let reply = self.site.remote(host).session.ask(&["reload"])?;
        let said = reply.or_fail(host, "cannot apply the bundle")?;
        if let Some(line) = said
            .lines()
            .find(|it| it.starts_with("a restart is needed"))
        {
            let (need, _advice) = line.rsplit_once(": ").unwrap_or((line, ""));
            print::text(&format!("{host}:   {need}\n"))?;
            match check {
                Check::InSync => self.consent.ask(OUTAGE)?,
                // The other hosts still need their reload.
                Check::Never => {
                    return print::text(&format!("{host}:   a later run restarts it\n"));
                }
                Check::None | Check::ToStop | Check::Spared => {}
            }
            return self.restart_member(host, check);
        }
        if was_in_sync {
            self.await_replicas()?;
        }
        Ok(())
    }

    fn restart_member(&mut self, host: &str, check: Check) -> Result<(), Failure> {
        self.await_permission(host, check)?;
        self.restart(host)?;
        self.await_replicas()
    }

    /// Installs the bundle, and starts the node with it.
    fn restart(&mut self, host: &str) -> Result<(), Failure> {
        let bundles = &self.site.wanted.bundles;
        let bundle = bundles.iter().find(|it| it.name.host() == host);
        let bundle = bundle.expect("only hosts of the folder are started");
        let remote = self.site.remote(host);
        let reply = remote.session.ask(&["restart"])?;
        let said = reply.or_fail(host, "cannot start its node with the bundle")?;
        remote.admin = site::admin_of(&bundle.config);
        // The other hosts of a new ring are not up yet.
        let is_news = |it: &&str| it.starts_with("warn") && !it.contains(" bootstrapper ");
        for warning in said.lines().filter(is_news) {
            print::text(&format!("{host}:   {warning}\n"))?;
        }
        Ok(())
    }

    fn await_start(&mut self, host: &str) -> Result<(), Failure> {
        self.wait("its start", |rollout| {
            let obstacle = rollout.ready(host, None)?;
            // Hosts without data would wait for each other for ever.
            match obstacle {
                Some(why)
                    if why.contains(BLANK)
                        && rollout.members.is_empty()
                        && rollout.are_all_blank()? =>
                {
                    rollout.found_again(host, &why).map(|()| Some(why))
                }
                _ => Ok(obstacle),
            }
        })?;
        self.members.insert(host.to_owned());
        Ok(())
    }

    /// A host can have data without a bundle, for example after a new system disk. So every node
    /// must say that it has none, unless the ring starts by itself.
    fn found(&mut self, host: &str) -> Result<(), Failure> {
        self.wait("all hosts to say that they have no data", |rollout| {
            let obstacle = rollout.ready(host, None)?;
            if obstacle.is_none() || !rollout.are_all_blank()? {
                return Ok(obstacle);
            }
            rollout.tell_to_found(host).map(|()| None)
        })
    }

    /// Offers a new ring in place of one whose hosts are all blank, as `blank` says of this one.
    fn found_again(&mut self, host: &str, blank: &str) -> Result<(), Failure> {
        if !self.site.wanted.left_out.is_empty() {
            let doubt = "a host that is left out may have the ring's data";
            return Err(Failure::new(Exit::Data, blank).and(doubt));
        }
        let agreed = self.consent.ask_to_found();
        agreed.map_err(|it| Failure::new(Exit::Data, it.message))?;
        print::text(&format!("{host}:   founds a new ring\n"))?;
        self.members.insert(host.to_owned());
        self.tell_to_found(host)
    }

    fn tell_to_found(&mut self, host: &str) -> Result<(), Failure> {
        let remote = self.site.remote(host);
        let words = ["chordite", "found", "--node", &remote.admin];
        let reply = remote.session.ask(&words)?;
        reply.or_fail(host, "cannot found the ring").map(drop)
    }

    fn are_all_blank(&mut self) -> Result<bool, Failure> {
        for bundle in &self.site.wanted.bundles {
            let obstacle = self.ready(bundle.name.host(), None)?;
            if !obstacle.is_some_and(|it| it.contains(BLANK)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn retire(&mut self, host: &str, check: Check) -> Result<(), Failure> {
        self.await_permission(host, check)?;
        let remote = self.site.remote(host);
        let reply = remote.session.watch(&["retire", &remote.admin])?;
        // The lines before the last one are the progress, which has been shown.
        let text = reply.text.lines().last().unwrap_or_default().to_owned();
        Reply { text, ..reply }.or_fail(host, "it has not left the ring")?;
        self.members.remove(host);
        self.await_replicas()
    }

    /// `chordite forget` refuses a host that does not count as down. So it is repeated until the ring
    /// has noticed the loss, and is not needed once the ring has replaced the host by itself.
    fn forget(&mut self, name: &NodeName) -> Result<(), Failure> {
        let host = self.members.first().expect("a ring runs").clone();
        self.wait(&format!("the ring to give up {name}"), |rollout| {
            let remote = rollout.site.remote(&host);
            let words = ["chordite", "forget", name.as_str(), "--node", &remote.admin];
            let reply = remote.session.ask(&words)?;
            if reply.exit == Exit::Ok {
                return Ok(None);
            }
            match View::ask(&mut remote.session, &remote.admin)? {
                Ok(view) if !view.lists(name) => Ok(None),

                _ => Ok(Some(format!("{host}: {}", reply.text))),
            }
        })
    }

    fn stop(&mut self, host: &str, check: Check) -> Result<(), Failure> {
        self.await_permission(host, check)?;
        self.members.clear();
        self.act(host, "stop_for_upgrade", "cannot stop its node")
    }

    fn upgrade(&mut self, host: &str) -> Result<(), Failure> {
        self.await_replicas()?;
        self.wait("the upgrade", |rollout| {
            let remote = rollout.site.remote(host);
            let reply = remote
                .session
                .ask(&["chordite", "upgrade", "--node", &remote.admin])?;
            // The node refuses with this code while copies are missing.
            if reply.exit == Exit::Absent {
                return Ok(Some(format!("{host}: {}", reply.text)));
            }
            reply.or_fail(host, "cannot upgrade the ring").map(|_| None)
        })?;
        for bundle in &self.site.wanted.bundles {
            self.act(bundle.name.host(), "end_upgrade", "cannot note the upgrade")?;
        }
        Ok(())
    }

    fn await_permission(&mut self, host: &str, check: Check) -> Result<(), Failure> {
        let allowed = match check {
            Check::None => Ok(()),
            Check::InSync | Check::Spared => self.await_replicas(),
            Check::Never => unreachable!("a plan with such a stop is refused"),
            Check::ToStop => self.wait(&format!("the ring to spare {host}"), |it| {
                it.ready(host, Some("--to-stop"))
            }),
        };
        allowed.map_err(|it| it.and(&format!("{host} has not been stopped")))
    }

    pub(super) fn await_replicas(&mut self) -> Result<(), Failure> {
        self.wait("the replicas", Self::replicas)
    }

    fn replicas(&mut self) -> Result<Obstacle, Failure> {
        let members = self.members.clone();
        for host in &members {
            if let Some(obstacle) = self.ready(host, Some("--level"))? {
                return Ok(Some(obstacle));
            }
        }
        // `ready --level` leaves out the hosts that are down, so each side of a partition may pass it.
        let Some(host) = members.first() else {
            return Ok(None);
        };
        let remote = self.site.remote(host);
        Ok(match View::ask(&mut remote.session, &remote.admin)? {
            Ok(view) => members
                .iter()
                .find(|it| view.members.iter().all(|name| name.host() != *it))
                .map(|lacking| format!("{host}: {lacking} is not in its ring")),
            Err(why) => Some(format!("{host}: {why}")),
        })
    }

    fn ready(&mut self, host: &str, flag: Option<&str>) -> Result<Obstacle, Failure> {
        let remote = self.site.remote(host);
        let words = Vec::from_iter(["ready", &remote.admin].into_iter().chain(flag));
        let reply = remote.session.ask(&words)?;
        if reply.exit != Exit::Absent {
            return reply.or_fail(host, "it is not ready").map(|_| None);
        }
        let unmet = reply.text.lines().filter_map(|it| it.strip_prefix("[-] "));
        let unmet = Vec::from_iter(unmet).join("; ");
        let why = if unmet.is_empty() { reply.text } else { unmet };
        Ok(Some(format!("{host}: {why}")))
    }

    /// Asks until there is no obstacle, and shows the obstacle from time to time.
    fn wait(
        &mut self,
        what: &str,
        mut obstacle: impl FnMut(&mut Self) -> Result<Obstacle, Failure>,
    ) -> Result<(), Failure> {
        let start = Instant::now();
        let mut next_report = REPORT_INTERVAL;
        while let Some(why) = obstacle(self)? {
            let waited = start.elapsed();
            let seconds = waited.as_secs();
            if waited >= self.patience {
                let why = format!("{why}; timed out after {seconds} s waiting for {what}");
                return Err(Failure::new(Exit::Network, why).and("--wait allows more time"));
            }
            if waited >= next_report {
                print::text(&format!("  waiting for {what} ({seconds} s): {why}\n"))?;
                next_report = waited + REPORT_INTERVAL;
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn act(&mut self, host: &str, action: &str, failed: &str) -> Result<(), Failure> {
        let reply = self.site.remote(host).session.ask(&[action])?;
        reply.or_fail(host, failed).map(drop)
    }
}

/// The words of a node that has no data, and may not found a ring.
const BLANK: &str = "it has no data, and only joins";
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);
