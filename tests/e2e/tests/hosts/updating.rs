//! Rings that the release's `init` and `deploy` have made are updated by the changelog's commands,
//! and taken back. A client counts meanwhile, and ends at a wrong value.

use harness::released;
use harness::test_slots::Permit;

use super::procedures::site::Site;
use super::shells::{blocks, document};

#[test]
#[ignore = "long: builds the release"]
fn a_ring_of_one_keeps_its_values_and_its_mode() {
    update(1, "serve");
}

#[test]
#[ignore = "long: builds the release"]
fn a_ring_of_two_keeps_its_values_and_its_mode() {
    update(2, "serve");
}

#[test]
#[ignore = "long: builds the release"]
fn a_ring_of_three_keeps_its_values_and_its_mode() {
    update(3, "refuse");
}

fn update(count: usize, mode: &str) {
    let Some(old) = released::chordite().filter(|_| Site::can_run()) else {
        return;
    };
    let _permit = Permit::take(count);
    let mut site = Site::empty(count, count);
    site.run(&format!(
        "package new.tar.gz new
         cp '{}' tree/chordite/bin/chordite
         tar -c -C tree chordite | gzip -1 > old.tar.gz
         tree/chordite/bin/chordite init $hosts --set shards=1
         tree/chordite/bin/chordite deploy",
        old.display()
    ));
    let settle = |site: &mut Site, version: &str| {
        site.settle();
        site.run(&format!(
            r#"for host in $hosts; do
                 ssh $host chordite status --json | tr -d ' ' > status
                 grep -F '"minority":"{mode}"' status
                 grep -F '"version":"{version}' status
               done"#
        ));
    };
    settle(&mut site, RELEASE);

    site.run(
        "cp changes.log before.log
         fails 2 '--update --set cross_slot_multi=refuse' chordite deploy --yes --package new.tar.gz
         cmp changes.log before.log",
    );
    let steps = &blocks(&document("CHANGELOG.md"), "### Bundles of chordite init")[0];
    site.run(&steps.replace("chordite.deb", "new.tar.gz --yes"));
    settle(&mut site, VERSION);

    site.run("chordite deploy --yes --package old.tar.gz");
    settle(&mut site, RELEASE);
    assert_eq!(site.counter.bystanders_errors(), [""; 0]);

    if mode == "serve" {
        site.run(
            "chordite init --update --set minority=refuse
             chordite deploy --yes --package new.tar.gz",
        );
        site.settle();
        site.run("for host in $hosts; do ssh $host chordite status --json | grep 'minority.*refuse'; done");
    }
}

const RELEASE: &str = "0.4.0";
const VERSION: &str = env!("CARGO_PKG_VERSION");
