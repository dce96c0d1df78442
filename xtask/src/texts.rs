//! Checks the wording of the texts that users read: the product's string literals, and the help
//! texts of the command line.

use std::path::Path;

use anyhow::{Context, Result, bail};
use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, Lit, LitStr, Meta};

use crate::sizes::sources;
use crate::words;

/// Crates that are not part of the program.
const NOT_SHIPPED: &[&str] = &["history", "ports", "rocksdb-build", "sim"];

/// Names of the files and folders under `src` that hold only test code.
const TEST_CODE: &[&str] = &["tests", "testing", "conformance"];

/// Derives that turn the doc comments of a type into help texts.
const CLAP_DERIVES: &[&str] = &["Parser", "Args", "Subcommand", "ValueEnum"];

/// Fails with every text that contains a refused phrase.
pub(crate) fn check() -> Result<()> {
    let mut wrong = Vec::new();
    for path in sources()?.iter().filter(|path| is_shipped(path)) {
        let name = path.display();
        let source = std::fs::read_to_string(path).with_context(|| format!("reading {name}"))?;
        for text in texts(&source).with_context(|| format!("parsing {name}"))? {
            for (phrase, better) in words::refused_in_message(&text) {
                wrong.push(format!("{name}: {text:?}: replace \"{phrase}\" with {better}"));
            }
        }
    }
    if wrong.is_empty() {
        return Ok(());
    }
    bail!("messages and help texts:\n  {}", wrong.join("\n  "))
}

fn is_shipped(path: &Path) -> bool {
    let path = path.with_extension("");
    let parts: Vec<_> = path.iter().filter_map(|part| part.to_str()).collect();
    matches!(&parts[..], ["crates", name, "src", rest @ ..]
        if !NOT_SHIPPED.contains(name) && !rest.iter().any(|part| TEST_CODE.contains(part)))
}

/// Returns the string literals and help texts of a file, without those of its test items.
fn texts(source: &str) -> Result<Vec<String>> {
    let mut collector = Collector::default();
    collector.visit_file(&syn::parse_file(source)?);
    Ok(collector.texts)
}

#[derive(Default)]
struct Collector {
    texts: Vec<String>,
    /// True inside a type whose doc comments are help texts.
    is_in_clap_type: bool,
    /// The lines of the help text that is being read, joined so that a phrase may span lines.
    help: String,
}

impl Collector {
    fn end_help(&mut self) {
        if !self.help.is_empty() {
            self.texts.push(std::mem::take(&mut self.help).trim().to_owned());
        }
    }

    /// Collects the literals in the arguments of a macro or attribute, which syn does not parse.
    fn scan(&mut self, tokens: TokenStream) {
        for token in tokens {
            match token {
                TokenTree::Group(group) => self.scan(group.stream()),
                // The rest of this group is a doc comment inside a macro.
                TokenTree::Ident(name) if name == "doc" => return,
                TokenTree::Literal(literal) => self.visit_lit(&Lit::new(literal)),
                TokenTree::Ident(_) | TokenTree::Punct(_) => {}
            }
        }
    }
}

impl Visit<'_> for Collector {
    fn visit_item(&mut self, item: &Item) {
        let attributes: &[Attribute] = match item {
            Item::Const(item) => &item.attrs,
            Item::Enum(item) => &item.attrs,
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            Item::Mod(item) => &item.attrs,
            Item::Struct(item) => &item.attrs,
            _ => &[],
        };
        if !lists(attributes, "cfg", &["test"]) {
            self.is_in_clap_type = lists(attributes, "derive", CLAP_DERIVES);
            visit::visit_item(self, item);
            self.is_in_clap_type = false;
        }
    }

    fn visit_attribute(&mut self, attribute: &Attribute) {
        match &attribute.meta {
            Meta::NameValue(doc) if doc.path.is_ident("doc") && self.is_in_clap_type => {
                if let syn::Expr::Lit(line) = &doc.value
                    && let Lit::Str(line) = &line.lit
                {
                    self.help += &line.value();
                }
            }
            // The reason for a lint exception is read only by developers.
            Meta::List(list) if !list.path.is_ident("expect") => self.scan(list.tokens.clone()),
            _ => {}
        }
    }

    /// Ends a help text, because the name of its type, field or variant follows it.
    fn visit_ident(&mut self, _: &syn::Ident) {
        self.end_help();
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.scan(call.tokens.clone());
    }

    fn visit_lit_str(&mut self, literal: &LitStr) {
        self.texts.push(literal.value());
    }
}

/// True if an attribute `name(…)` directly lists one of `wanted`.
fn lists(attributes: &[Attribute], name: &str, wanted: &[&str]) -> bool {
    attributes
        .iter()
        .filter_map(|attribute| attribute.meta.require_list().ok())
        .filter(|list| list.path.is_ident(name))
        .flat_map(|list| list.tokens.clone())
        .any(|token| matches!(token, TokenTree::Ident(word) if wanted.iter().any(|name| word == name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_found_in_code_macros_and_attributes() {
        let source = r#"
            const PLAIN: &str = "in code";
            #[derive(Error)]
            #[error("in an attribute")]
            struct Failure;
            fn log() {
                warn!(peer = name("nested"), "over two \
                    lines");
            }"#;
        let found = texts(source).unwrap();
        assert_eq!(found, ["in code", "in an attribute", "nested", "over two lines"]);
    }

    #[test]
    fn test_items_and_lint_reasons_are_skipped() {
        let source = r#"
            #[cfg(test)]
            mod tests { const A: &str = "in a test"; }
            #[cfg(not(test))]
            #[expect(dead_code, reason = "for developers")]
            const B: &str = "shipped";"#;
        assert_eq!(texts(source).unwrap(), ["shipped"]);
    }

    #[test]
    fn only_docs_of_clap_types_are_help_texts() {
        let source = "
            #[derive(Debug, clap::Args)]
            struct Flags {
                /// Over two
                /// lines
                #[arg(long)]
                first: u8,
                /// Another flag
                second: u8,
            }
            /// An ordinary comment.
            struct Other;
            declare! {
                /// A comment in a macro.
                Third
            }";
        assert_eq!(texts(source).unwrap(), ["Over two lines", "Another flag"]);
    }

    #[test]
    fn only_sources_of_the_program_are_checked() {
        assert!(is_shipped(Path::new("crates/cli/src/commands/log.rs")));
        for path in [
            "crates/sim/src/run.rs",
            "crates/cli/tests/program/main.rs",
            "crates/tls/src/tests.rs",
            "crates/tls/src/tests/foreign.rs",
            "tests/src/cluster.rs",
        ] {
            assert!(!is_shipped(Path::new(path)), "{path}");
        }
    }
}
