//! The modules of the workspace's libraries, and the definitions to which their names lead.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use quote::ToTokens as _;
use syn::{Attribute, Item, UseTree, Visibility};

#[derive(Default)]
pub(super) struct Tree {
    pub(super) modules: Vec<Module>,
    /// The root modules, by the names of the libraries.
    pub(super) crates: BTreeMap<String, usize>,
}

#[derive(Default)]
pub(super) struct Module {
    parent: Option<usize>,
    /// Whether it has `doc(hidden)`. The root of such a crate offers nothing.
    pub(super) is_hidden: bool,
    pub(super) items: Vec<Item>,
    names: Vec<Name>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Definition {
    Module(usize),
    /// A module, and the place among its items.
    Item(usize, usize),
    /// The path of an item outside the workspace, or the name of a variant.
    Foreign(String),
}

/// A name that a module defines or imports. A glob has the name `*`.
struct Name {
    text: String,
    is_offered: bool,
    /// See [`conditions`].
    conditions: String,
    source: Source,
    /// An import does not lead to itself, as in `use run::run` or in globs that form a circle.
    is_followed: Cell<bool>,
}

enum Source {
    Own(Definition),
    Import(Vec<String>),
}

impl Tree {
    pub(super) fn read(workspace: &Path) -> Self {
        let manifest = |dir: &Path| -> toml::Table {
            read(&dir.join("Cargo.toml")).parse().expect("a manifest")
        };
        let (mut tree, root) = (Self::default(), manifest(workspace));
        for member in root["workspace"]["members"].as_array().expect("members") {
            let dir = workspace.join(member.as_str().expect("a folder"));
            if dir.join("src/lib.rs").exists() {
                let manifest = manifest(&dir);
                let name = manifest.get("lib").and_then(|lib| lib.get("name"));
                let name = name.unwrap_or(&manifest["package"]["name"]).as_str();
                let file = parse(&dir.join("src/lib.rs"));
                let module = tree.add(file.items, &dir.join("src"), None);
                tree.modules[module].is_hidden = is_hidden(&file.attrs);
                tree.crates
                    .insert(name.expect("a name").replace('-', "_"), module);
            }
        }
        tree
    }

    /// Adds a module whose children have their files in `dir`.
    fn add(&mut self, mut items: Vec<Item>, dir: &Path, parent: Option<usize>) -> usize {
        let (number, mut names) = (self.modules.len(), Vec::new());
        self.modules.push(Module::default());
        items.retain(|item| !has(head(item).0, "cfg (test)"));
        for (place, item) in items.iter_mut().enumerate() {
            expand_words(item);
            load_module(item, dir);
            let (attributes, named) = head(item);
            let Some((visibility, text)) = named else {
                continue;
            };
            let is_offered = is_offered(attributes, visibility);
            let (conditions, is_hidden) = (conditions(attributes), is_hidden(attributes));
            let mut add = |text, source| {
                names.push(Name {
                    text,
                    is_offered,
                    conditions: conditions.clone(),
                    source,
                    is_followed: Cell::new(false),
                });
            };
            match item {
                Item::Use(import) => {
                    let root = import.leading_colon.map(|_| "::".to_owned());
                    flatten(&import.tree, Vec::from_iter(root), &mut add);
                }
                Item::Mod(child) => {
                    let items = child.content.take().expect("it is loaded").1;
                    let child = self.add(items, &dir.join(&text), Some(number));
                    self.modules[child].is_hidden = is_hidden;
                    add(text, Source::Own(Definition::Module(child)));
                }
                _ => add(text, Source::Own(Definition::Item(number, place))),
            }
        }
        self.modules[number] = Module {
            parent,
            is_hidden: false,
            items,
            names,
        };
        number
    }

    /// The names that a module offers, with their conditions and definitions.
    pub(super) fn offered(&self, module: usize) -> Vec<(&str, &str, Definition)> {
        let mut offered = Vec::new();
        for name in self.modules[module].names.iter().filter(|it| it.is_offered) {
            for definition in self.follow(module, name) {
                match (&*name.text, definition) {
                    ("*", Definition::Module(other)) => offered.extend(self.offered(other)),
                    (_, Definition::Module(other)) if self.modules[other].is_hidden => {}
                    (_, Definition::Item(other, place))
                        if is_hidden(head(self.item(other, place)).0) => {}
                    (text, definition) => offered.push((text, &*name.conditions, definition)),
                }
            }
        }
        offered
    }

    pub(super) fn item(&self, module: usize, place: usize) -> &Item {
        &self.modules[module].items[place]
    }

    /// The definitions of a path in a module. A function and a module may share a name.
    pub(super) fn resolve(&self, module: usize, path: &[String]) -> Vec<Definition> {
        // A leading `::` names a crate, even if the module has a child of that name.
        if let [root, name, rest @ ..] = path
            && root == "::"
        {
            return match self.crates.get(name) {
                Some(own) => self.resolve(*own, rest),
                None => vec![Definition::Foreign(path[1..].join("::"))],
            };
        }
        let mut found = vec![Definition::Module(module)];
        for (depth, segment) in path.iter().enumerate() {
            let at = match found.into_iter().min() {
                Some(Definition::Module(at)) => at,
                Some(Definition::Foreign(outer)) => {
                    found = vec![Definition::Foreign(format!("{outer}::{segment}"))];
                    continue;
                }
                _ => return vec![Definition::Foreign(segment.clone())],
            };
            let ancestors = std::iter::successors(Some(at), |it| self.modules[*it].parent);
            found = match segment.as_str() {
                "self" => vec![Definition::Module(at)],
                "super" => Vec::from_iter(self.modules[at].parent.map(Definition::Module)),
                "crate" => Vec::from_iter(ancestors.last().map(Definition::Module)),
                _ => self.find(at, segment),
            };
            if found.is_empty() {
                let own = self.crates.get(segment).filter(|_| depth == 0).copied();
                found.push(own.map_or(Definition::Foreign(segment.clone()), Definition::Module));
            }
        }
        found
    }

