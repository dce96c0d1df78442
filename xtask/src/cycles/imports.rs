//! Finds the imports between the modules of a crate.
//!
//! 1. [`Crate::read`] parses the root and follows each `mod` to its file. Test modules are skipped.
//! 2. Each module has a table of the names that it defines, declares and imports.
//! 3. [`Crate::imports`] walks every `use` and every path, including those in macros and
//!    attributes, and resolves it to the module that defines the item. Re-exports are followed and
//!    do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemUse, Meta, UseTree};

/// The names of a module and its ancestors, outermost first. Empty for the crate root.
pub(super) type ModulePath = Vec<String>;

/// Maximum number of re-exports between a name and its definition. A longer chain is assumed to be
/// a loop.
const MAX_STEPS: usize = 32;

/// The modules of one crate.
pub(super) struct Crate {
    modules: BTreeMap<ModulePath, Module>,
}

struct Module {
    file: PathBuf,
    items: Vec<Item>,
    names: BTreeMap<String, Name>,
    /// Modules and enums that are glob-imported.
    globs: Vec<Vec<String>>,
}

/// The origin of a name in a module.
#[derive(Clone)]
enum Name {
    Defined,
    Declared,
    Imported(Vec<String>),
}

/// An import by one file of an item that another file defines.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    /// The importing module.
    pub(super) from: ModulePath,
    /// The module that defines the imported item.
    pub(super) to: ModulePath,
    /// The file of `from`.
    pub(super) from_file: PathBuf,
    /// The file of `to`, which differs from `from_file`.
    pub(super) to_file: PathBuf,
    /// The last segment of the imported path.
    pub(super) name: String,
}

impl Crate {
    /// Parses the crate whose root is `root`. `read` returns a file's text, or `None` if the file
    /// does not exist.
    pub(super) fn read(root: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Result<Self> {
        let mut modules = BTreeMap::new();
        let folder = root.parent().unwrap_or(Path::new(""));
        let mut open = vec![(ModulePath::new(), root.to_owned(), folder.to_owned(), None)];
        while let Some((path, file, folder, inline)) = open.pop() {
            let items = match inline {
                Some(items) => items,
                None => {
                    let text = read(&file).with_context(|| format!("reading {}", file.display()))?;
                    syn::parse_file(&text)
                        .with_context(|| format!("parsing {}", file.display()))?
                        .items
                }
            };
            let mut module = Module::new(file.clone());
            for item in items {
                if is_test_only(attributes(&item)) {
                    continue;
                }
                module.name(&item);
                let Item::Mod(declared) = item else {
                    module.items.push(item);
                    continue;
                };
                let name = declared.ident.to_string();
                let mut child = path.clone();
                child.push(name.clone());
                let inner = folder.join(&name);
                let next = match declared.content {
                    Some((_, items)) => (child, file.clone(), inner, Some(items)),
                    None => (child, file_of(&folder, &name, read)?, inner, None),
                };
                open.push(next);
            }
            modules.insert(path, module);
        }
        Ok(Self { modules })
    }

    /// Returns the imports between the crate's files, sorted.
    pub(super) fn imports(&self) -> BTreeSet<Import> {
        let mut imports = BTreeSet::new();
        for (from, module) in &self.modules {
            let mut paths = Paths::default();
            for item in &module.items {
                paths.visit_item(item);
            }
            for path in paths.found {
                let Some(to) = self.module_that_defines(from, &path) else {
                    continue;
                };
                let to_file = &self.modules[&to].file;
                if *to_file != module.file {
                    imports.insert(Import {
                        from: from.clone(),
                        to_file: to_file.clone(),
                        to,
                        from_file: module.file.clone(),
                        name: path.last().cloned().unwrap_or_default(),
                    });
                }
            }
        }
        imports
    }

    /// Returns the module that defines the item at `path`, resolved from module `within`. Returns
    /// `None` if the path leaves the crate or ends at a module.
    fn module_that_defines(&self, within: &ModulePath, path: &[String]) -> Option<ModulePath> {
        // A bare name is either defined here or imported by a `use`, whose path is checked
        // separately.
        if path.len() < 2 {
            return None;
        }
        let (module, is_item) = self.resolve(within, path, 0)?;
        is_item.then_some(module)
    }

    /// Resolves `segments` from module `within`. The flag is true if they name an item of the
    /// returned module, and false if they name that module itself.
    fn resolve(&self, within: &ModulePath, segments: &[String], steps: usize) -> Option<(ModulePath, bool)> {
        if steps > MAX_STEPS {
            return None;
        }
        let mut at = within.clone();
        for (index, segment) in segments.iter().enumerate() {
            match segment.as_str() {
                "crate" => at.clear(),
                "self" if index == 0 => {}
                "super" => drop(at.pop()?),
                name => match self.modules.get(&at)?.names.get(name) {
                    Some(Name::Defined) => return Some((at, true)),
                    Some(Name::Declared) => at.push(name.to_owned()),
                    Some(Name::Imported(target)) => {
                        let target = [target.as_slice(), &segments[index + 1..]].concat();
                        return self.resolve(&at, &target, steps + 1);
                    }
                    None => return self.through_globs(&at, &segments[index..], steps),
                },
            }
        }
        self.modules.contains_key(&at).then_some((at, false))
    }

    fn through_globs(&self, at: &ModulePath, rest: &[String], steps: usize) -> Option<(ModulePath, bool)> {
        self.modules.get(at)?.globs.iter().find_map(|glob| {
            let target = [glob.as_slice(), rest].concat();
            self.resolve(at, &target, steps + 1)
        })
    }
}

impl Module {
    fn new(file: PathBuf) -> Self {
        Self {
            file,
            items: Vec::new(),
            names: BTreeMap::new(),
            globs: Vec::new(),
        }
    }

