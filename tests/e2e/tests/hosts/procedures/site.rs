//! Hosts on which the commands of the guide run, with scripts for `ssh` and systemd, and a client that counts.

use std::fs;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::{binaries, namespace, skip};

use super::counter::Counter;
use crate::hosts::shells::{Hosts, blocks, document};

pub(in crate::hosts) struct Site {
    pub(in crate::hosts) counter: Counter,
    _systems: Vec<Process>,
    pub(in crate::hosts) hosts: Hosts,
    /// The addresses of the ring's hosts.
    pub(in crate::hosts) members: Vec<String>,
}

impl Site {
    pub(in crate::hosts) fn can_run() -> bool {
        namespace::are_available()
            && skip::has_module("ssl")
            && !["flock", "nsenter", "script", "setpriv", "unshare"]
                .map(skip::find)
                .contains(&None)
    }

    /// Sets up a ring on the first hosts, and starts the client.
    pub(in crate::hosts) fn new(count: usize, members: usize, flags: &str) -> Self {
        let mut site = Self::empty(count, members);
        site.run(&format!(
            "chordite init $hosts --set shards=1 {flags}; chordite deploy"
        ));
        site.settle();
        site
    }

    /// Hosts without a program.
    pub(in crate::hosts) fn empty(count: usize, members: usize) -> Self {
        let hosts = Hosts::new("procedures", count);
        let program = binaries::chordite().display().to_string();
        for (name, text) in [
            ("programs/ssh", include_str!("tools/ssh.sh")),
            ("host.sh", include_str!("tools/host.sh")),
            ("system.sh", include_str!("tools/system.sh")),
            ("program", &program),
        ] {
            fs::write(hosts.dir.join(name), text).expect("the work folder is writable");
        }
        hosts.sh("
            chmod +x programs/ssh system.sh
            touch changes.log
            mkdir tools
            for tool in systemctl journalctl systemd-sysusers sudo dpkg; do ln -s ../system.sh tools/$tool; done
        ");
        let systems = (0..count).map(|host| {
            let system = hosts.start(host, "unshare --mount sh ../../host.sh");
            let init = hosts.home(host).join("init");
            deadline::until("the host is up", secs(60), || init.exists().then_some(()));
            system
        });
        println!("each host has its node.log in {}", hosts.dir.display());
        Self {
            counter: Counter::default(),
            _systems: systems.collect(),
            members: (0..members)
                .map(|host| hosts.switch.address(host))
                .collect(),
            hosts,
        }
    }

    /// Runs commands, and returns their output. `$hosts` are the members, and `package NAME MARK` makes
    /// an archive of a program that differs from all others by its mark.
    pub(in crate::hosts) fn run(&mut self, commands: &str) -> String {
        let hosts = self.members.join(" ");
        self.counter.run(
            &self.hosts,
            &format!("hosts='{hosts}'\n{PACKAGE}\n{commands}"),
        )
    }

    /// Runs a block of the guide with these variables. `by_hand` stands for the step in its comment.
    pub(in crate::hosts) fn follow(
        &mut self,
        (heading, block): (&str, usize),
        variables: &str,
        by_hand: &str,
    ) -> String {
        let pages = ["INSTALLING", "OPERATING", "SECURITY"];
        let guide = pages.map(|it| document(&format!("docs/{it}.md"))).concat();
        let block = &blocks(&guide, heading)[block];
        let is_example = |line: &&str| {
            let name = line.split('=').next().unwrap_or_default();
            ["hosts", "old", "down", "left", "backup"].contains(&name)
        };
        let lines = block.lines().filter(|it| !is_example(it));
        let lines: Vec<_> = lines
            .map(|it| if it.starts_with('#') { by_hand } else { it })
            .collect();
        // These hosts cannot install a deb.
        let commands = lines.join("\n").replace("10.77.0.4", "$new");
        let commands = commands.replace(" --package chordite.deb", " $package");
        let commands = commands.replace("chordite deploy", "chordite deploy --yes");
        let commands = commands.replace("ssh -t", "answering yes ssh");
        self.run(&format!("{variables}\n{commands}"))
    }

    /// Waits until the copies are in sync, and the client has got all counters.
    pub(in crate::hosts) fn settle(&mut self) {
        self.direct_client();
        self.run("for host in $hosts; do ssh $host chordite ready --in-sync --wait 10m; done");
        self.direct_client();
        self.counter.wait_served();
    }

    /// Gives the client the present URL and hosts.
    pub(in crate::hosts) fn direct_client(&mut self) {
        self.counter.direct(&self.hosts, &self.members);
    }

    pub(in crate::hosts) fn pause_client(&mut self) {
        self.counter.direct(&self.hosts, &[]);
        self.counter.wait_served();
    }
}

const PACKAGE: &str = r#"
package() {
  mkdir -p tree/chordite/bin
  echo "$2" | cat "$(cat program)" - > tree/chordite/bin/chordite
  chmod +x tree/chordite/bin/chordite
  tar -c -C tree chordite | gzip -1 > "$1"
}"#;
