//! Collects the handwritten Rust API of `ha-proto`. The gRPC items stand for its generated code.
//!
//! An item has neither its private module nor the names of its parameters, because a caller cannot
//! depend on those.

use std::collections::BTreeSet;
use std::fs;

use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Attribute, Fields, FnArg, ImplItem, Item, ItemImpl, Signature, UseTree, Visibility};

use crate::{Items, sources};

pub fn collect() -> Items {
    let dir = sources::root().join("proto/src");
    items_of(|module| fs::read_to_string(dir.join(format!("{module}.rs"))).expect(module))
}

/// `read` returns the source of a module, and that of the crate's root for `lib`.
fn items_of(read: impl Fn(&str) -> String) -> Items {
    let mut api = Api::default();
    api.visit_module("", parse(&read("lib")), &read);
    let lines = api.lines.into_iter();
    lines.map(|line| format!("rust {line}")).collect()
}

fn receiver_type(receiver: &syn::Receiver) -> String {
    let declared: syn::Type = match &receiver.kind {
        syn::ReceiverKind::Reference(_, lifetime, mutability) => {
            syn::parse_quote!(& #lifetime #mutability Self)
        }
        syn::ReceiverKind::Typed(_, declared) => (**declared).clone(),
        _ => syn::parse_quote!(Self),
    };
    text(&declared)
}

fn parse(source: &str) -> Vec<Item> {
    let mut file = syn::parse_file(source).unwrap();
    ShortPaths.visit_file_mut(&mut file);
    file.items
}

/// Reduces each path to its last name, so that a changed import changes no item.
struct ShortPaths;

impl VisitMut for ShortPaths {
    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        visit_mut::visit_path_mut(self, path);
        path.leading_colon = None;
        path.segments = path.segments.last().cloned().into_iter().collect();
    }
}

#[derive(Default)]
struct Api {
    lines: BTreeSet<String>,
}

impl Api {
    /// `prefix` is the path under which a caller finds the module's items. The items of a private
    /// module count as the root's, because the root exports them.
    fn visit_module(&mut self, prefix: &str, items: Vec<Item>, read: &impl Fn(&str) -> String) {
        for item in items {
            match item {
                // A caller cannot rely on an item that only some builds have.
                Item::Mod(syn::ItemMod { attrs, .. })
                | Item::Use(syn::ItemUse { attrs, .. })
                | Item::Fn(syn::ItemFn { attrs, .. })
                | Item::Const(syn::ItemConst { attrs, .. })
                | Item::Struct(syn::ItemStruct { attrs, .. })
                | Item::Enum(syn::ItemEnum { attrs, .. })
                | Item::Impl(ItemImpl { attrs, .. })
                    if has_attribute(&attrs, "cfg") => {}
                Item::Mod(module) => {
                    let name = module.ident.to_string();
                    let items = match module.content {
                        Some((_, items)) => items,
                        None => parse(&read(&name)),
                    };
                    if is_public(&module.vis) {
                        self.lines.insert(format!("mod {prefix}{name}"));
                        self.visit_module(&format!("{prefix}{name}::"), items, read);
                    } else {
                        self.visit_module(prefix, items, read);
                    }
                }
                Item::Use(export) if is_public(&export.vis) => {
                    for name in exported_names(&export.tree) {
                        self.lines.insert(format!("use {prefix}{name}"));
                    }
                }
                Item::Fn(function) if is_public(&function.vis) => {
                    self.add_function(prefix, &function.sig);
                }
                Item::Const(constant) if is_public(&constant.vis) => {
                    let name = format!("{prefix}{}", constant.ident);
                    self.add_constant(&name, &constant.ty, &constant.expr);
                }
                Item::Struct(item) if is_public(&item.vis) => {
                    let name = format!("{prefix}{}{}", item.ident, text(&item.generics));
                    let is_open = item.fields.iter().any(|field| !is_public(&field.vis));
                    let public = item.fields.iter().filter(|field| is_public(&field.vis));
                    let fields = public.map(field_text).collect();
                    self.add_type(&name, &item.attrs, fields, is_open);
                }
                Item::Enum(item) if is_public(&item.vis) => {
                    let name = format!("{prefix}{}{}", item.ident, text(&item.generics));
                    let variants = item.variants.iter().map(variant_text).collect();
                    self.add_type(&name, &item.attrs, variants, false);
                }
                Item::Impl(block) => self.add_impl(&block),
                Item::Static(syn::ItemStatic { vis, ident, .. })
                | Item::Trait(syn::ItemTrait { vis, ident, .. })
                | Item::Type(syn::ItemType { vis, ident, .. }) => {
                    assert!(!is_public(&vis), "teach this test to record {ident}");
                }
                _ => {}
            }
        }
    }

    /// `members` are the public fields or the variants. An open type also has private fields.
    fn add_type(&mut self, name: &str, attrs: &[Attribute], members: Vec<String>, is_open: bool) {
        self.lines.insert(format!("type {name}"));
        // A caller may construct or match such a type completely, so a further member breaks it.
        if !is_open && !has_attribute(attrs, "non_exhaustive") {
            let line = format!("type {name} has exactly {} members", members.len());
            self.lines.insert(line);
        }
        for member in members {
            self.lines.insert(format!("type {name} has {member}"));
        }
        for derive in attrs.iter().filter(|attr| attr.path().is_ident("derive")) {
            let parsed = derive.parse_nested_meta(|meta| {
                let derived = &meta.path.segments.last().unwrap().ident;
                self.lines.insert(format!("impl {derived} for {name}"));
                Ok(())
            });
            parsed.unwrap();
        }
    }

