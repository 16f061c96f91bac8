//! Lists the offered items of a [`Tree`] as lines that change only if a user's program can tell.
//!
//! An item goes by its first offered path, wherever it is defined. So it may move to another module
//! or crate, or get another name, while a `pub use` keeps its paths. A type that users can build or
//! match has a line with all its fields or variants, which one more would change.

use std::collections::{BTreeMap, BTreeSet};

use quote::{ToTokens, quote};
use syn::punctuated::Punctuated;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Attribute, Expr, Field, Fields, FnArg, Generics, ImplItem, Item, ItemImpl, Signature, Token,
    TraitItem, Type,
};

use super::tree::{Definition, Tree, conditions, has, head, is_hidden, is_offered};

/// The prefix of the only crate that may offer new items.
pub(super) const CLIENT: &str = "chordite_client::";

pub(super) fn lines(tree: &Tree) -> BTreeSet<String> {
    let (mut paths, mut lines) = (BTreeSet::new(), BTreeSet::new());
    for (name, root) in tree
        .crates
        .iter()
        .filter(|it| !tree.modules[*it.1].is_hidden)
    {
        walk(tree, *root, name, &mut paths, &mut lines);
    }
    let mut listing = Listing {
        tree,
        names: BTreeMap::new(),
        lines,
        module: 0,
        own: None,
        is_all_offered: None,
    };
    // The client may offer an item of another crate again, which must not change the item's name.
    let (client, others) = paths
        .into_iter()
        .partition::<Vec<_>, _>(|it| it.0.starts_with(CLIENT));
    for (path, definition) in others.into_iter().chain(client) {
        let first = match &definition {
            Definition::Foreign(name) => name,
            _ => listing
                .names
                .entry(definition.clone())
                .or_insert_with(|| path.clone()),
        };
        if *first != path {
            listing.lines.insert(format!("{path} = {first}"));
        }
    }
    // A signature may have a public type that no path leads to. Users can still call its methods.
    let mut listed = 0;
    while listed < listing.names.len() {
        listed = listing.names.len();
        listing.add_all();
    }
    listing.lines
}

/// Collects the offered paths below a module, and a line for each that needs a feature.
fn walk(
    tree: &Tree,
    module: usize,
    path: &str,
    paths: &mut BTreeSet<(String, Definition)>,
    lines: &mut BTreeSet<String>,
) {
    for (name, conditions, definition) in tree.offered(module) {
        let path = format!("{path}::{name}");
        if !conditions.is_empty() {
            lines.insert(format!("{path}:{conditions}"));
        }
        match definition {
            Definition::Module(child) => walk(tree, child, &path, paths, lines),
            definition => drop(paths.insert((path, definition))),
        }
    }
}

struct Listing<'a> {
    tree: &'a Tree,
    names: BTreeMap<Definition, String>,
    lines: BTreeSet<String>,
    /// The module in which paths are resolved, and the meaning of `Self`.
    module: usize,
    own: Option<Type>,
    /// In the head of a trait's implementation, which offers no type itself: whether all its types
    /// are offered.
    is_all_offered: Option<bool>,
}

