//! The form for values destroys nothing that the user has not asked it to.

use harness::browser::{Browser, ENTER};
use harness::builder::RingBuilder;
use harness::ring::Ring;
use redis::Connection;
use rustix::process::Signal;

use crate::redis::{connect, fill, run};

/// The page of a ring of one, and another client of that ring.
fn open() -> Option<(Browser, Ring, Connection)> {
    let browser = Browser::start()?;
    let ring = RingBuilder::new(1).dev();
    browser.open(&format!("http://{}/", ring.nodes[0].admin));
    let client = connect(ring.nodes[0].resp);
    Some((browser, ring, client))
}

/// Clicks a button of the form, and waits for its result.
fn act(browser: &Browser, button: &str, result: &str) {
    browser.click(button);
    browser.wait_text("#said", result);
}

fn read(browser: &Browser, name: &str) {
    browser.fill("#name", name);
    act(browser, "#read", "expires");
}

/// Clicks a button of the form, and declines the question that follows.
fn decline(browser: &Browser, button: &str, question: &str) {
    browser.click(button);
    browser.wait_text("#question[open]", question);
    act(browser, "#no", "cancelled");
}

/// An edit dropped the lifetime.
#[test]
#[ignore = "long: a browser"]
fn an_edit_keeps_the_lifetime() {
    let Some((browser, _ring, mut client)) = open() else {
        return;
    };
    run(&mut client, "SET fruit apple EX 1000");
    let end = run(&mut client, "PEXPIRETIME fruit");
    read(&browser, "fruit");
    for value in ["'apples'", "'appless'"] {
        browser.write("#value", "s");
        act(&browser, "#write", "stored");
        assert_eq!(run(&mut client, "GET fruit"), value);
        assert_eq!(run(&mut client, "PEXPIRETIME fruit"), end);
    }

    // Another key cannot keep this expiry, and must not silently go without one.
    browser.fill("#name", "other");
    act(&browser, "#write", "type a lifetime");
    assert_eq!(run(&mut client, "EXISTS other"), "0");

    browser.fill("#name", "fruit");
    browser.fill("#ttl", "");
    act(&browser, "#write", "until deleted");
    assert_eq!(run(&mut client, "TTL fruit"), "-1");
    run(&mut client, "EXPIRE fruit 1000");
    decline(&browser, "#write", "drop its lifetime");
    assert_ne!(run(&mut client, "TTL fruit"), "-1");
}

/// A read and a write turned `a\r\nb` into a value of 0 bytes.
#[test]
#[ignore = "long: a browser"]
fn a_read_and_a_write_change_no_byte() {
    let Some((browser, _ring, mut client)) = open() else {
        return;
    };
    let cases: [(&[u8], bool); 9] = [
        (b"a\r\nb", false),
        (b"a\rb", false),
        (b"a\0b", false),
        (b"\xff\xfe", false),
        (b"\xed\xa0\x80", false),
        (b"\xef\xbb\xbfa", true),
        (b"\n\t<b>a</b> \n", true),
        (b"", true),
        (&b"long line\n".repeat(20_000), true),
    ];
    for (index, (value, is_shown)) in cases.into_iter().enumerate() {
        let name = format!("key{index}");
        let set = redis::cmd("SET").arg(&name).arg(value).exec(&mut client);
        set.expect("it is stored");
        read(&browser, &name);
        if is_shown {
            act(&browser, "#write", "stored");
        } else {
            decline(&browser, "#write", "cannot show");
        }
        let stored = redis::cmd("GET").arg(&name).query::<Vec<u8>>(&mut client);
        assert!(stored.expect("a value") == value, "{name} has changed");
    }
}

#[test]
#[ignore = "long: a browser"]
fn the_form_asks_before_it_replaces_what_it_has_not_shown() {
    let Some((browser, _ring, mut client)) = open() else {
        return;
    };
    for command in ["SET fruit apple", "SET nut pecan", "HSET h a 1", "SADD s a"] {
        run(&mut client, command);
    }
    read(&browser, "fruit");
    run(&mut client, "SET fruit pear");
    for (name, question, query, kept) in [
        ("fruit", "has changed since", "GET fruit", "'pear'"),
        ("nut", "has not shown", "GET nut", "'pecan'"),
        ("h", "has a hash", "HGET h a", "'1'"),
        ("s", "has a set", "SCARD s", "1"),
    ] {
        browser.fill("#name", name);
        decline(&browser, "#write", question);
        decline(&browser, "#delete", question);
        assert_eq!(run(&mut client, query), kept);
    }

    // The consent covers only the version that the question was about.
    browser.fill("#name", "nut");
    browser.click("#write");
    browser.wait_text("#question[open]", "has not shown");
    run(&mut client, "SET nut almond");
    act(&browser, "#yes", "changed again");
    assert_eq!(run(&mut client, "GET nut"), "'almond'");
    browser.click("#write");
    browser.wait_text("#question[open]", "has not shown");
    act(&browser, "#yes", "stored");
    assert_eq!(run(&mut client, "GET nut"), "'apple'");

    run(&mut client, "DEL nut");
    decline(&browser, "#write", "no value any more");
    assert_eq!(run(&mut client, "EXISTS nut"), "0");
}

