//! The dialog for the password, as a user meets it.

use harness::browser::{Browser, ENTER, ESCAPE};
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use proto::id::Id;

const PASSWORD: &str = "s\u{e9}same";

fn user() -> String {
    let hash = Id::digest(&[PASSWORD.as_bytes()]);
    format!("requirepass = ann:write:{hash}")
}

/// Waits for the dialog, and types into the field that has the focus.
fn answer(browser: &Browser, question: &str, keys: &str) {
    browser.wait_text("#login[open]", question);
    assert_eq!(browser.value("#password"), "");
    browser.press(keys);
}

/// Waits for further polls, none of which may open the dialog.
fn assert_stays_closed(browser: &Browser) {
    let polls = || {
        let script = "return performance.getEntriesByName(location.href + 'ring').length";
        browser.run(script).as_u64().expect("a number")
    };
    let before = polls();
    deadline::until("the page polls", secs(30), || {
        assert_eq!(browser.text("#login[open]"), "");
        (polls() >= before + 3).then_some(())
    });
}

#[test]
#[ignore = "long: a browser"]
fn the_page_at_the_admin_port_asks_for_a_password_and_keeps_it() {
    let Some(browser) = Browser::start() else {
        return;
    };
    // `chordite init` gives its rings these settings.
    let ring = RingBuilder::new(1)
        .set(&[&user(), "local_clients = password"])
        .dev();
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    browser.wait_text("#state", "1 of 1 node is ready");
    browser.write("#name", "fruit");
    browser.write("#value", "apple");
    browser.click("#write");
    answer(&browser, "wants a password", &format!("wrong{ENTER}"));
    answer(&browser, "does not know", "half");
    browser.click("#cancel");
    browser.wait_text("#said", "wants a password");
    assert_eq!(browser.value("#value"), "apple");
    assert!(browser.has_focus("#write"));
    assert_stays_closed(&browser);
    browser.wait_text("#state", "1 of 1 node is ready");

    browser.click("#write");
    answer(&browser, "wants a password", PASSWORD);
    browser.click("#enter");
    browser.wait_text("#said", "stored 5 bytes");
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    browser.fill("#name", &format!("fruit{ENTER}"));
    browser.wait_text("#said", "read 5 bytes");
    assert_eq!(browser.value("#value"), "apple");
}

/// The dialog came back two seconds after each Cancel.
#[test]
#[ignore = "long: a browser"]
fn the_page_at_the_tls_port_shows_the_ring_after_the_password() {
    let Some(browser) = Browser::start() else {
        return;
    };
    let port = harness::ports::reserve(1);
    let address = format!("http_address = 127.0.0.1:{port}");
    let _node = RingBuilder::new(1)
        .named("far")
        .set(&[&address, &user()])
        .set(&["client_cert = cert.pem", "client_key = key.pem"])
        .single();
    browser.open(&format!("https://127.0.0.1:{port}/"));
    answer(&browser, "wants a password", &format!("wrong{ENTER}"));
    answer(&browser, "does not know", ESCAPE);
    browser.wait_text("#unlock:not([hidden])", "password");
    browser.wait_text("#state", "wants a password");
    assert_stays_closed(&browser);
    assert_eq!(browser.text("#nodes"), "");

    browser.click("#unlock");
    answer(&browser, "wants a password", &format!("{PASSWORD}{ENTER}"));
    browser.wait_text("#title", "ring far");
    assert!(browser.has_focus("#name"));
    browser.write("#name", "fruit");
    browser.click("#write");
    browser.wait_text("#said", "stored 0 bytes");
}