impl Listing<'_> {
    fn add_all(&mut self) {
        for (module, items) in self.tree.modules.iter().map(|it| &it.items).enumerate() {
            for (place, item) in items.iter().enumerate() {
                (self.module, self.own) = (module, None);
                match (
                    item,
                    self.names.get(&Definition::Item(module, place)).cloned(),
                ) {
                    (Item::Impl(block), _) if !is_hidden(&block.attrs) => self.add_impl(block),
                    (_, Some(path)) => self.add_item(&path, item),
                    _ => {}
                }
            }
        }
    }

    fn add_item(&mut self, path: &str, item: &Item) {
        let text = match item {
            Item::Fn(it) => self.signature(&it.sig),
            Item::Const(it) => self.constant(&it.ty, &it.expr),
            Item::Static(it) => format!("static {}", self.type_text(&it.ty)),
            Item::Type(it) => format!(
                "type{} = {}",
                self.generics(&it.generics),
                self.type_text(&it.ty)
            ),
            Item::Struct(it) => {
                let is_open = it
                    .fields
                    .iter()
                    .any(|field| !matches!(field.vis, syn::Visibility::Public(_)));
                let fields = self.fields(path, &it.fields, |field| {
                    is_offered(&field.attrs, &field.vis)
                });
                format!(
                    "struct{} {}",
                    self.generics(&it.generics),
                    closed(&it.attrs, is_open, fields)
                )
            }
            Item::Enum(it) => {
                for variant in it.variants.iter().filter(|it| !is_hidden(&it.attrs)) {
                    let name = format!("{path}::{}", variant.ident);
                    let fields = self.fields(&name, &variant.fields, |_| true);
                    let number = variant.discriminant.as_ref().map(|it| literal(&it.1));
                    let fields = closed(&variant.attrs, false, fields);
                    self.lines.insert(format!(
                        "{name}: variant {fields}{}",
                        number.unwrap_or_default()
                    ));
                    for field in variant.fields.iter().filter(|it| has(&it.attrs, "from")) {
                        let from = self.type_text(&field.ty);
                        self.lines.insert(format!("impl From<{from}> for {path}"));
                    }
                }
                // Comparisons and casts show the order of the variants.
                let variants = it.variants.iter().map(|it| it.ident.to_string());
                format!(
                    "enum{} {}",
                    self.generics(&it.generics),
                    closed(&it.attrs, false, variants)
                )
            }
            Item::Trait(it) => {
                let required =
                    BTreeSet::from_iter(it.items.iter().filter_map(|it| self.add_member(path, it)));
                let mut bounds = it.supertraits.clone();
                bounds
                    .iter_mut()
                    .for_each(|it| self.visit_type_param_bound_mut(it));
                format!(
                    "trait{} [{}] {}",
                    self.generics(&it.generics),
                    text(&bounds),
                    closed(&[], false, required)
                )
            }
            _ => return,
        };
        self.lines.insert(format!("{path}: {text}"));
        for attribute in head(item)
            .0
            .iter()
            .filter(|it| it.path().is_ident("derive"))
        {
            let traits =
                attribute.parse_args_with(Punctuated::<syn::Path, Token![,]>::parse_terminated);
            for name in traits
                .expect("a list of traits")
                .iter()
                .filter_map(|it| it.segments.last())
            {
                self.lines.insert(format!("impl {} for {path}", name.ident));
            }
        }
    }

    /// Adds a line for each offered field, and returns the names of all.
    fn fields(
        &mut self,
        path: &str,
        fields: &Fields,
        is_offered: fn(&Field) -> bool,
    ) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (field, member) in fields.iter().zip(fields.members()) {
            if is_offered(field) {
                let kind = self.type_text(&field.ty);
                self.lines
                    .insert(format!("{path}.{}: {kind}", text(&member)));
            }
            names.insert(text(&member));
        }
        names
    }

    /// Adds a member of a trait. Returns its name if implementations have to give it.
    fn add_member(&mut self, path: &str, member: &TraitItem) -> Option<String> {
        let (attributes, name, text, is_required) = match member {
            TraitItem::Fn(it) => (
                &it.attrs,
                &it.sig.ident,
                self.signature(&it.sig),
                it.default.is_none(),
            ),
            TraitItem::Const(it) => (
                &it.attrs,
                &it.ident,
                self.type_text(&it.ty),
                it.default.is_none(),
            ),
            TraitItem::Type(it) => (
                &it.attrs,
                &it.ident,
                format!("type [{}]", text(&it.bounds)),
                true,
            ),
            _ => return None,
        };
        if !is_hidden(attributes) {
            self.lines.insert(format!("{path}::{name}: {text}"));
        }
        is_required.then(|| name.to_string())
    }

    fn add_impl(&mut self, block: &ItemImpl) {
        if let Some((_, path, _)) = &block.trait_ {
            self.is_all_offered = Some(true);
            let implemented = self.type_text(&syn::parse_quote!(#path));
            let own = self.type_text(&block.self_ty);
            // These lines equal those of a derived implementation.
            let word = implemented.split('<').next().and_then(|it| it.rfind("::"));
            let implemented = &implemented[word.map_or(0, |at| at + 2)..];
            let bare = own
                .split('<')
                .next()
                .filter(|_| !block.generics.params.is_empty());
            let line = format!("impl {implemented} for {}", bare.unwrap_or(&own));
            if self.is_all_offered.take() == Some(true) {
                for member in &block.items {
                    if let ImplItem::Type(it) = member {
                        let kind = self.type_text(&it.ty);
                        self.lines
                            .insert(format!("{line}: type {} = {kind}", it.ident));
                    }
                }
                self.lines.insert(line);
            }
            return;
        }
        let Type::Path(own) = &*block.self_ty else {
            return;
        };
        let found = self.resolve(&own.path);
        let Some(path) = found.iter().find_map(|it| self.names.get(it)).cloned() else {
            return;
        };
        let arguments = own
            .path
            .segments
            .last()
            .is_some_and(|it| !it.arguments.is_empty());
        let of = match arguments {
            true => format!(
                " in impl{} {}",
                self.generics(&block.generics),
                self.type_text(&block.self_ty)
            ),
            false => String::new(),
        };
        self.own = Some(*block.self_ty.clone());
        for member in &block.items {
            let (name, text) = match member {
                ImplItem::Fn(it) if is_offered(&it.attrs, &it.vis) => (
                    &it.sig.ident,
                    self.signature(&it.sig) + &conditions(&it.attrs),
                ),
                ImplItem::Const(it) if is_offered(&it.attrs, &it.vis) => {
                    (&it.ident, self.constant(&it.ty, &it.expr))
                }
                _ => continue,
            };
            self.lines.insert(format!(
                "{path}::{name}: {text}{of}{}",
                conditions(&block.attrs)
            ));
        }
    }

    fn signature(&mut self, signature: &Signature) -> String {
        let argument = |argument: &FnArg| match argument {
            FnArg::Receiver(it) if it.colon_token.is_none() => text(&it.ty).replace("Self", "self"),
            FnArg::Receiver(it) => format!("self: {}", text(&it.ty)),
            FnArg::Typed(it) => self.type_text(&it.ty),
        };
        let arguments = Vec::from_iter(signature.inputs.iter().map(argument)).join(", ");
        let Signature {
            constness,
            asyncness,
            unsafety,
            generics,
            output,
            ..
        } = signature;
        let output = match output {
            syn::ReturnType::Default => String::new(),
            syn::ReturnType::Type(_, kind) => format!(" -> {}", self.type_text(kind)),
        };
        let kind = text(&quote!(#constness #asyncness #unsafety fn));
        format!("{kind}{}({arguments}){output}", self.generics(generics))
    }

    fn constant(&mut self, kind: &Type, value: &Expr) -> String {
        format!("const {}{}", self.type_text(kind), literal(value))
    }

    fn generics(&mut self, generics: &Generics) -> String {
        let mut generics = generics.clone();
        self.visit_generics_mut(&mut generics);
        let bounds = &generics.where_clause;
        text(&quote!(#generics #bounds))
    }

    fn type_text(&mut self, kind: &Type) -> String {
        let mut kind = kind.clone();
        self.visit_type_mut(&mut kind);
        text(&kind)
    }

    fn resolve(&self, path: &syn::Path) -> Vec<Definition> {
        let words = Vec::from_iter(path.segments.iter().map(|it| it.ident.to_string()));
        self.tree.resolve(self.module, &words)
    }

    /// The name of a definition in signatures.
    fn name(&mut self, definition: &Definition) -> Option<String> {
        let (module, place) = match definition {
            Definition::Module(_) => return None,
            Definition::Foreign(name) => return Some(name.clone()),
            Definition::Item(module, place) => (*module, *place),
        };
        let (attributes, named) = head(self.tree.item(module, place));
        let (visibility, name) = named?;
        let is_reached = self.is_all_offered.is_none() && is_offered(attributes, visibility);
        if !self.names.contains_key(definition) && !is_reached {
            self.is_all_offered = self.is_all_offered.and(Some(false));
            return Some(name);
        }
        let unnamed = || format!("unnamed::{name}");
        Some(
            self.names
                .entry(definition.clone())
                .or_insert_with(unnamed)
                .clone(),
        )
    }
}

impl VisitMut for Listing<'_> {
    fn visit_type_mut(&mut self, kind: &mut Type) {
        if let (Type::Path(it), Some(own)) = (&*kind, &self.own)
            && it.path.is_ident("Self")
        {
            *kind = own.clone();
        }
        visit_mut::visit_type_mut(self, kind);
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        visit_mut::visit_path_mut(self, path);
        if let Some(name) = self.resolve(path).iter().find_map(|it| self.name(it)) {
            let arguments = path.segments.pop().map(|it| it.into_value().arguments);
            *path = syn::parse_str(&name).unwrap_or_else(|_| syn::parse_quote!(Self));
            let last = path.segments.last_mut().expect("a name");
            last.arguments = arguments.unwrap_or_default();
        }
    }
}

/// The members of a type, unless it may get more of them.
fn closed(
    attributes: &[Attribute],
    is_open: bool,
    members: impl IntoIterator<Item = String>,
) -> String {
    match is_open || has(attributes, "non_exhaustive") {
        true => "{..}".to_owned(),
        false => format!("{{{}}}", Vec::from_iter(members).join(", ")),
    }
}

/// The value of a constant, if it is a number or another short literal.
fn literal(value: &Expr) -> String {
    match (value, text(value)) {
        (Expr::Lit(it), value) if value.len() <= 40 => match &it.lit {
            syn::Lit::Int(number) => format!(" = {}", number.base10_digits()),
            _ => format!(" = {value}"),
        },
        _ => String::new(),
    }
}

/// Tokens with blanks only where they are needed or usual, and without commas that end a list.
fn text(tokens: &impl ToTokens) -> String {
    let pairs = [
        (" :: ", "::"),
        (" < ", "<"),
        ("< ", "<"),
        (" >", ">"),
        (" ,", ","),
        (" ;", ";"),
        (" :", ":"),
        ("& ", "&"),
        (",>", ">"),
        (",)", ")"),
    ];
    let text = tokens.to_token_stream().to_string();
    let text = pairs
        .iter()
        .fold(text, |text, (from, to)| text.replace(from, to));
    text.trim_end_matches(',').to_owned()
}