    fn name(&mut self, item: &Item) {
        let ident = match item {
            Item::Use(item) => {
                for (path, name) in leaves(item) {
                    if name == "*" {
                        self.globs.push(path);
                    } else if path.len() > 1 {
                        self.names.insert(name, Name::Imported(path));
                    }
                }
                return;
            }
            Item::Mod(item) => {
                self.names.insert(item.ident.to_string(), Name::Declared);
                return;
            }
            Item::Const(item) => &item.ident,
            Item::Enum(item) => &item.ident,
            Item::Fn(item) => &item.sig.ident,
            Item::Static(item) => &item.ident,
            Item::Struct(item) => &item.ident,
            Item::Trait(item) => &item.ident,
            Item::Type(item) => &item.ident,
            Item::Union(item) => &item.ident,
            Item::Macro(item) => match &item.ident {
                Some(ident) => ident,
                None => return,
            },
            _ => return,
        };
        self.names.insert(ident.to_string(), Name::Defined);
    }
}

/// Returns the file of the child module `name` in `folder`.
fn file_of(folder: &Path, name: &str, read: &dyn Fn(&Path) -> Option<String>) -> Result<PathBuf> {
    let candidates = [
        folder.join(format!("{name}.rs")),
        folder.join(name).join("mod.rs"),
    ];
    match candidates.into_iter().find(|file| read(file).is_some()) {
        Some(file) => Ok(file),
        None => bail!("module {name} has no file in {}", folder.display()),
    }
}

/// Returns each path that `item` imports, with its name in the importing module. For `path::*` that
/// is `path` and the name `*`.
fn leaves(item: &ItemUse) -> Vec<(Vec<String>, String)> {
    let mut leaves = Vec::new();
    let mut open = vec![(Vec::new(), &item.tree)];
    while let Some((mut path, tree)) = open.pop() {
        let (ident, name) = match tree {
            UseTree::Path(tree) => {
                path.push(tree.ident.to_string());
                open.push((path, &tree.tree));
                continue;
            }
            UseTree::Group(tree) => {
                open.extend(tree.items.iter().map(|item| (path.clone(), item)));
                continue;
            }
            UseTree::Glob(_) => {
                leaves.push((path, "*".to_owned()));
                continue;
            }
            UseTree::Name(tree) => (&tree.ident, &tree.ident),
            UseTree::Rename(tree) => (&tree.ident, &tree.rename),
        };
        if ident == "self" {
            let name = path.last().cloned().unwrap_or_default();
            leaves.push((path, name));
        } else {
            path.push(ident.to_string());
            leaves.push((path, name.to_string()));
        }
    }
    leaves
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// True for `#[cfg(test)]` and `#[cfg(all(test, …))]`.
fn is_test_only(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident("cfg") => {
            let condition = list.tokens.to_string();
            condition == "test" || condition.starts_with("all (test") || condition.starts_with("all(test")
        }
        _ => false,
    })
}

/// Collects the paths in non-test items.
#[derive(Default)]
struct Paths {
    found: BTreeSet<Vec<String>>,
}

impl Paths {
    /// Collects paths from raw tokens. Macros are not expanded, so names joined by `::` count as
    /// paths.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let mut path: Vec<String> = Vec::new();
        let mut colons = 0;
        for token in tokens {
            match token {
                TokenTree::Ident(ident) if colons == 2 => path.push(ident.to_string()),
                TokenTree::Ident(ident) => {
                    self.found
                        .insert(std::mem::replace(&mut path, vec![ident.to_string()]));
                }
                TokenTree::Punct(punct) if punct.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Group(group) => {
                    self.found.insert(std::mem::take(&mut path));
                    self.add_tokens(group.stream());
                }
                TokenTree::Punct(_) | TokenTree::Literal(_) => {
                    self.found.insert(std::mem::take(&mut path));
                }
            }
            colons = 0;
        }
        self.found.insert(path);
    }
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item(&mut self, item: &'ast Item) {
        if !is_test_only(attributes(item)) {
            visit::visit_item(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        // A re-export counts only where it is used.
        if matches!(item.vis, syn::Visibility::Inherited) {
            let imported = leaves(item).into_iter().filter(|(_, name)| name != "*");
            self.found.extend(imported.map(|(path, _)| path));
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments = path.segments.iter().map(|segment| segment.ident.to_string());
        self.found.insert(segments.collect());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, found: &'ast syn::Macro) {
        self.visit_path(&found.path);
        self.add_tokens(found.tokens.clone());
    }

    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        if let Meta::List(list) = &attribute.meta {
            self.add_tokens(list.tokens.clone());
        }
    }
}
