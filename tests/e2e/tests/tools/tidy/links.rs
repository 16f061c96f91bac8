//! Checks that the links of the manual lead somewhere, and the mentions of its pages in other files.

use std::fs;
use std::path::Path;

use harness::binaries::workspace_dir;

use super::read;

#[test]
fn every_link_of_the_manual_leads_somewhere() {
    let mut pages = files("docs");
    pages.retain(|path| path.ends_with(".md"));
    pages.extend(
        [
            "README.md",
            "CHANGELOG.md",
            "node/client/README.md",
            "results/README.md",
        ]
        .map(str::to_owned),
    );
    let broken = pages.iter().flat_map(|it| broken_links(it, &read(it)));
    let broken = Vec::from_iter(broken);
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// That covers the messages of the programs, comments, alarms and scripts.
#[test]
fn every_mention_of_a_page_leads_somewhere() {
    let folders = [
        ".ci", ".github", "bench", "deploy", "loadgen", "node", "proto", "tests",
    ];
    let mut paths = Vec::from_iter(folders.into_iter().flat_map(files));
    paths.extend(["Justfile", "Cargo.toml"].map(str::to_owned));
    // This script names pages that it makes itself.
    paths.retain(|path| path != ".ci/site");
    let mut broken = Vec::new();
    for path in paths {
        let bytes = fs::read(workspace_dir().join(&path)).expect(&path);
        broken.extend(broken_mentions(&path, &String::from_utf8_lossy(&bytes)));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn broken_links_and_mentions_are_found() {
    let page = "docs/DESIGN.md";
    for (text, broken) in [
        (
            "[a](ring.svg) [b](#the-source) [c](../proto) [d](https://a.example/b#c)",
            0,
        ),
        (
            "[a](nowhere) [b](#nowhere) <img src=\"nowhere.svg\">\n[c]: nowhere",
            4,
        ),
        ("```\n[a](nowhere)\n```\n[b](ring.svg#nowhere)", 1),
    ] {
        assert_eq!(broken_links(page, text).len(), broken, "{text}");
    }
    for (text, broken) in [
        (
            "See PAGE. Or PAGE#the-source, or (PAGE, \"The source\").",
            0,
        ),
        (
            "See PAGE#nowhere, /usr/share/doc/chordite/PAGE#nowhere or docs/PAGE.",
            3,
        ),
        (
            "\"See PAGE, \\\"Nowhere\\\"\", or PAGE, section \"Nowhere\"",
            2,
        ),
    ] {
        let text = text.replace("PAGE", page);
        assert_eq!(broken_mentions("Justfile", &text).len(), broken, "{text}");
    }
    let headings = "# A `b_c`, d-e\n```sh\n# f\n```\n## G\n### G";
    assert_eq!(anchors(headings), ["a-b_c-d-e", "g", "g-1"]);
}

/// The files in and below a folder, as paths from the root of the workspace.
pub(super) fn files(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(workspace_dir().join(folder))
        .expect(folder)
        .flatten()
    {
        let name = entry.file_name().display().to_string();
        let path = format!("{folder}/{name}");
        if entry.path().is_file() {
            found.push(path);
        } else if entry.path().is_dir() && !UNTRACKED.contains(&name.as_str()) {
            found.extend(files(&path));
        }
    }
    found.sort();
    found
}

fn broken_links(page: &str, text: &str) -> Vec<String> {
    let mut broken = Vec::new();
    for (number, line) in prose(text) {
        for target in targets(line).into_iter().filter(|it| !it.contains(':')) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = match file {
                "" => workspace_dir().join(page),
                _ => workspace_dir().join(page).with_file_name(file),
            };
            if !exists(&file, anchor) {
                broken.push(format!("{page}:{number}: {target}"));
            }
        }
    }
    broken
}

/// The targets of the links and pictures in a line, in Markdown or HTML.
fn targets(line: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for start in ["](", "src=\"", "href=\""] {
        let rests = line.split(start).skip(1);
        found.extend(rests.filter_map(|rest| rest.split([')', '"', ' ']).next()));
    }
    let definition = line.strip_prefix('[').and_then(|it| it.split_once(']'));
    found.extend(definition.and_then(|(_, rest)| rest.strip_prefix(": ")?.split(' ').next()));
    found
}

/// A mention is the path of a page. An anchor may follow it, or a comma and a heading in quotes.
fn broken_mentions(path: &str, text: &str) -> Vec<String> {
    let is_name = |it: char| it.is_alphanumeric() || "._-/".contains(it);
    let mut broken = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        for (at, ending) in line.match_indices(".md") {
            let (before, rest) = line.split_at(at + ending.len());
            let name = before.rsplit(|it| !is_name(it)).next().unwrap_or(before);
            // An installed page or an address has further folders in front.
            let page = name.find("docs/").map_or(name, |at| &name[at..]);
            let page = page.trim_start_matches('/');
            if page == ending || rest.starts_with(char::is_alphanumeric) {
                continue;
            }
            let anchor = mentioned_anchor(rest).unwrap_or_default();
            let root = workspace_dir();
            let places = [root.join(page), root.join(path).with_file_name(page)];
            if !places.iter().any(|file| exists(file, &anchor)) {
                broken.push(format!("{path}:{number}: {page} {anchor}"));
            }
        }
    }
    broken
}

fn mentioned_anchor(rest: &str) -> Option<String> {
    if let Some(anchor) = rest.strip_prefix('#') {
        return Some(anchor.chars().take_while(|it| is_in_anchor(*it)).collect());
    }
    let rest = rest.trim_start_matches('`').strip_prefix(", ")?;
    let rest = rest.trim_start_matches("section ").trim_start_matches('\\');
    Some(anchor_of(rest.strip_prefix('"')?.split_once('"')?.0))
}

fn exists(file: &Path, anchor: &str) -> bool {
    let has_anchor = |text: String| anchors(&text).iter().any(|it| it == anchor);
    file.exists() && (anchor.is_empty() || fs::read_to_string(file).is_ok_and(has_anchor))
}

/// The anchors of the headings, as GitHub and mdBook make them. A repeated one gets a number.
fn anchors(text: &str) -> Vec<String> {
    let headings = prose(text).filter(|(_, line)| line.starts_with('#'));
    let titles = headings.filter_map(|(_, line)| line.trim_start_matches('#').strip_prefix(' '));
    let plain = Vec::from_iter(titles.map(anchor_of));
    let numbered = plain.iter().enumerate().map(|(at, anchor)| {
        match plain[..at].iter().filter(|it| *it == anchor).count() {
            0 => anchor.clone(),
            earlier => format!("{anchor}-{earlier}"),
        }
    });
    numbered.collect()
}

fn anchor_of(title: &str) -> String {
    let mut anchor = title.trim().to_lowercase().replace(' ', "-");
    anchor.retain(is_in_anchor);
    anchor
}

fn is_in_anchor(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '-' | '_')
}

/// The numbered lines outside of blocks of code.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Folders that builds, the fuzzer and the clients of tests fill.
const UNTRACKED: &[&str] = &[
    "__pycache__",
    "artifacts",
    "corpus",
    "node_modules",
    "target",
];
