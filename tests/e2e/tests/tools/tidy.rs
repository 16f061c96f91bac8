//! Checks the sources: purity, `unsafe`, circles of imports, cited paths, and code that must not occur.
//! The rules that clippy has are in `Cargo.toml` and `clippy.toml`.

mod links;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;
use std::slice;

use harness::binaries::workspace_dir;

use crate::tools::source::{self, PURE_CRATES, Source};

#[test]
fn the_sources_follow_the_house_style() {
    let mut complaints = Vec::new();
    for source in source::all() {
        for (rule, check) in RULES {
            complaints.extend(
                check(&source)
                    .iter()
                    .map(|what| format!("{}: {rule}: {what}", source.path)),
            );
        }
    }
    assert!(
        complaints.is_empty(),
        "{} complaints:\n{}",
        complaints.len(),
        complaints.join("\n")
    );
}

#[test]
fn pure_crates_depend_on_no_impure_crate_of_the_workspace() {
    let shared = &manifest(".")["workspace"]["dependencies"];
    for package in PURE_CRATES {
        for name in manifest(package)["dependencies"].as_table().unwrap().keys() {
            let path = shared.get(name).and_then(|it| it.get("path")?.as_str());
            let is_allowed = path.is_none_or(|it| PURE_CRATES.contains(&it));
            assert!(is_allowed, "{package} depends on {name}");
        }
    }
}

#[test]
fn every_crate_takes_the_lints_of_the_workspace() {
    let workspace = manifest(".");
    for member in workspace["workspace"]["members"].as_array().unwrap() {
        let package = member.as_str().unwrap();
        let lints = manifest(package)["lints"]["workspace"].as_bool();
        assert_eq!(lints, Some(true), "{package} takes our lints");
    }
}

/// `cargo install` takes the profile `release`, and has to give the program of the packages.
#[test]
fn no_crate_of_an_installation_is_exempt_from_optimisation() {
    let profiles = &manifest(".")["profile"];
    for name in ["release", "production"] {
        let profile = profiles[name].to_string();
        assert!(!profile.contains("opt-level"), "{name}: {profile}");
    }
}

#[test]
fn the_map_names_what_exists() {
    let mut pages = links::files("docs/design");
    pages.retain(|path| path.ends_with(".md"));
    pages.extend(["docs/DESIGN.md", "docs/CONTRIBUTING.md"].map(str::to_owned));
    // The rules for contributors name these as patterns.
    let patterns = ["x.rs", "x/tests.rs", "mod.rs", "limits.rs", "bounds.rs"];
    for page in pages {
        let map = read(&page);
        let named = map.split('`').skip(1).step_by(2);
        let missing: Vec<_> = named
            .filter(|name| name.ends_with(".rs") || name.ends_with('/'))
            .filter(|name| !(page == "docs/CONTRIBUTING.md" && patterns.contains(name)))
            .filter(|name| !name.contains('…') && !workspace_dir().join(name).exists())
            .collect();
        assert!(
            missing.is_empty(),
            "{page} names what does not exist: {missing:?}"
        );
    }
}

/// Parts that import each other can only be understood together.
#[test]
fn folders_do_not_import_each_other_in_circles() {
    let sources = source::all();
    let mut circles = BTreeMap::new();
    for folder in [
        "node/data/src",
        "node/engine/src",
        "node/files/src",
        "node/replication/src",
        "node/runtime/src",
        "node/storage/src",
        "loadgen/driver/src",
    ] {
        let imports = imports_between_parts(folder, &sources);
        for part in imports.keys() {
            if let Some(circle) = shortest_circle(part, &imports) {
                let parts: BTreeSet<_> = circle.iter().cloned().collect();
                circles.entry((folder, parts)).or_insert_with(|| {
                    let arrows = circle.windows(2).map(|pair| {
                        let file = &imports[&pair[0]][&pair[1]];
                        format!("\n    {file} uses `{}`", pair[1])
                    });
                    let arrows: String = arrows.collect();
                    format!("{folder}: {}{arrows}", circle.join(" → "))
                });
            }
        }
    }
    let circles: Vec<_> = circles.into_values().collect();
    assert!(
        circles.is_empty(),
        "{} circles:\n{}",
        circles.len(),
        circles.join("\n")
    );
}

/// For each file or folder directly below `folder`: the others that it imports, each with one file
/// that does so. `x.rs` and `x/` are one part.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

fn imports_between_parts(folder: &str, sources: &[Source]) -> Imports {
    let inside = format!("{folder}/");
    let depth = folder.rsplit('/').take_while(|name| *name != "src").count();
    let mut imports = Imports::new();
    let own = |source: &&Source| source.path.starts_with(&inside) && !source.is_test();
    for source in sources.iter().filter(own) {
        if let Some(part) = source.module().get(depth) {
            imports.entry(part.clone()).or_default();
        }
    }
    let parts: BTreeSet<String> = imports.keys().cloned().collect();
    for source in sources.iter().filter(own) {
        let module = source.module();
        let Some(part) = module.get(depth) else {
            continue;
        };
        for path in source.named_paths() {
            let is_inside = path.starts_with(&module[..depth]);
            let other = path
                .get(depth)
                .filter(|it| is_inside && parts.contains(*it));
            if let Some(other) = other.filter(|other| *other != part) {
                let others = imports.entry(part.clone()).or_default();
                others
                    .entry(other.clone())
                    .or_insert_with(|| source.path.clone());
            }
        }
    }
    imports
}

