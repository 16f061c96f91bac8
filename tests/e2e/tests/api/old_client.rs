//! The program of the first release, which speaks protocol 1, against a ring of today.

use std::fs;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::certs::{self, Subject};
use harness::deadline::secs;
use harness::process::Process;
use harness::serve::{self, Plan};
use harness::{binaries, released};

#[test]
#[ignore = "long: builds e02e9f1"]
fn its_client_is_served_and_its_node_is_refused() {
    let Some(old) = released::of_revision("e02e9f1") else {
        return;
    };
    let (new, ring) = (binaries::chordite(), RingBuilder::without_init(3).dev());
    let identity = ring.dir.join("client").display().to_string();
    let large = "x".repeat(65_495);
    for node in &ring.nodes {
        let native = ["--identity", &identity, "-a", node.p2p.as_str()];
        let ask = |program: &Path, args: &[&str], code| {
            let done = Process::finish(program, &[args, &native].concat(), secs(30));
            assert_eq!(done.code, Some(code), "{done:?}");
            done
        };
        for (name, value) in [("short", large.as_str()), (&large[..40], "value")] {
            ask(&old, &["put", name, value, "--replication", "2"], 0);
            assert_eq!(ask(&old, &["get", name], 0).stdout, value);
            let got = ask(&new, &["get", name], 0);
            assert_eq!(got.stdout, value);
            assert!(!got.stderr.contains("never"), "ttl_default applies");
            ask(&old, &["del", name], 0);
            ask(&old, &["del", name], 1);
            ask(&old, &["get", name], 1);
            ask(&new, &["get", name], 1);
        }
        ask(&new, &["put", "larger", &format!("{large}x")], 0);
        assert!(
            ask(&old, &["get", "larger"], 2)
                .stderr
                .contains("use a newer client")
        );
        let lookup = ["lookup", "short", "--trace", "-a", &node.admin.to_string()];
        let [then, now] = [&old, &new].map(|program| {
            let said = Process::finish(program, &lookup, secs(30)).stdout;
            // The old program shows the whole id behind the name.
            let line = said.lines().find(|line| line.starts_with("owner"))?;
            Some(line.split_once('(')?.0.to_owned())
        });
        assert!(then.is_some() && then == now, "{then:?}, {now:?}");
    }

    let mut plan = Plan::local(&ring.ring);
    plan.bootstrapper.push(ring.nodes[0].p2p.to_string());
    plan.has_log_file = false;
    let subject = Subject::node(&ring.ring, &plan.name());
    certs::issue_from(&serve::authority_dir(&ring.dir), &subject).write(&plan.dir);
    let ini = plan
        .ini()
        .replace("\nresp_", "\n; ")
        .replace("\ncluster_", "\n; ");
    fs::write(plan.ini_path(), ini).expect("writable");
    let node = plan.start_build(&old).process;
    let words = ["you speak 1", "update the older program"];
    serve::wait_line("the refusal", || node.stderr(), &words);
}
