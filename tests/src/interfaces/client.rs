//! Lists the public API of `tidelog-client`, with the types that it exports from other crates.

use std::path::Path;

use anyhow::{Context, Result};
use proc_macro2::{Delimiter, Group, Punct, Spacing, TokenStream, TokenTree};

use super::items::{self, AngleDepth, Item, fields, inside, is, items, text};
use super::{Lines, REQUIRES, read};

/// The crates in which an exported name is looked up, in this order.
const CRATES: [&str; 3] = ["client", "types", "record"];
/// The public modules, and their files.
const MODULES: [(&str, &str); 2] = [("", "lib.rs"), ("typed::", "typed/mod.rs")];
/// The exports that are `doc(hidden)`.
const HIDDEN: [&str; 1] = ["BrokerReport"];

pub(super) fn lines(sources: &Path) -> Result<Lines> {
    let (mut crates, mut lines) = (Vec::new(), Lines::new());
    for name in CRATES {
        let all = items::below(&sources.join(format!("crates/{name}/src")))?;
        crates.push(expanded(all.clone(), &all));
    }
    for (module, file) in MODULES {
        let all = items::parse(&read(&sources.join("crates/client/src").join(file))?)?;
        for export in all.into_iter().filter(|item| item.is_public) {
            if export.word(0) != "use" {
                lines.insert(signature(&export));
                continue;
            }
            for path in export.body.clone().map_or(vec![export], fields) {
                let name = path.word(path.head.len() - 1);
                if !HIDDEN.contains(&name.as_str()) {
                    let found = crates.iter().find_map(|all| describe(&name, all));
                    let found = found
                        .with_context(|| format!("the client exports {name}; add its crate to CRATES"))?;
                    lines.extend(found.iter().map(|line| format!("{module}{name}: {line}")));
                }
            }
        }
    }
    let manifest = read(&sources.join("crates/client/Cargo.toml"))?;
    let features = manifest.lines().skip_while(|line| *line != "[features]").skip(1);
    let features = features.take_while(|line| !line.starts_with('['));
    lines.extend(features.filter_map(|line| Some(format!("feature {}", line.split_once(" = ")?.0))));
    Ok(lines)
}

/// Returns the lines of a public name, if one of these items defines it.
fn describe(name: &str, all: &[Item]) -> Option<Lines> {
    let item = all.iter().find(|item| item.is_public && item.word(1) == name)?;
    let is_type = matches!(item.word(0).as_str(), "struct" | "enum");
    let mut head = item
        .head
        .split(|token| inside(token, Delimiter::Parenthesis).is_some());
    let head = if is_type {
        text(head.next()?)
    } else {
        signature(item)
    };
    let mut lines = Lines::from([head.clone()]);
    let derives = item
        .attributes
        .iter()
        .filter_map(|one| one.strip_prefix("derive("));
    let derives = derives.flat_map(|list| list.trim_end_matches(')').split(", "));
    lines.extend(derives.map(|one| format!("impl {one} for {name}")));
    match item.word(0).as_str() {
        "struct" => add_fields("", item, &mut lines),
        "enum" => {
            for variant in fields(item.contents()) {
                add_fields(&format!("variant {} ", variant.word(0)), &variant, &mut lines);
            }
        }
        "trait" => {
            for member in items(item.contents()) {
                let line = signature(&member);
                lines.extend(member.body.is_none().then(|| format!("{head}{REQUIRES}{line}")));
                lines.insert(line);
            }
        }
        _ => {}
    }
    for block in all.iter().filter(|block| block.word(0) == "impl") {
        add_block(name, block, all, &mut lines);
    }
    Some(lines)
}

/// Adds the fields of a struct, or of the `variant`. A user's literal must name them all.
fn add_fields(variant: &str, item: &Item, lines: &mut Lines) {
    let all = fields(item.contents());
    let is_public = |field: &Item| field.is_public || !variant.is_empty();
    let has_literal = all.iter().all(is_public) && !item.has("non_exhaustive");
    lines.extend(has_literal.then(|| format!("{variant}literal")));
    for (index, field) in all.iter().enumerate().filter(|(_, field)| is_public(field)) {
        let (name, kind) = match item.body {
            Some(_) => (field.word(0), &field.head[2..]),
            None => (index.to_string(), &field.head[..]),
        };
        lines.insert(format!("{variant}field {name}: {}", text(kind)));
        lines.extend(has_literal.then(|| format!("{variant}literal{REQUIRES}{name}")));
    }
}

/// Adds an `impl` block if it belongs to `name`, and names no private type or trait.
fn add_block(name: &str, block: &Item, all: &[Item], lines: &mut Lines) {
    let names = |word: &str| block.head.iter().any(|token| is(token, word));
    // `Cause` is a trait of the crate `producer`, which users cannot name.
    if !names(name) || names("Drop") || names("Cause") {
        return;
    }
    let (head, members) = (text(&block.head), items(block.contents()));
    if names("for") {
        let is_private = |token: &TokenTree| {
            let defines = |item: &&Item| {
                item.head.get(1).is_some_and(|word| is(word, &token.to_string()))
                    && matches!(item.word(0).as_str(), "struct" | "enum" | "trait")
            };
            all.iter().filter(defines).map(|item| item.is_public).max() == Some(false)
        };
        if !block.head.iter().any(is_private) {
            let types = members
                .iter()
                .filter(|member| member.word(0) == "type" && member.word(3) != "$");
            lines.extend(types.map(|member| format!("{head}: {}", text(&member.head))));
            lines.insert(head);
        }
        return;
    }
    // The bounds of a generic block are part of each signature.
    let bounds = if block.head.len() > 2 {
        format!(" in {head}")
    } else {
        String::new()
    };
    for member in expanded(members, all).iter().filter(|member| member.is_public) {
        let line = signature(member) + &bounds;
        // A function may become `const`, but must then stay so.
        lines.extend([line.replace("const fn", "fn"), line]);
    }
}

