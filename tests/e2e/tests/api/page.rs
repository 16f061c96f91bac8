//! The page for browsers, in a real one.

mod password;
mod values;

use std::net::SocketAddr;

use harness::browser::{Browser, ENTER};
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http;
use rustix::process::Signal;

use crate::redis::{connect, run};

fn wait_for(browser: &Browser, what: &str, script: &str) {
    deadline::until(what, secs(20), || {
        (browser.run(script) == true).then_some(())
    });
}

fn value(admin: SocketAddr) -> (u16, String) {
    let reply = http::get(admin, "/kv/fruit%20salad", secs(10)).expect("an answer");
    (reply.status, reply.body)
}

#[test]
#[ignore = "long: a browser"]
fn the_page_shows_the_ring_and_changes_values() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let ring = RingBuilder::without_init(3).dev();
    let has_nodes = |count: usize| {
        let rows = "[...document.querySelectorAll('#nodes tr')]";
        let owners = format!("{rows}.filter(it => it.textContent.includes('ready'))");
        // The keyboard reaches one arc of each node.
        let arcs = "document.querySelectorAll('#ring .arc[tabindex=\"0\"]')";
        format!("return {owners}.length === {count} && {arcs}.length === {count}")
    };
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    wait_for(&browser, "the page shows three nodes", &has_nodes(3));
    // The background, the form and three nodes have colours of their own.
    assert!(browser.colours() >= 5, "the page looks blank");

    browser.write("#name", "fruit salad");
    browser.write("#value", "apple");
    browser.click("#write");
    browser.wait_text("#said", "stored 5 bytes");
    assert_eq!(value(ring.nodes[1].admin), (200, "apple".into()));
    let way = "return document.querySelectorAll('#ring .way').length === 1";
    wait_for(&browser, "the page shows the way to the owner", way);
    browser.write("#name", ENTER);
    browser.wait_text("#said", "read 5 bytes");
    assert_eq!(
        run(&mut connect(ring.nodes[1].resp), "MSET fruit<b> 1 other 2"),
        "OK"
    );
    browser.write("#pattern", "fruit*");
    browser.click("#list");
    let names = "[...document.querySelectorAll('#keys li')].map(it => it.textContent)";
    let listed = format!("return {names}.sort().join() === 'fruit salad,fruit<b>'");
    wait_for(&browser, "the page lists the keys", &listed);
    browser.click("#delete");
    browser.wait_text("#said", "deleted");
    assert_eq!(value(ring.nodes[2].admin).0, 404);
    assert_eq!(browser.errors(), [""; 0]);

    // The focus is on the arc of a node that goes away.
    browser.write(&format!(".arc[data-node='{}']", ring.nodes[2].p2p), ENTER);
    ring.kill(2);
    wait_for(&browser, "the page shows two owners", &has_nodes(2));
    assert!(browser.has_focus("#ring .arc"));
    let name = &ring.nodes[2].p2p;
    browser.wait_text("#events", &format!("{name} is down"));
    browser.wait_text("#doubt:not([hidden])", &format!("{name} is down"));
    browser.wait_text(
        "#state",
        "2 of 3 nodes are ready; 1 is down; copies may be missing",
    );
    let left = "return document.getElementById('nodes').innerText.includes('2 of 3 left') && !document.body.innerText.includes('complete')";
    wait_for(&browser, "the page counts the copies that are left", left);
}

