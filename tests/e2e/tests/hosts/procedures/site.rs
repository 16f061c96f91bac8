//! Hosts on which the commands of the guide and of `chordite init` run, and a client that counts.

use std::fs;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::rounds::sweep;

use crate::hosts::shells::{Hosts, blocks, document};

pub(super) struct Site {
    client: Option<Process>,
    _services: Vec<Process>,
    pub(super) hosts: Hosts,
    /// The addresses of the ring's hosts.
    pub(super) members: Vec<String>,
    /// The latest URL that `init` has printed.
    pub(super) url: String,
    orders: usize,
}

impl Site {
    /// Sets up a ring on the first hosts, and starts the client.
    pub(super) fn new(count: usize, members: usize, flags: &str) -> Self {
        let hosts = Hosts::new("procedures", count);
        for (name, text) in [
            ("programs/ssh", include_str!("ssh.sh")),
            ("count.py", include_str!("count.py")),
            ("chordite.deb", ""),
        ] {
            fs::write(hosts.dir.join(name), text).expect("the work folder is writable");
        }
        hosts.sh("chmod +x programs/ssh");
        let services = (0..count).map(|host| {
            let home = hosts.home(host);
            hosts.run(
                host,
                &home,
                &format!("mkfifo start; echo {} > namespace", hosts.switch.name(host)),
            );
            hosts.shell(host, &home, SERVICE)
        });
        let mut site = Self {
            client: None,
            _services: services.collect(),
            members: (0..members)
                .map(|host| hosts.switch.address(host))
                .collect(),
            hosts,
            url: String::new(),
            orders: 0,
        };
        println!("each host has its node.log in {}", site.hosts.dir.display());
        site.run(&format!("chordite init $hosts --set shards=1 {flags}"));
        site.settle();
        site
    }

    /// Runs commands, and then those that they print. Returns the output of the former.
    pub(super) fn run(&mut self, commands: &str) -> String {
        let said = self
            .hosts
            .sh(&format!("hosts='{}'\n{commands}", self.members.join(" ")));
        let printed = said
            .lines()
            .filter(|it| it.starts_with("  ssh ") || it.starts_with("  scp "));
        self.hosts.sh(&printed.collect::<Vec<_>>().join("\n"));
        if let Some(url) = said
            .split_whitespace()
            .find(|it| it.starts_with("rediss://"))
        {
            self.url = url.into();
        }
        said
    }

    /// Runs a block of the guide with these variables. `by_hand` stands for the step in its comment.
    pub(super) fn follow(
        &mut self,
        (heading, block): (&str, usize),
        variables: &str,
        by_hand: &str,
    ) -> String {
        let block = &blocks(&document("docs/INSTALLING.md"), heading)[block];
        let lines = block
            .lines()
            .filter(|it| !it.starts_with("hosts=") && !it.starts_with("old="));
        let lines: Vec<_> = lines
            .map(|it| if it.starts_with('#') { by_hand } else { it })
            .collect();
        self.run(&format!(
            "{variables}\n{}",
            lines.join("\n").replace("10.77.0.4", "$new")
        ))
    }

    /// Waits until the copies are in sync, and the client has got all counters.
    pub(super) fn settle(&mut self) {
        self.direct_client();
        self.follow(("## Change a ring", 0), "", "");
        self.direct_client();
        self.wait_served();
    }

    /// Gives the client the present URL and hosts.
    pub(super) fn direct_client(&mut self) {
        self.order(&self.members.join(" "));
    }

    pub(super) fn pause_client(&mut self) {
        self.order("");
        self.wait_served();
    }

    /// Waits for a pass of the client that began after the latest order, and had no error.
    fn wait_served(&mut self) {
        let (client, line) = (
            self.client.as_mut().expect("it has an order"),
            format!("served {}", self.orders),
        );
        deadline::until(&format!("the client has {line}"), secs(180), || {
            assert!(client.status().is_none(), "{}", client.stderr());
            client.stdout().contains(&line).then_some(())
        });
    }

    pub(super) fn client_log(&self) -> String {
        self.client.iter().map(Process::stdout).collect()
    }

    fn order(&mut self, members: &str) {
        self.orders += 1;
        self.hosts.sh(&format!(
            "echo '{} {} {members}' > next; mv next order",
            self.orders, self.url
        ));
        self.client.get_or_insert_with(|| {
            let pause_s = sweep("0.7", "0.1");
            let command = format!("exec /usr/bin/python3 count.py {pause_s}");
            self.hosts.shell(0, &self.hosts.dir, &command)
        });
    }
}

/// Stands for systemd. The file `pid` exists while the node runs.
const SERVICE: &str = "
    while read -r line; do
      setpriv --pdeathsig KILL chordite serve -c etc/chordite/node.ini --set data_dir=var/lib/chordite >> node.log 2>&1 &
      echo $! > pid
      wait $! || echo exit code $? >> node.log
      rm pid
    done <> start
";
