//! The HTTP server of `chordite dev`, on which nodes are started and ended.

use harness::browser::{Browser, ENTER};
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http::{self, Reply};
use harness::ring::Ring;
use serde_json::json;

/// Sends a request to the page of `dev`; `rest` follows the first lines of its head.
fn send(ring: &Ring, request: &str, rest: &str) -> Reply {
    http::send(ring.page(), request, rest)
}

fn post(ring: &Ring, path: &str) -> Reply {
    send(ring, &format!("POST {path}"), "\r\n")
}

/// Waits until the page shows these states of the processes.
fn wait_states(browser: &Browser, states: &str) {
    let script = "return [...document.querySelectorAll('#processes td:nth-child(2)')]\
                  .map(it => it.textContent).join()";
    deadline::until(states, secs(30), || {
        (browser.run(script) == states).then_some(())
    });
}

#[test]
fn programs_start_pause_and_end_nodes_over_http() {
    let ring = RingBuilder::without_init(3).growing_to(4).dev();
    let act = |path: &str| {
        let reply = post(&ring, path);
        let state = reply.json()["state"].as_str().map(str::to_owned);
        (reply.status, state.unwrap_or(reply.body))
    };
    let is = |state: &str| (200, state.to_owned());
    let stored = send(&ring, "PUT /kv/fruit", "Content-Length: 5\r\n\r\napple");
    assert_eq!(stored.status, 200, "{stored:?}");

    assert_eq!(act("/fleet/1/kill"), is("ended"));
    assert_eq!(act("/fleet/1/kill"), (409, "node 1 has ended\n".into()));
    ring.wait_ideal(&[0, 2], secs(30));
    assert_eq!(act("/fleet/1/start"), is("running"));
    ring.wait_ideal(&[0, 1, 2], secs(30));

    // The first node is silent, so the page asks the next one.
    assert_eq!(act("/fleet/0/pause"), is("paused"));
    let value = http::get(ring.page(), "/kv/fruit", secs(10)).expect("an answer");
    assert_eq!(value.body, "apple");
    assert_eq!(act("/fleet/0/resume"), is("running"));

    let added = post(&ring, "/fleet");
    assert_eq!((added.status, &added.json()["index"]), (201, &json!(3)));
    let joined = deadline::slowly(secs(30), || {
        let members = http::get(ring.page(), "/ring", secs(10)).ok()?.json();
        let members = members.as_array()?;
        let is_new = |it: &serde_json::Value| it["node"] == added.json()["p2p"];
        members.iter().any(is_new).then_some(())
    });
    joined.expect("the new node is a member");
    assert_eq!(act("/fleet/3/leave"), is("ended"));
    assert_eq!(act("/fleet/2/stop"), is("ended"));
    assert_eq!(act("/fleet/9/start").0, 404);
    let value = http::get(ring.page(), "/kv/fruit", secs(10)).expect("an answer");
    assert_eq!(value.body, "apple");
}

#[test]
fn pages_of_other_sites_end_no_node_of_dev() {
    let ring = RingBuilder::new(1).dev();
    for (lines, status) in [
        ("Host: localhost\r\nOrigin: http://evil.example", 403),
        ("Host: evil.example", 403),
        ("Host: localhost\r\nHost: evil.example", 400),
        ("Accept: */*", 400),
    ] {
        let request = format!("POST /fleet/0/kill HTTP/1.1\r\n{lines}\r\n\r\n");
        let reply = http::ask(ring.page(), &request, secs(60)).expect("an answer");
        assert_eq!(reply.status, status, "{lines}");
    }
    let fleet = http::get(ring.page(), "/fleet", secs(10)).expect("an answer");
    assert_eq!(fleet.json()[0]["state"], "running");
}

#[test]
#[ignore = "long: a browser"]
fn the_page_of_dev_has_buttons_for_its_nodes() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let ring = RingBuilder::new(2).growing_to(5).dev();
    browser.open(&format!("http://{}/", ring.page()));
    wait_states(&browser, "running,running");
    // A kill by keyboard lost the focus.
    browser.write("#processes tr:nth-child(1) [aria-label^=kill]", ENTER);
    wait_states(&browser, "ended,running");
    assert!(browser.has_focus("#processes [aria-label^=start]"));
    browser.press(ENTER);
    wait_states(&browser, "running,running");
    assert!(browser.has_focus("#processes button"));

    // A double click added two nodes. Its second click may come before or after the answer.
    browser.click_in_series("#add", 1);
    browser.click_in_series("#add", 2);
    wait_states(&browser, "running,running,running");
    browser.click_in_series("#add", 2);
    assert_eq!(browser.text("#done"), "");
    browser.write("#add", &ENTER.repeat(2));
    wait_states(&browser, "running,running,running,running");
    let fleet = http::get(ring.page(), "/fleet", secs(10)).expect("an answer");
    assert_eq!(fleet.json().as_array().map(Vec::len), Some(4));
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "long: a browser"]
fn the_buttons_work_while_no_node_answers() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let mut ring = RingBuilder::new(1).dev();
    browser.open(&format!("http://{}/", ring.page()));
    wait_states(&browser, "running");
    browser.click("[aria-label^=pause]");
    wait_states(&browser, "paused");
    browser.wait_text("#state", "are old");
    browser.click("[aria-label^=resume]");
    browser.wait_text("#state", "1 of 1 node is ready");
    ring.crash();
    wait_states(&browser, "unknown");
    browser.wait_text("#state", "are old");
}

/// A node that starts sees only itself. The page then called the running nodes gone, and all copies
/// complete. Its headline told only about the node that answered.
#[test]
#[ignore = "long: a browser"]
fn the_page_tells_only_what_has_happened_to_the_ring() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let ring = RingBuilder::new(5).dev();
    let order = |action: &str, nodes: &[usize]| {
        for node in nodes {
            assert_eq!(post(&ring, &format!("/fleet/{node}/{action}")).status, 200);
        }
    };
    let wait_latest = |node: usize, event: &str| {
        let name = &ring.nodes[node].p2p;
        deadline::until(&format!("{name} {event}"), secs(60), || {
            let events = browser.text("#events");
            let (_, latest) = events.split_once(&format!(": {name} "))?;
            latest.starts_with(event).then_some(())
        });
    };
    browser.open(&format!("http://{}/", ring.page()));
    browser.wait_text("#state", "5 of 5 nodes are ready.");

    order("kill", &[0, 1, 2]);
    browser.wait_text("#state", "0 of 5 nodes are ready; 3 are down; requests for");
    (0..3).for_each(|node| wait_latest(node, "is down"));
    order("start", &[0]);
    wait_latest(0, "is back");

    // Silent peers prolong the moment in which the first node sees only itself.
    order("kill", &[0]);
    wait_latest(0, "is down");
    order("pause", &[3, 4]);
    order("start", &[0]);
    browser.wait_text("#state", "is not a member");
    assert!(!browser.text("#nodes").contains("complete"));
    order("resume", &[3, 4]);
    wait_latest(0, "is back");
    let events = browser.text("#events");
    let is_told = |node: usize| events.contains(&format!(": {} ", ring.nodes[node].p2p));
    assert!(!is_told(3) && !is_told(4), "{events}");
    assert!(!events.contains("complete"), "{events}");

    order("start", &[1, 2]);
    browser.wait_text("#events li", "all copies are complete");
    browser.wait_text("#state", "5 of 5 nodes are ready.");
}