#[test]
#[ignore = "long: a browser"]
fn the_page_shows_the_figures_of_every_node() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let mut hosts = RingBuilder::without_init(3).plan();
    for (plan, zone) in hosts.plans.iter_mut().zip(["east", "west", "east"]) {
        plan.settings.push(format!("zone = {zone}"));
    }
    hosts.start(0..3);
    hosts.wait_in_sync();
    browser.open(&format!("http://{}/", hosts.plans[0].admin()));
    let cells = |title: &str| {
        let cells = format!("document.querySelectorAll('#nodes [data-title=\"{title}\"]')");
        let texts = browser.run(&format!("return [...{cells}].map(it => it.textContent)"));
        serde_json::from_value::<Vec<String>>(texts).expect("texts")
    };
    let sum = |title: &str| -> Option<u64> {
        let numbers = cells(title).into_iter();
        let numbers = numbers.map(|it| it.replace(',', "").parse::<u64>().ok());
        numbers.sum()
    };
    deadline::until("the nodes serve all slots", secs(30), || {
        (sum("slots")? == 16_384).then_some(())
    });
    deadline::until("the page shows the zones", secs(30), || {
        let mut zones = cells("zone");
        zones.sort_unstable();
        let count = |class| {
            browser.run(&format!(
                "return document.querySelectorAll('{class}').length"
            ))
        };
        (zones == ["east", "east", "west"] && count("#ring .zone") == count("#ring .arc"))
            .then_some(())
    });

    // A client of another node than the one that serves the page.
    let mut client = hosts.running[&1].client();
    deadline::until("the page shows the load", secs(30), || {
        for index in 0..20 {
            client.write(&harness::dht::key(&format!("key {index}")), b"value");
        }
        let is_fast = cells("p99 up to").iter().any(|text| text.ends_with(" ms"));
        (sum("requests/s")? > 0 && is_fast).then_some(())
    });
    // Each of the three nodes has a copy of each value.
    deadline::until("the page counts the records", secs(30), || {
        (sum("records")? == 60).then_some(())
    });

    // A telephone in the dark shows all of it without scrolling sideways.
    browser.resize(400, 800, true);
    let width = browser.run("return document.documentElement.scrollWidth");
    assert!(width.as_u64().is_some_and(|it| it <= 400), "{width}");
    assert!(browser.colours() >= 5, "the page looks blank");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "long: a browser"]
fn the_page_shows_slots_in_doubt_until_their_hosts_are_back() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let mut hosts = RingBuilder::without_init(3).start();
    browser.open(&format!("http://{}/", hosts.plans[0].admin()));
    hosts.kill(0..3);
    hosts.start(0..2);
    let banner = "document.getElementById('doubt')";
    for text in ["16,384", &hosts.plans[2].at(1), "accept-loss"] {
        wait_for(
            &browser,
            text,
            &format!("return !{banner}.hidden && {banner}.textContent.includes('{text}')"),
        );
    }
    hosts.start([2]);
    wait_for(
        &browser,
        "the doubt ends",
        &format!("return {banner}.hidden"),
    );
}

/// The page of a paused node stayed "ready", and a read hung without a word.
#[test]
#[ignore = "long: a browser"]
fn old_data_are_marked_until_the_node_answers_again() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let mut ring = RingBuilder::new(1).dev();
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    let wait_fresh = || {
        browser.wait_text("#state", "1 of 1 node is ready");
        assert_eq!(browser.text("[data-old]"), "");
    };
    let wait_old = || {
        deadline::until("the data are marked", secs(8), || {
            browser.text("#state").contains("are old").then_some(())
        });
        let shown = browser.text("#state") + &browser.text("#hosts[data-old]");
        assert!(shown.contains("records"), "{shown}");
        assert!(
            !shown.contains("ready") && !shown.contains("complete"),
            "{shown}"
        );
    };
    wait_fresh();
    browser.write("#name", "fruit");

    ring.pause(0);
    wait_old();
    browser.click("#read");
    browser.click("#list");
    for text in ["Waiting for the node", "timed out"] {
        browser.wait_text("#said", text);
        browser.wait_text("#listed", text);
    }
    browser.click("#write");
    browser.wait_text("#said", "timed out; the key may or may not have changed");
    ring.signal(0, Signal::CONT);
    wait_fresh();

    ring.stop(0);
    wait_old();
    ring.restart(0);
    wait_fresh();
}

/// A silent node leaves the ring seconds before it counts as down.
#[test]
#[ignore = "long: a browser"]
fn a_ring_with_a_silent_node_never_looks_whole() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let ring = RingBuilder::new(3).dev();
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    browser.wait_text("#state", "3 of 3 nodes are ready.");
    ring.pause(2);
    deadline::until("the page counts the copies", secs(60), || {
        let (state, events) = (browser.text("#state"), browser.text("#events"));
        assert!(!state.contains("of 2 nodes"), "{state}");
        assert!(!events.contains("complete"), "{events}");
        events.contains("2 of 3 left").then_some(())
    });
    ring.signal(2, Signal::CONT);
    browser.wait_text("#events li", "all copies are complete");
}
