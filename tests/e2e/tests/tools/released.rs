//! The programs offer every line of `released.txt`. They may offer more; `just released` adds it.

use std::collections::BTreeSet;
use std::{env, fs};

use files::config::keys::KEYS;
use files::exit::Exit;
use harness::builder::RingBuilder;
use harness::serve::Serve;
use harness::{binaries, http};
use serde_json::Value;

use crate::tools::help::{self, Entry};

type Lines = BTreeSet<String>;

#[test]
fn nothing_released_is_removed() {
    let mut offered = Lines::new();
    for program in ["chordite", "loadgen", "bench", "sim"] {
        add_commands(program, &mut offered);
    }
    let node = RingBuilder::new(1)
        .set(&["data_dir = data", "segment_bytes = 2MiB"])
        .single();
    add_routes(&node, &mut offered);
    add_figures(&node, &mut offered);
    add_tables(&mut offered);
    let released = read(LIST);
    let lost = Vec::from_iter(released.lines().filter(|line| !offered.contains(*line)));
    assert!(
        lost.is_empty(),
        "users rely on these, so keep them working: {lost:#?}"
    );
    if env::var_os("CHORDITE_WRITE_RELEASED").is_some() {
        let text = Vec::from_iter(offered).join("\n") + "\n";
        fs::write(binaries::workspace_dir().join(LIST), text).unwrap();
    }
}

/// Adds the commands of a program, with their flags.
fn add_commands(program: &str, offered: &mut Lines) {
    for help in help::walk(program) {
        let command = &help.command;
        offered.insert(format!("command {command}"));
        let flags = help.arguments.iter().flat_map(Entry::flags);
        offered.extend(flags.map(|flag| format!("flag {command} {flag}")));
    }
}

/// Asks each documented path for its methods. A wrong method does so without running any.
fn add_routes(node: &Serve, offered: &mut Lines) {
    let description = node.handle().page("/openapi.json").json();
    for parameter in description["components"]["parameters"]
        .as_object()
        .unwrap()
        .values()
    {
        offered.insert(format!("parameter {}", parameter["name"].as_str().unwrap()));
    }
    for path in description["paths"].as_object().unwrap().keys() {
        let request = format!("TRACE {}", path.replace(['{', '}'], ""));
        let head = http::send(node.plan.admin(), &request, "\r\n")
            .head
            .to_uppercase();
        let allowed = head.lines().filter_map(|line| line.strip_prefix("ALLOW:"));
        for method in allowed.flat_map(|list| list.split(',')) {
            offered.insert(format!("route {path} {}", method.trim()));
        }
    }
}

fn add_figures(node: &Serve, offered: &mut Lines) {
    let metrics = node.handle().page("/metrics").body;
    let types = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "));
    offered.extend(types.map(|metric| format!("metric {metric}")));
    for path in ["/status", "/ring", "/lookup/key"] {
        add_fields(
            &format!("field {path} "),
            &node.handle().page(path).json(),
            offered,
        );
    }
}

fn add_fields(prefix: &str, value: &Value, offered: &mut Lines) {
    for item in value.as_array().into_iter().flatten() {
        add_fields(prefix, item, offered);
    }
    for (name, inner) in value.as_object().into_iter().flatten() {
        let line = format!("{prefix}.{name}");
        add_fields(&line, inner, offered);
        offered.insert(line);
    }
}

/// Adds settings, exit codes, scenarios and recipes.
fn add_tables(offered: &mut Lines) {
    offered.extend(
        KEYS.iter()
            .map(|key| format!("setting {} {}", key.name, key.section.place())),
    );
    offered.extend(
        Exit::ALL
            .iter()
            .map(|exit| format!("exit chordite {} {exit:?}", exit.code())),
    );
    for (name, code) in help::exit_codes("loadgen/src/main.rs") {
        offered.insert(format!("exit loadgen {code} {name}"));
    }
    for file in fs::read_dir(binaries::workspace_dir().join("bench/scenarios")).unwrap() {
        offered.insert(format!("scenario {}", file.unwrap().file_name().display()));
    }
    offered.extend(read("Justfile").lines().filter_map(|line| {
        let name = line.split([' ', ':']).next()?;
        name.starts_with(char::is_lowercase)
            .then(|| format!("recipe {name}"))
    }));
}

fn read(path: &str) -> String {
    fs::read_to_string(binaries::workspace_dir().join(path)).unwrap()
}

const LIST: &str = "tests/e2e/tests/tools/released.txt";
