//! The output of `chordite init`: the next command, warnings, the URLs for applications, the commands
//! that measure the ring, and those that install the bundles by hand.

use std::path;

use engine::operators::layout::Layout;
use files::ca;
use files::config::{Config, Minority};
use files::exit::Exit;
use proto::chord::FoundingRule;
use proto::peer::{NodeName, Peer};

use super::change::{Change, Draft, Mode};
use super::urls::{self, Urls, bracketed};
use super::{choices, passwords, plan};
use crate::failure::Failure;
use crate::start::bundle;
use crate::{print, tolerance};

pub(super) struct Report<'a> {
    pub(super) change: &'a Change<'a>,
    /// At least one.
    pub(super) drafts: &'a [Draft],
    /// The hosts whose bundles have changed, without those that the command names.
    pub(super) changed: Vec<&'a NodeName>,
    /// Whether nodes with the new settings refuse those with the old ones.
    pub(super) needs_stop: bool,
    /// Whether the ring changes to a majority.
    pub(super) needs_upgrade: bool,
    /// Whether the folder has been rebuilt from its hosts.
    pub(super) is_rebuilt: bool,
    pub(super) has_commands: bool,
    pub(super) shows_password: bool,
}

impl Report<'_> {
    pub(super) fn print(&self, is_json: bool) -> Result<Exit, Failure> {
        let change = self.change;
        let [ca_file, app_file] =
            [ca::CA_CERT_FILE, ca::APP_CA_FILE].map(|it| urls::authority_file(change.folder, it));
        let urls = Urls::of(
            change.folder,
            &self.drafts[0].config,
            self.shows_password.then_some(&change.passwords.current),
        );
        let tolerance = self.tolerance();
        let command = |part: fn(&Self) -> String| match self.has_commands {
            true => part(self),
            false => String::new(),
        };
        let said = format!(
            "{} has the authority's key, the password and the bundles: keep it secret.\n{}{}{}{}{}{}{}{tolerance}{urls}\n{}{}{}",
            change.folder.0.display(),
            self.choices(),
            command(Self::deploying),
            self.rebuilding(),
            command(Self::ports),
            self.hosts(),
            self.warnings(),
            self.minority(),
            command(Self::measuring),
            command(Self::installed_again),
            command(Self::installed_first),
        );
        let said = said.trim_end();
        let bundles: Vec<_> = change.named.iter().map(|it| self.bundle(it)).collect();
        let again: Vec<_> = self.changed.iter().map(|it| self.bundle(it)).collect();
        let fields = serde_json::json!({
            "bundles": bundles, "install_again": again, "url": urls.plain, "database_16_url": urls.database_16,
            "cluster_url": urls.cluster, "ca_cert": ca_file, "app_ca_cert": app_file, "tolerance": Vec::from_iter(tolerance.lines()),
        });
        print::done(said, is_json, fields)
    }

    fn deploying(&self) -> String {
        let dir = self.change.folder.0;
        let flag = match dir == path::Path::new(bundle::RING_FOLDER) {
            true => String::new(),
            false => format!(" --dir {}", quoted(&dir.display().to_string())),
        };
        let when = match self.needs_stop {
            true if self.needs_upgrade => {
                "After one question, this command stops, starts and upgrades the ring. It".into()
            }
            true => format!("{}\nThen this command", self.stopping()),
            false => "Next, this command".into(),
        };
        format!("\n{when} applies the folder to the hosts:\n\n  chordite deploy{flag}\n\n")
    }

    fn stopping(&self) -> String {
        let on_all = |command: &str| -> String {
            let hosts = self.change.hosts.iter();
            hosts
                .map(|it| format!("  ssh root@{} {command}\n", it.host()))
                .collect()
        };
        format!(
            "Nodes with the new settings refuse those with the old ones. Stop the whole ring when its copies are in sync:\n\n{}{}",
            on_all("chordite ready --in-sync --wait 10m"),
            on_all("systemctl stop chordite")
        )
    }

    fn rebuilding(&self) -> String {
        if !self.is_rebuilt {
            return String::new();
        }
        let mut said =
            "The hosts keep their certificates. If the authority is new, replace the old one \
                        afterwards: see docs/OPERATING.md#the-folder-is-lost.\n"
                .to_owned();
        let users = &self.drafts[0].config.requirepass;
        if users.iter().filter(|it| it.name == "default").count() > 1 {
            said += "Warning: the hosts accept a further password of the user default. To drop it, \
                     remove its hash from requirepass in all bundles.\n";
        }
        said
    }

    fn ports(&self) -> String {
        if self.change.named.is_empty() {
            return String::new();
        }
        let first = &self.drafts[0].config;
        let http = first
            .http_address
            .map(|it| format!(", {} (HTTP)", it.port()))
            .unwrap_or_default();
        format!(
            "Open port {} between the hosts, and for clients {} (Redis), {} (Redis Cluster){http}.\n",
            first.advertise.port(),
            first.resp_address.port(),
            first.cluster_address.port()
        )
    }

    fn installed_again(&self) -> String {
        if self.changed.is_empty() {
            return if self.change.named.is_empty() {
                "\nNo bundle has changed.\n".into()
            } else {
                String::new()
            };
        }
        let mut said = String::new();
        if self.needs_upgrade {
            said = format!(
                "\nThese are the steps without `chordite deploy`. {}",
                self.stopping()
            );
        }
        said += "\nThese bundles have changed. Unless you use `chordite deploy`, install them again:\n\n";
        said.extend(self.changed.iter().map(|name| self.commands(name, false)));
        if self.needs_upgrade {
            let first = self.drafts[0].name.host();
            said += &format!(
                "\nThe ring merges its copies until it is upgraded:\n\n  \
                 ssh root@{first} chordite ready --in-sync --wait 10m\n  ssh root@{first} chordite upgrade\n"
            );
        }
        said
    }

    fn installed_first(&self) -> String {
        if self.change.named.is_empty() {
            return String::new();
        }
        let mut said = "\nUnless you use `chordite deploy`, copy the package (`just package` puts it in target/dist) and the bundle to each host, and install them:\n".to_owned();
        said.extend(
            self.change
                .named
                .iter()
                .map(|name| format!("\n{}", self.commands(name, true))),
        );
        said
    }

    fn commands(&self, name: &NodeName, with_package: bool) -> String {
        let (host, bundle) = (name.host(), quoted(&self.bundle(name)));
        let target = quoted(&format!("root@{}:", bracketed(name)));
        let copy = if with_package {
            format!(
                "  scp -r chordite.deb {bundle} {target}\n  ssh root@{host} dpkg -i chordite.deb"
            )
        } else {
            format!("  scp -r {bundle} {target}")
        };
        format!("{copy}\n  ssh root@{host} chordite install {host}\n")
    }

    fn hosts(&self) -> String {
        let Change {
            mode,
            folder,
            hosts,
            gone,
            ..
        } = self.change;
        let only_joins = self
            .drafts
            .iter()
            .any(|it| it.config.founding_rule() == FoundingRule::Never);
        if matches!(mode, Mode::Create | Mode::Repeat) && !only_joins {
            return "A new ring starts when all its bootstrappers run.\n".into();
        }
        let mut said = format!("The hosts are {}.\n", plan::list(hosts));
        for name in gone {
            if folder.has_bundle(name) {
                said += &format!("{name} is revoked, and is left out.\n");
            } else if folder.removed(name).exists() {
                said += &format!(
                    "The bundle of {name} is now {}. Its key is valid unless `chordite ca revoke` revokes it.\n",
                    folder.removed(name).display()
                );
            }
        }
        let is_unchanged =
            |it: &&NodeName| !self.changed.contains(it) && !self.change.named.contains(it);
        let unchanged = Vec::from_iter(hosts.iter().filter(is_unchanged).cloned());
        if !unchanged.is_empty() {
            let names = plan::list(&unchanged);
            said += &format!(
                "Install the bundles of {names} too, unless you have since the last run.\n"
            );
        }
        if only_joins {
            said += "These bundles only join a ring. If it has never run, start it with `chordite found` on one host.\n";
        }
        said
    }

    fn warnings(&self) -> String {
        let Change {
            folder,
            hosts,
            passwords,
            ..
        } = self.change;
        let mut said = String::new();
        for name in hosts.iter().filter(|it| !folder.has_bundle(it)) {
            said += &format!(
                "Warning: {name} has no bundle here. Put it back and use --update, or take the host out with --remove.\n"
            );
        }
        let (first, password) = (&self.drafts[0], passwords::digest(&passwords.current));
        for Draft { name, config, .. } in self.drafts {
            if !config.requirepass.iter().any(|it| it.password == password) {
                said += &format!(
                    "Warning: requirepass of {name} was changed by hand, and lacks the password of the URL.\n"
                );
            }
        }
        if let Some(other) = self
            .drafts
            .iter()
            .find(|it| !bundle::can_link(&it.config, &first.config))
        {
            said += &format!(
                "Warning: {} and {} refuse each other, because their settings differ. `--update --set` changes all bundles.\n",
                first.name, other.name
            );
        }
        if passwords.accepted_old().is_some() {
            said += &format!(
                "The old password works too. When all applications have the new one, run `{}`.\n",
                folder.init("--drop-old-password")
            );
        }
        said
    }

    fn minority(&self) -> String {
        let first = &self.drafts[0].config;
        let risk = "minority = serve: in a cut network, a lock can be granted twice";
        let is_guess = self.change.plan.guessed("minority") == Some("serve")
            && first.data_dir.is_some()
            && first.work().is_none();
        let are_two = self.change.hosts.len() == 2;
        match first.minority {
            Minority::Serve if is_guess => format!(
                "The ring still has {risk}. A majority prevents that{}.\n\
                 To change to it, run `{}` and `chordite deploy`, which restarts the whole ring, and keeps \
                 its data. `--update --set minority=serve` ends this advice.\n",
                if are_two {
                    ", but two hosts then cannot spare one"
                } else {
                    ""
                },
                self.change.folder.init("--update --set minority=refuse")
            ),
            Minority::Serve => format!("The ring has {risk}.\n"),
            Minority::Refuse if are_two => {
                "Two hosts cannot spare one: the ring serves only while both run. Add a third host \
                 to survive a failure.\n"
                    .into()
            }
            Minority::Refuse => String::new(),
        }
    }

    fn choices(&self) -> String {
        let Change { folder, plan, .. } = self.change;
        let configs = Vec::from_iter(self.drafts.iter().map(|it| &it.config));
        let mut said = String::new();
        if configs[0].splits_multi {
            said += "The ring has cross_slot_multi = split: a MULTI or MSET over several slots runs \
                     in steps, and is not atomic.\n";
        }
        said.extend(choices::open(*folder, plan, &configs).map(|it| it + ".\n"));
        said
    }

    /// Tells which host or zone may fail, if the settings of all hosts are known.
    fn tolerance(&self) -> String {
        if self.drafts.len() < self.change.hosts.len() {
            return String::new();
        }
        let mut layout = Layout::default();
        for Draft { name, config, .. } in self.drafts {
            let (host, params) = (name.as_str(), config.ring_params());
            let members =
                (0..config.virtual_nodes).filter_map(|it| Peer::derive(&params, name, it));
            layout
                .members
                .extend(members.map(|it| (it.id().high(), host)));
            layout
                .zones
                .extend((!config.zone.is_blank()).then(|| (host, config.zone.as_str())));
            layout.replication = layout.replication.max(config.replication.into());
            layout.successors = config.successors.into();
        }
        tolerance::render(&layout)
    }

    fn measuring(&self) -> String {
        let Change { mode, folder, .. } = self.change;
        if !matches!(mode, Mode::Create | Mode::Repeat) {
            return String::new();
        }
        let first = &self.drafts[0].config;
        let authority = folder.authority();
        let authority = path::absolute(&authority).unwrap_or(authority);
        let port = first.advertise.port();
        let entry = match port == Config::defaults().p2p_address.port() {
            true => bracketed(&first.advertise),
            false => first.advertise.as_str(),
        };
        format!(
            "\nTo measure latency and hops from a machine that reaches port {port}:\n\n  \
             chordite ca issue {} --ring={} --role client --advertise loadgen:1 --out client\n  \
             loadgen run --ring {} --identity client --key-prefix loadgen: --preload\n",
            quoted(&authority.display().to_string()),
            first.ring,
            quoted(entry)
        )
    }

    fn bundle(&self, name: &NodeName) -> String {
        let dir = self.change.folder.bundle(name);
        path::absolute(&dir).unwrap_or(dir).display().to_string()
    }
}

/// The text as one word of a shell.
pub(in crate::start) fn quoted(text: &str) -> String {
    if text
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/._-@:".contains(it))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
