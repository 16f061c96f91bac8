//! Certificates that expire: the node warns the operator in time. Once one has expired, the node is
//! not ready and says why.

use std::time::{Duration, SystemTime};

use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::http::Reply;
use harness::serve::{Plan, Serve};
use harness::skip;

#[test]
fn a_node_whose_certificate_ends_says_so_and_is_not_ready_from_then_on() {
    if skip::find("faketime").is_none() {
        return;
    }
    let plan = with_ends(secs(3_600), days(100));
    plan.set_clock("+0");
    let mut node = plan.start_ready();
    let early = readyz(&node);
    assert_eq!(early.status, 200, "{}", early.body);
    expect_line(
        &early,
        &[
            "[+] certificate: hostcert (",
            "node.ini:9) expires within a day",
        ],
    );
    node.wait_log(&["WARN", "hostcert (", "node.ini:9) expires within a day"]);

    node.plan.set_clock("+2h");
    let late = deadline::until("the node is not ready", secs(10), || {
        Some(readyz(&node)).filter(|reply| reply.status != 200)
    });
    expect_line(
        &late,
        &["[-] certificate: hostcert (", "node.ini:9) has expired"],
    );
    node.wait_log(&["ERROR", "not ready: hostcert (", "node.ini:9) has expired"]);
    let status = node.handle().page("/status");
    assert_eq!(status.json()["is_ready"].as_bool(), Some(false));
    assert!(node.process.status().is_none(), "the node goes on serving");
}

#[test]
fn the_end_of_the_authority_counts_and_a_far_one_is_not_told() {
    let node = with_ends(days(100), days(29)).start_ready();
    expect_line(
        &readyz(&node),
        &[
            "[+] certificate: ca_cert (",
            "node.ini:10) expires within 29 days",
        ],
    );

    let node = with_ends(days(100), days(31)).start_ready();
    expect_line(&readyz(&node), &["[+] certificate"]);
    assert!(!node.log().contains("expires"), "{}", node.log());
}

/// Writes the files of a node whose own certificate and whose authority's certificate have so much time left.
fn with_ends(own: Duration, authority: Duration) -> Plan {
    let plan = Plan::local("ends");
    let authority = Authority::create_until("ends", SystemTime::now() + authority);
    plan.write_with(&authority.issue(&Subject {
        expires: SystemTime::now() + own,
        ..Subject::node("ends", &plan.name())
    }));
    plan
}

fn readyz(node: &Serve) -> Reply {
    node.handle().page("/readyz?verbose")
}

/// Expects that a line of the answer has all of `words`.
fn expect_line(reply: &Reply, words: &[&str]) {
    let has = |line: &str| words.iter().all(|word| line.contains(word));
    assert!(
        reply.body.lines().any(has),
        "{words:?} not in: {}",
        reply.body
    );
}

const fn days(days: u64) -> Duration {
    Duration::from_secs(days * 86_400)
}
