//! The libraries offer exactly the public Rust items of `offered.txt`. Only `chordite-client` may
//! offer more; `just released` adds them.
//!
//! The check reads the sources. It does not see `Send` and `Sync`, which the compiler infers, the
//! target of a private alias, or the methods and traits that a macro adds.

mod listing;
mod tree;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use harness::{binaries, workdir};

use self::tree::Tree;

type Lines = BTreeSet<String>;

#[test]
fn the_libraries_offer_their_released_items_and_no_others() {
    let file = binaries::workspace_dir().join("tests/e2e/tests/tools/offered.txt");
    let released = Lines::from_iter(
        fs::read_to_string(&file)
            .unwrap()
            .lines()
            .map(str::to_owned),
    );
    let offered = lines(binaries::workspace_dir());
    let [lost, added] = breaches(&released, &offered);
    assert!(
        lost.is_empty() && added.is_empty(),
        "users rely on these, so keep them as they are: {lost:#?}\n\
         make these private or #[doc(hidden)]: {added:#?}"
    );
    if env::var_os("CHORDITE_WRITE_RELEASED").is_some() {
        fs::write(file, Vec::from_iter(offered).join("\n") + "\n").unwrap();
    }
}

fn lines(workspace: &Path) -> Lines {
    listing::lines(&Tree::read(workspace))
}

/// The lines that are lost, and those that are added without leave. A type may get further traits,
/// because a derived one cannot be hidden.
fn breaches<'a>(released: &'a Lines, offered: &'a Lines) -> [Vec<&'a String>; 2] {
    let is_free = |line: &&String| line.starts_with(listing::CLIENT) || line.starts_with("impl ");
    let added = offered.difference(released).filter(|line| !is_free(line));
    [released.difference(offered).collect(), added.collect()]
}

const RELEASED: &str = "
    pub mod store {
        #[derive(Clone)] pub struct Open { pub size: u8, seed: u8 }
        pub struct Closed { pub size: u8 }
        pub enum Kind { Text(u8), Hash }
        pub trait Disk { fn read(&self) -> Kind; }
        pub const LIMIT: u32 = 5;
        use std::io;
        pub fn sync() -> io::Error { panic!() }
        impl Iterator for Open { type Item = u8; }
        impl Open { pub fn new(size: u8) -> Self { panic!() } }
    }";

/// The lines of a workspace whose crates have these sources.
fn lines_of(engine: &str, storage: &str, client: &str) -> Lines {
    let dir = workdir::create("offered");
    let members = r#"workspace.members = ["engine", "storage", "chordite-client"]"#;
    fs::write(dir.join("Cargo.toml"), members).unwrap();
    for (name, source) in [
        ("engine", engine),
        ("storage", storage),
        ("chordite-client", client),
    ] {
        let dir = dir.join(name);
        fs::create_dir_all(dir.join("src")).unwrap();
        fs::write(dir.join("Cargo.toml"), format!("package.name = '{name}'")).unwrap();
        fs::write(dir.join("src/lib.rs"), source).unwrap();
    }
    lines(&dir)
}

#[test]
fn a_change_is_a_breach_if_a_program_can_tell() {
    let released = lines_of(RELEASED, "", "");
    for (from, to, wanted) in [
        ("pub fn new", "fn new", [true, false]),
        ("new(size: u8)", "new(size: u16)", [true, true]),
        ("#[derive(Clone)]", "", [true, false]),
        (
            "{ pub size: u8 }",
            "{ pub size: u8, seed: u8 }",
            [true, true],
        ),
        ("Hash }", "Hash, #[doc(hidden)] Set }", [true, true]),
        ("pub enum", "#[non_exhaustive] pub enum", [true, true]),
        ("Text(u8)", "Text(u8, u8)", [true, true]),
        (
            "-> Kind;",
            "-> Kind; #[doc(hidden)] fn sync(&self);",
            [true, true],
        ),
        ("= 5", "= 6", [true, true]),
        ("use std::io", "use std::fmt as io", [true, true]),
        ("Item = u8", "Item = u16", [true, false]),
        (
            "pub const",
            "#[cfg(feature = \"x\")] pub const",
            [false, true],
        ),
        ("Text(u8), Hash", "Hash, Text(u8)", [true, true]),
        ("io::Error", "std::io::Error", [false, false]),
        ("pub const", "pub fn more() {} pub const", [false, true]),
        (
            "pub const",
            "#[doc(hidden)] pub fn more() {} pub const",
            [false, false],
        ),
        ("seed: u8 }", "seed: u8, salt: u8 }", [false, false]),
        (
            "new(size: u8) -> Self",
            "new(mut bytes: u8) -> crate::store::Open",
            [false, false],
        ),
        (
            "#[derive(Clone)]",
            "#[derive(Debug, Clone)]",
            [false, false],
        ),
    ] {
        assert!(RELEASED.contains(from));
        let offered = lines_of(&RELEASED.replace(from, to), "", "");
        let found = breaches(&released, &offered);
        assert_eq!(
            found.each_ref().map(|it| !it.is_empty()),
            wanted,
            "{to}: {found:?}"
        );
    }
}

#[test]
fn an_item_may_move_to_an_internal_crate_and_the_client_may_grow() {
    let storage = format!("#![doc(hidden)] {}", RELEASED.replace("Kind", "Payload"));
    let engine = "pub mod store {
        pub use storage::store::{Closed, Disk, LIMIT, Open, Payload as Kind, sync};
    }";
    let client = "pub use engine::store::Kind; pub fn increment() {}";
    let (released, offered) = (
        lines_of(RELEASED, "", ""),
        lines_of(engine, &storage, client),
    );
    assert_eq!(breaches(&released, &offered), [[""; 0]; 2]);
    assert!(offered.contains("chordite_client::increment: fn()"));
    let storage = format!("#![doc(hidden)] {RELEASED}");
    assert_eq!(lines_of("pub use storage::*;", &storage, ""), released);
    // The documentation would lose a module that is hidden in its new crate.
    let storage = format!("#![doc(hidden)] #[doc(hidden)] {RELEASED}");
    assert_eq!(
        lines_of("pub use storage::store;", &storage, ""),
        Lines::new()
    );
}