/// Enter in the field Lifetime, and each read that failed, erased the typed value.
#[test]
#[ignore = "long: a browser"]
fn typed_text_stays() {
    let Some((browser, ring, mut client)) = open() else {
        return;
    };
    run(&mut client, "SET fruit apple");
    run(&mut client, "HSET h a 1");
    let typed = || [browser.value("#value"), browser.value("#ttl")];

    // The user types while the answer is on its way.
    ring.pause(0);
    browser.fill("#name", "fruit");
    act(&browser, "#read", "Waiting");
    browser.write("#value", "draft");
    ring.signal(0, Signal::CONT);
    browser.wait_text("#question[open]", "not written");
    act(&browser, "#no", "cancelled");

    browser.write("#ttl", &format!("soon{ENTER}"));
    assert!(browser.text("#said").contains("cancelled"));
    browser.write("#name", ENTER);
    browser.wait_text("#question[open]", "not written");
    // A second Enter declines.
    browser.press(ENTER);
    browser.wait_text("#said", "cancelled");
    browser.write("#pattern", &format!("fruit{ENTER}"));
    browser.wait_text("#listed", "1 found");
    decline(&browser, "#keys button", "not written");
    assert_eq!(typed(), ["draft", "soon"]);

    for (name, button, failure) in [
        ("absent", "#read", "absent"),
        ("h", "#read", "WRONGTYPE"),
        ("new", "#write", "ttl is a time"),
    ] {
        browser.fill("#name", name);
        act(&browser, button, failure);
        assert_eq!(typed(), ["draft", "soon"]);
    }
    ring.kill(0);
    act(&browser, "#read", "no answer");
    act(&browser, "#write", "may or may not");
    assert_eq!(typed(), ["draft", "soon"]);
}

/// A key of 72 letters made the page 706 pixels wide.
#[test]
#[ignore = "long: a browser"]
fn long_texts_fit_a_phone() {
    let Some((browser, _ring, mut client)) = open() else {
        return;
    };
    browser.resize(320, 700, false);
    let assert_fits = || {
        let wide = "return [...document.querySelectorAll('html, dialog[open], #keys')]\
                    .filter(it => it.scrollWidth > Math.min(it.clientWidth, 320))\
                    .map(it => it.nodeName).join()";
        assert_eq!(browser.run(wide), "");
    };
    for name in ["k".repeat(72), "<b>".repeat(100)] {
        run(&mut client, &format!("SET {name} {name}"));
        browser.fill("#name", &name);
        browser.click("#write");
        browser.wait_text("#question[open]", &name);
        assert_fits();
        act(&browser, "#no", "cancelled");
        read(&browser, &name);
        browser.wait_text("#chosen", &name);
        browser.fill("#pattern", &name);
        browser.click("#list");
        browser.wait_text("#keys", &name);
        assert_fits();
    }
}

#[test]
#[ignore = "long: a browser"]
fn buttons_act_once_and_keep_the_focus() {
    let Some((browser, _ring, mut client)) = open() else {
        return;
    };
    browser.write("#name", "fruit");
    for (button, output, result) in [
        ("#write", "#said", "stored"),
        ("#list", "#listed", "1 found"),
        ("#delete", "#said", "deleted"),
    ] {
        browser.click(button);
        browser.wait_text(output, result);
        // The answer may come before the second click of a double click. Each action begins with a
        // new text, so this mark shows whether there was one.
        let text = format!("document.querySelector('{output}').textContent");
        assert_eq!(browser.run(&format!("return {text} = 'mark'")), "mark");
        browser.click_in_series(button, 2);
        assert_eq!(browser.text(output), "mark", "{button} has acted twice");
        assert!(browser.has_focus(button), "{button}");
    }

    fill(&mut client, 150, |pipeline, index| {
        pipeline.set(index, "");
    });
    browser.click("#list");
    browser.wait_text("#listed", "so far");
    browser.write("#more", ENTER);
    browser.wait_text("#listed", "150 found");
    assert!(browser.has_focus("#list"));
}
