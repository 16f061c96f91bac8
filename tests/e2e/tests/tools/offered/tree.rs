//! The modules of the workspace's libraries, and the definitions to which their names lead.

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
    /// Whether it is the root of a crate that offers nothing.
    pub(super) is_hidden: bool,
    pub(super) items: Vec<Item>,
    names: Vec<Name>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Definition {
    Module(usize),
    /// A module, and the place among its items.
    Item(usize, usize),
    /// The name of an item outside the workspace, or of a variant.
    Foreign(String),
}

/// A name that a module defines or imports. A glob has the name `*`.
struct Name {
    text: String,
    is_offered: bool,
    source: Source,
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
            let (attributes, named) = head(item);
            let Some((visibility, text)) = named else {
                continue;
            };
            let is_offered = is_offered(attributes, visibility);
            let mut add = |text, source| {
                names.push(Name {
                    text,
                    is_offered,
                    source,
                });
            };
            match item {
                Item::Use(import) => flatten(&import.tree, Vec::new(), &mut add),
                Item::Mod(child) => {
                    let inline = child.content.take().map(|(_, items)| items);
                    let items =
                        inline.unwrap_or_else(|| parse(&dir.join(format!("{text}.rs"))).items);
                    let child = self.add(items, &dir.join(&text), Some(number));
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

    /// The names that a module offers, with their definitions.
    pub(super) fn offered(&self, module: usize) -> Vec<(String, Definition)> {
        let mut offered = Vec::new();
        for name in self.modules[module].names.iter().filter(|it| it.is_offered) {
            for definition in self.follow(module, name) {
                match (&*name.text, definition) {
                    ("*", Definition::Module(other)) => offered.extend(self.offered(other)),
                    (_, Definition::Item(other, place))
                        if is_hidden(head(self.item(other, place)).0) => {}
                    (text, definition) => offered.push((text.to_owned(), definition)),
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
        let foreign = || vec![Definition::Foreign(path[path.len() - 1].clone())];
        let mut found = vec![Definition::Module(module)];
        for (depth, segment) in path.iter().enumerate() {
            let Some(&Definition::Module(at)) = found.iter().min() else {
                return foreign();
            };
            let ancestors = std::iter::successors(Some(at), |it| self.modules[*it].parent);
            found = match segment.as_str() {
                "self" => vec![Definition::Module(at)],
                "super" => Vec::from_iter(self.modules[at].parent.map(Definition::Module)),
                "crate" => Vec::from_iter(ancestors.last().map(Definition::Module)),
                _ => self.find(at, segment, depth + 1 < path.len()),
            };
            if found.is_empty() && depth == 0 {
                found.extend(self.crates.get(segment).copied().map(Definition::Module));
            }
        }
        if found.is_empty() { foreign() } else { found }
    }

    /// `is_prefix` says that the name is followed by another one.
    fn find(&self, module: usize, text: &str, is_prefix: bool) -> Vec<Definition> {
        let names = &self.modules[module].names;
        let named = || names.iter().filter(|name| name.text == text);
        let child = named().find(|name| matches!(name.source, Source::Own(Definition::Module(_))));
        if let Some(child) = child.filter(|_| is_prefix) {
            return self.follow(module, child);
        }
        let found = named().flat_map(|name| match &name.source {
            // In `use engine` and `use time::time`, the first word names a crate.
            Source::Import(path) if path[0] == text && (is_prefix || path.len() == 1) => {
                Vec::from_iter(self.crates.get(text).copied().map(Definition::Module))
            }
            _ => self.follow(module, name),
        });
        let mut found = Vec::from_iter(found);
        if found.is_empty() && !is_prefix {
            for glob in names
                .iter()
                .filter(|name| name.text == "*" && name.is_offered)
            {
                if let [Definition::Module(other)] = self.follow(module, glob)[..] {
                    found.extend(self.find(other, text, false));
                }
            }
        }
        found
    }

    fn follow(&self, module: usize, name: &Name) -> Vec<Definition> {
        match &name.source {
            Source::Own(definition) => vec![definition.clone()],
            Source::Import(path) => self.resolve(module, path),
        }
    }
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
    syn::parse_file(&read(file)).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