/// The shortest way through the imports that leads from `start` back to it.
fn shortest_circle(start: &str, imports: &Imports) -> Option<Vec<String>> {
    let mut ways = VecDeque::from([vec![start.to_owned()]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = ways.pop_front() {
        for next in imports.get(way.last()?)?.keys() {
            let longer = [&way[..], slice::from_ref(next)].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

type Rule = (&'static str, fn(&Source) -> Vec<String>);

const RULES: &[Rule] = &[
    ("cited documents exist", missing_documents),
    ("no unfinished work", unfinished),
    ("no commented-out code", dead_comments),
    ("unsafe stays in its files", unsafe_code),
    (
        "pure code knows no clock, file, socket, thread or chance",
        impure,
    ),
    (
        "pure code shares nothing and iterates in order",
        shared_state,
    ),
    ("tests wait in harness::deadline only", sleeping_tests),
    ("a property that fails leaves no file", persisting_tests),
];

/// A document is named by its path from the root of the repository, or lies beside the file.
fn missing_documents(source: &Source) -> Vec<String> {
    let folder = Path::new(&source.path).parent().unwrap_or(Path::new(""));
    source.numbered(|line| {
        if !line.contains(".md") {
            return false;
        }
        let names = line.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c));
        let names = names.map(|name| name.trim_matches(['.', '/']));
        names.filter(|name| name.ends_with(".md")).any(|name| {
            let beside = workspace_dir().join(folder).join(name);
            !workspace_dir().join(name).exists() && !beside.exists()
        })
    })
}

fn unfinished(source: &Source) -> Vec<String> {
    let marks = [
        concat!("FIX", "ME"),
        concat!("X", "XX"),
        concat!("TO", "DO"),
    ];
    source.numbered(|line| marks.iter().any(|mark| line.contains(mark)))
}

fn dead_comments(source: &Source) -> Vec<String> {
    let starts = [
        "// let ",
        "// use ",
        "// fn ",
        "// pub ",
        "// return ",
        "// if let ",
    ];
    source.numbered(|line| {
        let line = line.trim();
        let code_end = line.ends_with(';') || line.ends_with('{');
        code_end && starts.iter().any(|start| line.starts_with(start))
    })
}

fn unsafe_code(source: &Source) -> Vec<String> {
    let may = UNSAFE_FILES.contains(&source.path.as_str());
    source.numbered(|line| !may && line.contains(concat!("uns", "afe {")))
}

fn impure(source: &Source) -> Vec<String> {
    if !source.is_pure() {
        return Vec::new();
    }
    source.numbered_production(|code| {
        // A field of this name is no `.await`.
        let code = code.replace(".awaited", "");
        IMPURE.iter().any(|word| code.contains(word))
    })
}

fn shared_state(source: &Source) -> Vec<String> {
    // Planted bugs are no part of any build that is run.
    if !source.is_pure() || source.path == "proto/src/planted.rs" {
        return Vec::new();
    }
    source.numbered_production(|code| SHARED.iter().any(|word| code.contains(word)))
}

fn sleeping_tests(source: &Source) -> Vec<String> {
    let sleeps = [
        concat!("thread::", "sleep"),
        concat!("time::", "sleep"),
        concat!("sleep", "("),
    ];
    let may = source.path == "tests/harness/src/deadline.rs";
    let first = if source.is_test() {
        0
    } else {
        source.production().len()
    };
    let lines = source.lines.iter().enumerate().skip(first);
    let sleeping = lines.filter(|(_, line)| !may && sleeps.iter().any(|word| line.contains(word)));
    sleeping
        .map(|(at, line)| format!("line {}: {}", at + 1, line.trim()))
        .collect()
}

/// A case that was found becomes a named test; a file of seeds would only dirty the clone.
fn persisting_tests(source: &Source) -> Vec<String> {
    let count = |mark: &str| source.numbered(|line| line.contains(mark)).len();
    let properties = count(concat!("prop", "test! {"));
    let configured = count(concat!("failure_", "persistence: None"));
    when(configured < properties, || {
        format!("{configured} of {properties} are configured so")
    })
}

fn when(broken: bool, what: impl FnOnce() -> String) -> Vec<String> {
    if broken { vec![what()] } else { Vec::new() }
}

fn read(path: &str) -> String {
    let path = workspace_dir().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn manifest(package: &str) -> toml::Table {
    read(&format!("{package}/Cargo.toml")).parse().unwrap()
}

/// Files that exist for the sake of an operation the compiler cannot check, and say what it gains.
const UNSAFE_FILES: &[&str] = &[
    "node/cli/src/allocator.rs",
    "node/redis/src/lua/stack.rs",
    "node/storage/src/store/prefetch.rs",
    "node/runtime/src/shell/return_memory.rs",
    "node/runtime/src/io/socket.rs",
];

const IMPURE: &[&str] = &[
    "std::fs",
    "std::env",
    "std::process",
    "std::thread",
    "thread::spawn",
    "std::os::",
    "Instant",
    "SystemTime",
    "UNIX_EPOCH",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "async fn",
    "async move",
    ".await",
    "tokio",
    "monoio",
    "rand::rng",
    "OsRng",
    "getrandom",
    "RandomState",
    "println!",
    "eprintln!",
];

const SHARED: &[&str] = &[
    "static mut",
    "thread_local!",
    "OnceLock",
    "LazyLock",
    "Mutex",
    "RwLock",
    "Atomic",
    "mpsc",
    "std::collections::HashMap",
    "std::collections::HashSet",
    "Rc<RefCell",
];
