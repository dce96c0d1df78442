//! Splits Rust source into items and fields. It reads tokens only, and resolves no names.

use std::path::Path;

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};

use crate::steps::bucket::objects;

/// An item, field, variant or parameter.
#[derive(Clone, Default)]
pub(super) struct Item {
    /// The attributes without their brackets, such as `derive(Clone)`.
    pub attributes: Vec<String>,
    /// The tokens between the visibility and the body.
    pub head: Vec<TokenTree>,
    /// The contents of the final braces.
    pub body: Option<TokenStream>,
}

impl Item {
    fn of(mut tokens: &[TokenTree]) -> Self {
        let mut item = Self::default();
        loop {
            tokens = match tokens {
                [hash, bang, _, rest @ ..] if is(hash, "#") && is(bang, "!") => rest,
                [hash, TokenTree::Group(group), rest @ ..] if is(hash, "#") => {
                    item.attributes.push(text(&Vec::from_iter(group.stream())));
                    rest
                }
                [word, TokenTree::Group(_), rest @ ..] if is(word, "pub") => rest,
                [word, rest @ ..] if is(word, "pub") => rest,
                [rest @ .., end] if is(end, ";") => rest,
                _ => break,
            };
        }
        item.body = tokens.last().and_then(|last| inside(last, Delimiter::Brace));
        item.head = tokens[..tokens.len() - usize::from(item.body.is_some())].to_vec();
        item
    }

    /// Returns a token of the head, or an empty text.
    pub(super) fn word(&self, index: usize) -> String {
        self.head.get(index).map_or_default(ToString::to_string)
    }

    fn has(&self, attribute: &str) -> bool {
        self.attributes.iter().any(|one| one == attribute)
    }

    /// Returns the contents of the braces, or else of the first parentheses.
    pub(super) fn contents(&self) -> TokenStream {
        let round = || {
            self.head
                .iter()
                .find_map(|token| inside(token, Delimiter::Parenthesis))
        };
        self.body.clone().or_else(round).unwrap_or_default()
    }
}

/// Returns the top-level items of all files below a folder, without those of tests.
pub(super) fn below(folder: &Path) -> Result<Vec<Item>> {
    let mut all = Vec::new();
    for path in objects(folder) {
        let mut parts = path.strip_prefix(folder)?.iter();
        let is_test = parts.any(|part| part.to_string_lossy().starts_with("test"));
        if !is_test && path.extension().is_some_and(|end| end == "rs") {
            all.extend(parse(&super::read(&path)?)?);
        }
    }
    Ok(all)
}

pub(super) fn parse(source: &str) -> Result<Vec<Item>> {
    Ok(items(
        source.parse().map_err(|error| anyhow!("reading Rust: {error}"))?,
    ))
}

/// Splits after semicolons and braces. Leaves out the items that users do not see.
pub(super) fn items(stream: TokenStream) -> Vec<Item> {
    let tokens = Vec::from_iter(stream);
    let all = tokens.split_inclusive(|token| is(token, ";") || inside(token, Delimiter::Brace).is_some());
    all.map(Item::of)
        .filter(|item| !item.head.is_empty() && !item.has("cfg(test)") && !item.has("doc(hidden)"))
        .collect()
}

/// Splits at the commas outside angle brackets.
pub(super) fn fields(stream: TokenStream) -> Vec<Item> {
    let (tokens, mut depth) = (Vec::from_iter(stream), AngleDepth::default());
    let all = tokens.split(|token| depth.is_outside(token) && is(token, ","));
    all.filter(|tokens| !tokens.is_empty()).map(Item::of).collect()
}

/// Counts angle brackets, which the tokenizer does not pair.
#[derive(Default)]
struct AngleDepth {
    depth: i32,
    follows_minus: bool,
}

impl AngleDepth {
    /// Takes the next token. Returns true if all brackets are closed after it.
    fn is_outside(&mut self, token: &TokenTree) -> bool {
        self.depth += i32::from(is(token, "<")) - i32::from(is(token, ">") && !self.follows_minus);
        self.follows_minus = is(token, "-");
        self.depth == 0
    }
}

fn is(token: &TokenTree, word: &str) -> bool {
    !matches!(token, TokenTree::Group(_)) && token.to_string() == word
}

fn inside(token: &TokenTree, delimiter: Delimiter) -> Option<TokenStream> {
    match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => Some(group.stream()),
        _ => None,
    }
}

/// Prints tokens in a form that depends on neither line breaks nor the modules in paths.
pub(super) fn text(mut tokens: &[TokenTree]) -> String {
    let mut out = String::new();
    while let [token, rest @ ..] = tokens {
        tokens = rest;
        match (token, rest) {
            (TokenTree::Ident(name), [TokenTree::Punct(one), two, rest @ ..])
                if one.as_char() == ':'
                    && one.spacing() == Spacing::Joint
                    && is(two, ":")
                    && name.to_string().starts_with(char::is_lowercase) =>
            {
                tokens = rest;
            }
            (TokenTree::Group(group), _) => {
                let is_square = group.delimiter() == Delimiter::Bracket;
                out.push(if is_square { '[' } else { '(' });
                out += &text(&Vec::from_iter(group.stream()));
                out.push(if is_square { ']' } else { ')' });
            }
            (TokenTree::Punct(mark), _) => match mark.as_char() {
                ',' if rest.first().is_none_or(|next| is(next, ">")) => {}
                mark => out.push(mark),
            },
            _ => {
                if out.ends_with(|last: char| last.is_alphanumeric() || "_,>)".contains(last)) {
                    out.push(' ');
                }
                out += &token.to_string();
            }
        }
    }
    out
}
