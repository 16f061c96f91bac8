//! The mode of the ring that `chordite dev` makes, and of the one that it finds in its folder.

use harness::test_slots::Permit;
use harness::{namespace, released};

use crate::hosts::shells::Hosts;

#[test]
fn a_local_ring_has_a_majority_unless_its_folder_or_a_flag_says_otherwise() {
    check(
        r#"
        dev chordite --nodes 2 --dir new; has refuse confirmed 7601
        fails 1 '' grep 'chordite upgrade' status
        end
        dev chordite --nodes 1 --dir merging --set minority=serve; chordite put fruit apple; end
        dev chordite --nodes 2 --dir merging; has serve local 7602
        same "$(chordite get fruit --node 127.0.0.1:7602)" apple; end
        dev chordite --nodes 1 --set admission=work; has serve local 7601; end
        dev chordite --nodes 1 --set requirepass=$(printf secret | sha256sum | cut -c-64)
        fails 2 password chordite get fruit; end
    "#,
    );
}

#[test]
#[ignore = "long: rings of the release"]
fn a_local_ring_of_the_release_keeps_its_mode() {
    let Some(old) = released::chordite() else {
        return;
    };
    let steps = r#"
        dev "$old" --nodes 1 --dir serve; chordite put fruit apple; end
        dev "$old" --nodes 1 --dir refuse --set minority=refuse; chordite put fruit apple; end
        for pair in serve:local refuse:confirmed; do
          dev chordite --nodes 2 --dir ${pair%:*}; has ${pair%:*} ${pair#*:} 7602
          same "$(chordite get fruit)" apple; end
        done
    "#;
    check(&format!("old='{}'{steps}", old.display()));
}

fn check(commands: &str) {
    if namespace::are_available() {
        let _permit = Permit::take(2);
        Hosts::new("dev-mode", 1).sh(&[STEPS, commands].concat());
    }
}

/// `dev PROGRAM FLAG…` starts a ring, `end` stops it, and `has MINORITY READS PORT` looks at a node.
const STEPS: &str = r#"
    dev() {
      program=$1; shift; : > said
      "$program" dev --set virtual_nodes=2 "$@" > said & ring=$!
      until grep -qx ready said; do kill -0 $ring; sleep 0.05; done
    }
    end() { kill $ring; wait $ring; }
    has() {
      chordite status --json --node 127.0.0.1:$3 > status
      grep "\"minority\": \"$1\"" status
      grep "\"reads\": \"$2\"" status
    }
"#;