    fn find(&self, module: usize, text: &str) -> Vec<Definition> {
        let names = || {
            self.modules[module]
                .names
                .iter()
                .filter(|it| !it.is_followed.get())
        };
        let named = names().filter(|name| name.text == text);
        let mut found = Vec::from_iter(named.flat_map(|name| self.follow(module, name)));
        for glob in names().filter(|name| name.text == "*") {
            if found.is_empty()
                && let [Definition::Module(other)] = self.follow(module, glob)[..]
            {
                glob.is_followed.set(true);
                found = self.find(other, text);
                glob.is_followed.set(false);
            }
        }
        found
    }

    fn follow(&self, module: usize, name: &Name) -> Vec<Definition> {
        match &name.source {
            Source::Own(definition) => vec![definition.clone()],
            Source::Import(path) => {
                name.is_followed.set(true);
                let found = self.resolve(module, path);
                name.is_followed.set(false);
                found
            }
        }
    }
}

/// Gives `mod x;` the items and attributes of its file.
fn load_module(item: &mut Item, dir: &Path) {
    if let Item::Mod(child) = item
        && child.content.is_none()
    {
        let file = parse(&dir.join(format!("{}.rs", child.ident)));
        child.attrs.extend(file.attrs);
        child.content = Some((syn::token::Brace::default(), file.items));
    }
}

/// The `cfg` attributes, each after a blank.
pub(super) fn conditions(attributes: &[Attribute]) -> String {
    let conditions = attributes.iter().filter(|it| it.path().is_ident("cfg"));
    String::from_iter(conditions.map(|it| format!(" {}", it.meta.to_token_stream())))
}

/// The macro `words!` of the settings is the only one that defines public items.
fn expand_words(item: &mut Item) {
    if let Item::Macro(call) = item
        && call.mac.path.is_ident("words")
    {
        let tokens = Vec::from_iter(call.mac.tokens.clone());
        let name_and_variants = &tokens[tokens.len() - 2..];
        *item = syn::parse_quote!(pub enum #(#name_and_variants)*);
    }
}

fn flatten(tree: &UseTree, mut path: Vec<String>, add: &mut impl FnMut(String, Source)) {
    let (word, alias) = match tree {
        UseTree::Path(it) => {
            path.push(it.ident.to_string());
            return flatten(&it.tree, path, add);
        }
        UseTree::Group(group) => {
            return group
                .items
                .iter()
                .for_each(|it| flatten(it, path.clone(), add));
        }
        UseTree::Glob(_) => return add("*".to_owned(), Source::Import(path)),
        UseTree::Name(it) => (&it.ident, None),
        UseTree::Rename(it) => (&it.ident, Some(it.rename.to_string())),
    };
    if word != "self" {
        path.push(word.to_string());
    }
    add(
        alias.unwrap_or_else(|| path[path.len() - 1].clone()),
        Source::Import(path),
    );
}

/// The attributes of an item, and its visibility and name if it has them.
pub(super) fn head(item: &Item) -> (&[Attribute], Option<(&Visibility, String)>) {
    let (attributes, visibility, name) = match item {
        Item::Const(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Enum(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Fn(it) => (&it.attrs, &it.vis, &it.sig.ident),
        Item::Mod(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Static(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Struct(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Trait(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Type(it) => (&it.attrs, &it.vis, &it.ident),
        Item::Use(it) => return (&it.attrs, Some((&it.vis, String::new()))),
        Item::Impl(it) => return (&it.attrs, None),
        _ => return (&[], None),
    };
    (attributes, Some((visibility, name.to_string())))
}

pub(super) fn is_offered(attributes: &[Attribute], visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_)) && !is_hidden(attributes)
}

pub(super) fn is_hidden(attributes: &[Attribute]) -> bool {
    has(attributes, "doc (hidden)") || has(attributes, "cfg (test)")
}

/// `meta` is the text between the brackets of an attribute, with a blank between its tokens.
pub(super) fn has(attributes: &[Attribute], meta: &str) -> bool {
    let mut others = attributes
        .iter()
        .filter(|it| !matches!(it.meta, syn::Meta::NameValue(_)));
    others.any(|it| it.meta.to_token_stream().to_string() == meta)
}

fn parse(file: &Path) -> syn::File {
    let text = read(file);
    // A brace at the start of a line in a string can end a body early, and so break the outline.
    syn::parse_file(&outline(&text))
        .or_else(|_| syn::parse_file(&text))
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Drops comments and the bodies of functions, which offer nothing and are slow to parse. It relies
/// on the indentation of rustfmt.
fn outline(text: &str) -> String {
    let heads = ["fn ", "pub fn ", "pub(crate) fn ", "pub(super) fn ", ") "];
    let (mut lines, mut kept) = (text.lines(), Vec::new());
    while let Some(line) = lines.next() {
        let code = line.trim_start();
        if code.starts_with("//") {
            continue;
        }
        kept.push(line);
        if code.ends_with('{') && heads.iter().any(|head| code.starts_with(head)) {
            let end = [&line[..line.len() - code.len()], "}"].concat();
            kept.extend(lines.find(|it| it.starts_with(&end)));
        }
    }
    kept.join("\n")
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