/// Returns an item's head, without the names of parameters or the value of a constant.
fn signature(item: &Item) -> String {
    if !item.head.iter().take(3).any(|token| is(token, "fn")) {
        let mut parts = item.head.split(|token| item.word(0) == "const" && is(token, "="));
        return text(parts.next().unwrap_or_default());
    }
    let mut depth = AngleDepth::default();
    for (at, token) in item.head.iter().enumerate() {
        if depth.is_outside(token)
            && let Some(list) = inside(token, Delimiter::Parenthesis)
        {
            let kind = |parameter: &Item| {
                let whole = text(&parameter.head);
                whole
                    .split_once(':')
                    .map_or(whole.trim_start_matches("mut "), |(_, kind)| kind)
                    .to_owned()
            };
            let kinds: Vec<_> = fields(list).iter().map(kind).collect();
            let (name, result) = (text(&item.head[..at]), text(&item.head[at + 1..]));
            return format!("{name}({}) {result}", kinds.join(", "))
                .trim_end()
                .to_owned();
        }
    }
    text(&item.head)
}

/// Replaces the calls of the crate's own macros by their items.
fn expanded(list: Vec<Item>, all: &[Item]) -> Vec<Item> {
    let expand = |call: &Item| {
        call.head.get(1).filter(|mark| is(mark, "!"))?;
        let rules = all
            .iter()
            .find(|one| one.word(0) == "macro_rules" && one.word(2) == call.word(0))?;
        let template = items(rules.contents()).pop()?.body?;
        Some(items(filled(template, &Vec::from_iter(call.contents()))))
    };
    list.into_iter()
        .flat_map(|item| expand(&item).unwrap_or_else(|| vec![item]))
        .collect()
}

/// Fills a macro's template as far as the API needs it. `$name` is the first word of the arguments,
/// a repetition with `$variant` lists the words before `=`, and other repetitions are left out.
fn filled(template: TokenStream, arguments: &[TokenTree]) -> TokenStream {
    let (tokens, mut out) = (Vec::from_iter(template), TokenStream::new());
    let mut tokens = &tokens[..];
    while let [token, rest @ ..] = tokens {
        tokens = rest;
        match (token, rest) {
            (_, [name, rest @ ..]) if is(token, "$") && is(name, "name") => {
                out.extend(
                    arguments
                        .iter()
                        .find(|word| matches!(word, TokenTree::Ident(_)))
                        .cloned(),
                );
                tokens = rest;
            }
            (_, [TokenTree::Group(repeated), _, rest @ ..]) if is(token, "$") => {
                if repeated.stream().into_iter().any(|word| is(&word, "variant")) {
                    let block = arguments.last().and_then(|last| inside(last, Delimiter::Brace));
                    let list = block.map_or_else(|| arguments.to_vec(), Vec::from_iter);
                    out.extend(
                        list.windows(2)
                            .filter(|pair| is(&pair[1], "="))
                            .flat_map(|pair| [pair[0].clone(), Punct::new(',', Spacing::Alone).into()]),
                    );
                }
                tokens = rest;
            }
            (TokenTree::Group(group), _) => {
                out.extend([TokenTree::from(Group::new(
                    group.delimiter(),
                    filled(group.stream(), arguments),
                ))]);
            }
            _ => out.extend([token.clone()]),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_reported_only_if_it_breaks_users() -> Result<()> {
        let open = "#[derive(Clone)] pub struct A { pub a: u8, } impl A { pub fn f(mut self, b: B) {} }";
        let closed = "#[non_exhaustive] pub struct A { pub a: u8, }";
        let (hooks, choice) = ("pub trait A { fn f() {} }", "pub enum A { B { b: u8, }, C }");
        for (source, old, new, is_break) in [
            (open, "u8,", "u8, pub b: u8", true),
            (open, "u8,", "u8, b: u8", true),
            (open, "Clone", "Debug", true),
            (open, "pub fn", "pub(crate) fn", true),
            (open, "b: B", "b: &B", true),
            (
                open,
                "fn f(mut self, b: B)",
                "const fn f(self, c: crate::B,)",
                false,
            ),
            (closed, "u8,", "u8, pub b: u8", false),
            (closed, "u8", "u16", true),
            (hooks, "{}", "{} fn g();", true),
            (hooks, "{}", ";", true),
            (hooks, "{}", "{} fn g() {}", false),
            (choice, "u8,", "u8, c: u8", true),
            (choice, "C", "D", true),
            (choice, "C", "C, D(u8)", false),
        ] {
            let lines = |source: &str| describe("A", &items::parse(source)?).context("no A");
            let found = super::super::breaks(&lines(source)?, &lines(&source.replace(old, new))?);
            assert_eq!(!found.is_empty(), is_break, "{new}: {found:?}");
        }
        Ok(())
    }
}
