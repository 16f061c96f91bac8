//! The page for browsers, in a real one.

use std::net::SocketAddr;

use harness::browser::Browser;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http;
use proto::id::Id;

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

fn said(text: &str) -> String {
    format!("return document.getElementById('said').textContent.includes('{text}')")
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
    wait_for(&browser, "the value is stored", &said("stored 5 bytes"));
    assert_eq!(value(ring.nodes[1].admin), (200, "apple".into()));
    let way = "return document.querySelectorAll('#ring .way').length === 1";
    wait_for(&browser, "the page shows the way to the owner", way);
    // This is the key Enter, as WebDriver encodes it.
    browser.write("#name", "\u{e007}");
    wait_for(&browser, "the value is read", &said("read 5 bytes"));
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
    wait_for(&browser, "the value is deleted", &said("deleted"));
    assert_eq!(value(ring.nodes[2].admin).0, 404);
    assert_eq!(browser.errors(), [""; 0]);

    ring.kill(2);
    wait_for(&browser, "the page shows two owners", &has_nodes(2));
    let name = &ring.nodes[2].p2p;
    let told =
        format!("return document.getElementById('events').textContent.includes('{name} is gone')");
    wait_for(&browser, "the page tells which node is gone", &told);
    let down =
        format!("return document.getElementById('doubt').innerText.includes('{name} is down')");
    wait_for(&browser, "the page warns of the missing node", &down);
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
fn the_page_asks_for_a_password_and_keeps_it() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let password = "s\u{e9}same";
    let hash = Id::digest(&[password.as_bytes()]);
    let ring = RingBuilder::new(1)
        .set(&[&format!("requirepass=ann:write:{hash}")])
        .dev();
    // Only clients on the node's own host need no password. Those of a proxy may be elsewhere.
    browser.add_header("X-Forwarded-For", "192.0.2.1");
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    browser.write("#name", "fruit salad");
    browser.write("#value", "apple");
    browser.click("#write");
    let asks = |why: &str| {
        let dialog = "const login = document.getElementById('login')";
        format!("{dialog}; return login.open && login.textContent.includes('{why}')")
    };
    wait_for(&browser, "the page asks", &asks("wants a password"));
    browser.write("#password", "wrong");
    browser.click("#enter");
    wait_for(&browser, "it asks again", &asks("does not know"));
    browser.write("#password", password);
    browser.click("#enter");
    wait_for(&browser, "the value is stored", &said("stored 5 bytes"));
    assert_eq!(value(ring.nodes[0].admin), (200, "apple".into()));
    browser.click("#read");
    wait_for(&browser, "the value is read", &said("read 5 bytes"));
}

#[test]
#[ignore = "long: a browser"]
fn the_page_at_the_tls_port_shows_the_ring_after_the_password() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let (port, hash) = (harness::ports::reserve(1), Id::digest(&[b"secret"]));
    let settings = format!("http_address = 127.0.0.1:{port}\nrequirepass = ann:read:{hash}");
    let _node = RingBuilder::new(1)
        .named("far")
        .set(&[&settings, "client_cert = cert.pem", "client_key = key.pem"])
        .single();
    browser.open(&format!("https://127.0.0.1:{port}/"));
    wait_for(
        &browser,
        "the page asks",
        "return document.getElementById('login').open",
    );
    browser.write("#password", "secret");
    browser.click("#enter");
    wait_for(
        &browser,
        "the ring",
        "return document.body.innerText.includes('ring far')",
    );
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