    fn add_impl(&mut self, block: &ItemImpl) {
        let owner = text(&block.self_ty);
        if let Some((implemented, _)) = &block.trait_ {
            let line = format!("impl {} for {owner}", text(implemented));
            self.lines.insert(line);
        }
        for item in &block.items {
            match item {
                ImplItem::Fn(syn::ImplItemFn { attrs, .. })
                | ImplItem::Const(syn::ImplItemConst { attrs, .. })
                    if has_attribute(attrs, "cfg") => {}
                ImplItem::Fn(method) if is_public(&method.vis) => {
                    self.add_function(&format!("{owner}::"), &method.sig);
                }
                ImplItem::Const(constant) if is_public(&constant.vis) => {
                    let name = format!("{owner}::{}", constant.ident);
                    self.add_constant(&name, &constant.ty, &constant.expr);
                }
                _ => {}
            }
        }
    }

    /// Programs compare a word with what an agent sends, so its value must stay too.
    fn add_constant(&mut self, name: &str, ty: &syn::Type, value: &syn::Expr) {
        self.lines.insert(format!("const {name}: {}", text(ty)));
        if text(ty) == "&str" {
            self.lines
                .insert(format!("const {name} = {}", value.to_token_stream()));
        }
    }

    fn add_function(&mut self, prefix: &str, function: &Signature) {
        self.lines.insert(signature(prefix, function));
        // This is an item of its own, because a function may become `const` later.
        if function.constness.is_some() {
            let line = format!("const fn {prefix}{}", function.ident);
            self.lines.insert(line);
        }
    }
}

fn signature(prefix: &str, signature: &Signature) -> String {
    let type_of = |input: &FnArg| match input {
        FnArg::Receiver(receiver) => receiver_type(receiver),
        FnArg::Typed(parameter) => text(&parameter.ty),
    };
    let inputs: Vec<_> = signature.inputs.iter().map(type_of).collect();
    let words = [
        text(&signature.asyncness),
        format!(
            "fn {prefix}{}{}({})",
            signature.ident,
            text(&signature.generics),
            inputs.join(", ")
        ),
        text(&signature.output),
        text(&signature.generics.where_clause),
    ];
    words.join(" ").trim().to_owned()
}

fn field_text(field: &syn::Field) -> String {
    match &field.ident {
        Some(name) => format!("{name}: {}", text(&field.ty)),
        None => text(&field.ty),
    }
}

fn variant_text(variant: &syn::Variant) -> String {
    let fields: Vec<_> = variant.fields.iter().map(field_text).collect();
    match variant.fields {
        Fields::Unit => variant.ident.to_string(),
        _ => format!("{}({})", variant.ident, fields.join(", ")),
    }
}

fn exported_names(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(path) => exported_names(&path.tree),
        UseTree::Group(group) => group.items.iter().flat_map(exported_names).collect(),
        UseTree::Name(name) => vec![name.ident.to_string()],
        UseTree::Rename(renamed) => vec![renamed.rename.to_string()],
        UseTree::Glob(_) => panic!("ha-proto must export each item by its name"),
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn has_attribute(attrs: &[Attribute], name: &str) -> bool {
    attrs.iter().any(|attr| attr.path().is_ident(name))
}

/// The source text. Only two words keep a space between them, so the spacing that `quote` chooses
/// changes no item.
fn text(code: &impl ToTokens) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut text = String::new();
    for token in code.to_token_stream().to_string().split_whitespace() {
        if text.ends_with(is_word) && token.starts_with(is_word) {
            text.push(' ');
        }
        text += token;
    }
    text
}

#[test]
fn only_changes_that_break_a_caller_lose_an_item() {
    const SOURCE: &str = "
        pub use states::{Mode, State};
        pub const FORCE: &str = \"force\";
        mod states {
            #[derive(Clone, Copy)] pub enum Mode { Up, Down(u32) }
            #[non_exhaustive] pub struct State { pub mode: Mode, }
            impl State { pub fn is_up(&self, since: std::time::Duration) -> bool { true } }
        }";
    let released = items_of(|_| SOURCE.to_owned());
    for (old, new, is_break) in [
        ("pub fn is_up", "pub(crate) fn is_up", true),
        ("pub fn", "#[cfg(test)] pub fn", true),
        ("impl", "#[cfg(test)] impl", true),
        ("force", "forced", true),
        ("-> bool", "-> Option<bool>", true),
        ("&self", "&mut self", true),
        ("Clone, Copy", "Clone", true),
        ("Up, ", "Up, Draining, ", true),
        ("Down(u32)", "Down(u64)", true),
        ("pub mode", "mode", true),
        ("{Mode, State}", "State", true),
        ("pub mode: Mode,", "pub mode: Mode, pub stale: bool", false),
        ("since: std::time::", "age: ", false),
        ("pub fn", "pub const fn", false),
        ("states", "parsers", false),
    ] {
        assert!(SOURCE.contains(old), "{old}");
        let changed = items_of(|_| SOURCE.replace(old, new));
        assert_eq!(!released.is_subset(&changed), is_break, "{old} -> {new}");
    }
}
