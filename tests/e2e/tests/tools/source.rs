//! The sources as the tidy test reads them: lines and imports.
//!
//! The reading relies on rustfmt, and on the tests of a file following its production code.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use harness::binaries::workspace_dir;

/// One file.
pub(crate) struct Source {
    /// Its path below the workspace.
    pub(crate) path: String,
    /// Its lines.
    pub(crate) lines: Vec<String>,
    only_for_tests: bool,
}

/// Every Rust file of the workspace.
pub(crate) fn all() -> Vec<Source> {
    let mut found = Vec::new();
    for package in ["proto", "node", "loadgen", "bench", "tests"] {
        walk(&workspace_dir().join(package), &mut found);
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    let for_tests: BTreeSet<String> = found.iter().flat_map(Source::test_modules).collect();
    for source in &mut found {
        source.only_for_tests = for_tests.contains(&source.path);
    }
    assert!(
        found.len() > 20,
        "the sources are where they are looked for"
    );
    found
}

fn walk(folder: &Path, found: &mut Vec<Source>) {
    for entry in fs::read_dir(folder)
        .expect("a folder of the workspace")
        .flatten()
    {
        let path = entry.path();
        if path.is_dir() && !path.ends_with("target") {
            walk(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a text file");
            let path = path
                .strip_prefix(workspace_dir())
                .expect("below the workspace");
            found.push(Source::new(path.display().to_string(), &text));
        }
    }
}

impl Source {
    pub(crate) fn new(path: String, text: &str) -> Self {
        Self {
            path,
            lines: text.lines().map(str::to_owned).collect(),
            only_for_tests: false,
        }
    }

    /// Whether all of it is there for tests or measurements of pieces.
    pub(crate) fn is_test(&self) -> bool {
        self.only_for_tests
            || self.path.starts_with("tests/")
            || self.path.contains("/tests/")
            || self.path.contains("/benches/")
    }

    /// Whether it has to be pure.
    pub(crate) fn is_pure(&self) -> bool {
        self.path
            .split_once("/src/")
            .is_some_and(|(package, _)| PURE_CRATES.contains(&package))
    }

    /// The lines before the tests; none in a file that is all tests.
    pub(crate) fn production(&self) -> &[String] {
        if self.is_test() {
            return &[];
        }
        let mut pairs = self.lines.windows(2);
        let tests = pairs.position(|pair| pair[0] == "#[cfg(test)]" && pair[1].ends_with('{'));
        &self.lines[..tests.unwrap_or(self.lines.len())]
    }

    /// The files of the modules that are declared for tests only, as paths below the workspace.
    fn test_modules(&self) -> impl Iterator<Item = String> {
        let stem = self.path.trim_end_matches(".rs");
        let folder = match stem.rsplit_once('/') {
            Some((folder, "lib" | "main")) => folder,
            _ => stem,
        };
        let declared = self
            .lines
            .windows(2)
            .filter(|pair| pair[0] == "#[cfg(test)]");
        declared.filter_map(move |pair| {
            let (_, name) = pair[1].strip_suffix(';')?.rsplit_once("mod ")?;
            Some(format!("{folder}/{name}.rs"))
        })
    }

    /// The numbers of the lines that `broken` objects to.
    pub(crate) fn numbered(&self, broken: impl Fn(&str) -> bool) -> Vec<String> {
        numbered(&self.lines, |line| line, broken)
    }

    /// The same of the production part, comments left aside.
    pub(crate) fn numbered_production(&self, broken: impl Fn(&str) -> bool) -> Vec<String> {
        numbered(self.production(), code_of, broken)
    }

    /// The module of the file, as a path from the root of its crate.
    pub(crate) fn module(&self) -> Vec<String> {
        let below = self.path.split_once("/src/").map_or("", |(_, below)| below);
        let names = below.trim_end_matches(".rs").split('/');
        let names = names.filter(|name| !matches!(*name, "lib" | "main"));
        names.map(str::to_owned).collect()
    }

    /// The modules and items that the production code names by a path, as paths from the root of
    /// the crate.
    pub(crate) fn named_paths(&self) -> Vec<Vec<String>> {
        let code: Vec<&str> = self.production().iter().map(|line| code_of(line)).collect();
        let (code, module) = (code.join("\n"), self.module());
        let mut found = Vec::new();
        for (at, _) in code.match_indices("::") {
            let start = code[..at]
                .rfind(|c| !is_word(c))
                .map_or(0, |before| before + 1);
            let base = match &code[start..at] {
                _ if code[..start].ends_with(':') => continue,
                "crate" => &[],
                "self" => &module[..],
                "super" => &module[..module.len().saturating_sub(1)],
                _ => continue,
            };
            read_paths(&code[at + 2..], base.to_vec(), &mut found);
        }
        found
    }
}

fn numbered(
    lines: &[String],
    part: impl Fn(&str) -> &str,
    broken: impl Fn(&str) -> bool,
) -> Vec<String> {
    let bad = lines
        .iter()
        .enumerate()
        .filter(|(_, line)| broken(part(line)));
    bad.map(|(at, line)| format!("line {}: {}", at + 1, line.trim()))
        .collect()
}

/// The line without its comment.
fn code_of(line: &str) -> &str {
    line.split("//").next().unwrap_or(line)
}

/// Adds the paths with which `code` begins to `found`, as continuations of `base`, and returns the
/// code after them.
fn read_paths<'a>(code: &'a str, mut base: Vec<String>, found: &mut Vec<Vec<String>>) -> &'a str {
    let code = code.trim_start();
    if let Some(mut group) = code.strip_prefix('{') {
        loop {
            let rest = read_paths(group, base.clone(), found);
            // Only ` as name` can stand before the next comma or brace.
            let Some((before, after)) = rest.split_once([',', '}']) else {
                return "";
            };
            if rest[before.len()..].starts_with('}') {
                return after;
            }
            group = after;
        }
    }
    let (name, rest) = code.split_at(code.find(|c| !is_word(c)).unwrap_or(code.len()));
    match name {
        "" | "self" => {}
        "super" => drop(base.pop()),
        name => base.push(name.to_owned()),
    }
    match rest.strip_prefix("::") {
        Some(more) => read_paths(more, base, found),
        None => {
            found.push(base);
            rest
        }
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

pub(crate) const PURE_CRATES: [&str; 5] = [
    "proto",
    "node/engine",
    "node/redis",
    "node/replication",
    "node/storage",
];
