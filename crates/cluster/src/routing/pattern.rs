//! RabbitMQ's regular expressions, which may match anywhere in a name.

use std::fmt;

use regex_automata::Input;
use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

/// Maximum length of a pattern, in bytes.
const MAX_TEXT_BYTES: usize = 1024;
/// Maximum size of a compiled pattern, in bytes.
const MAX_COMPILED_BYTES: usize = 64 * 1024;

type Automaton = dense::DFA<Vec<u32>>;

/// A compiled pattern. A match takes one step for each byte of the name.
pub struct NamePattern {
    text: String,
    wanted: Automaton,
    /// The part in a leading `^(?!…)`, which is common in policies.
    unwanted: Option<Automaton>,
}

impl NamePattern {
    /// Returns `None` for a pattern that is malformed, too large, or looks around or back. So it
    /// does for one that a stored pattern would read otherwise than RabbitMQ.
    pub fn new(text: &str) -> Option<Self> {
        let own = Self::within(text, MAX_COMPILED_BYTES)?;
        (own.is_translated() || translate(text) == text).then_some(own)
    }

    /// True if only brokers of feature level 7 can read it.
    pub fn is_translated(&self) -> bool {
        needs_translation(&self.text)
    }

    /// Like [`Self::new`], with a wider limit: another version may compile to another size.
    pub fn stored(text: &str) -> Option<Self> {
        Self::within(text, 8 * MAX_COMPILED_BYTES)
    }

    fn within(text: &str, max_bytes: usize) -> Option<Self> {
        (text.len() <= MAX_TEXT_BYTES).then_some(())?;
        let source = if needs_translation(text) {
            &translate(text)
        } else {
            text
        };
        let (wanted, unwanted) = match source.strip_prefix("^(?!") {
            None => (compile(source, max_bytes)?, None),
            Some(rest) => {
                let (head, tail) = rest.split_at(group_end(rest)?);
                // An alternative could lie outside the exclusion.
                (!tail.contains('|')).then_some(())?;
                let unwanted = compile(&format!("^(?:{head}"), max_bytes)?;
                (compile(&format!("^(?:{tail})"), max_bytes)?, Some(unwanted))
            }
        };
        Some(Self {
            text: text.to_owned(),
            wanted,
            unwanted,
        })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn matches(&self, name: &str) -> bool {
        let input = Input::new(name).earliest(true);
        let finds = |automaton: &Automaton| matches!(automaton.try_search_fwd(&input), Ok(Some(_)));
        finds(&self.wanted) && !self.unwanted.as_ref().is_some_and(finds)
    }
}

fn needs_translation(text: &str) -> bool {
    let plain = text
        .strip_prefix("^(?!")
        .map_or_else(|| text.to_owned(), |rest| format!("({rest}"));
    syntax::parse_with(&plain, &bytes()).is_err()
}

/// Rewrites what PCRE, which RabbitMQ uses, reads otherwise than the regex crates.
fn translate(text: &str) -> String {
    let (mut translated, mut chars, mut is_in_class) = (String::new(), text.chars(), false);
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        match (c, rest.chars().next()) {
            ('\\', Some('Q')) => {
                let (quoted, behind) = rest[1..].split_once(r"\E").unwrap_or((&rest[1..], ""));
                translated.extend(quoted.bytes().map(|byte| format!(r"\x{byte:02x}")));
                chars = behind.chars();
            }
            ('\\', Some(next)) => {
                chars.next();
                match next {
                    'Z' => translated.push_str(r"\z"),
                    '<' | '>' => translated.push(next),
                    _ => translated.extend([c, next]),
                }
                // A class cannot begin a range, so a dash behind one is a dash.
                let rest = chars.as_str();
                if is_in_class && "dDwWsS".contains(next) && rest.starts_with('-') && !rest.starts_with("-]")
                {
                    chars.next();
                    translated.push_str(r"\-");
                }
            }
            ('[', Some(':')) if is_in_class => {
                let (name, behind) = rest.split_at(rest.find(']').map_or(0, |at| at + 1));
                translated.extend(["[", name]);
                chars = behind.chars();
            }
            ('[', _) | ('&', Some('&')) | ('~', Some('~')) if is_in_class => translated.extend(['\\', c]),
            _ => {
                is_in_class = (is_in_class || c == '[') && c != ']';
                translated.push(c);
            }
        }
    }
    translated
}

/// Returns the position behind the bracket that closes the group in which `text` begins.
fn group_end(text: &str) -> Option<usize> {
    let mut ends = text.match_indices(')').map(|(at, _)| at + 1);
    ends.find(|end| syntax::parse_with(&format!("(?:{}", &text[..*end]), &bytes()).is_ok())
}

/// RabbitMQ matches bytes too.
fn bytes() -> syntax::Config {
    syntax::Config::new().unicode(false).utf8(false)
}

fn compile(text: &str, max_bytes: usize) -> Option<Automaton> {
    let work_bytes = Some(4 * max_bytes);
    let config = dense::Config::new()
        .start_kind(StartKind::Unanchored)
        .dfa_size_limit(Some(max_bytes))
        .determinize_size_limit(work_bytes);
    let mut builder = dense::Builder::new();
    builder.configure(config).syntax(bytes());
    builder.thompson(thompson::Config::new().utf8(false).nfa_size_limit(work_bytes));
    builder.build(text).ok()
}

impl PartialEq for NamePattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NamePattern {}

impl fmt::Debug for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_anywhere_and_may_exclude_a_start() {
        for (pattern, name, expected) in [
            ("", "jobs", true),
            ("ob", "jobs", true),
            ("^ob", "jobs", false),
            (r"\.dlq$", "käse.dlq", true),
            ("^kä", "käse", true),
            (r"^(?!amq\.).*", "amq.gen-1", false),
            (r"^(?!(amq|tmp)\.).*", "jobs", true),
            (r"^(?!.*\.dlq$).*", "jobs.dlq", false),
            (r"^[\w-.]+\Z", "a-b.c", true),
            (r"^\Qa.ä\E$", "a.ä", true),
            (r"^\Qa.b\E$", "axb", false),
            (r"^[[:alpha:]\d-]+$", "a-1", true),
        ] {
            assert_eq!(
                NamePattern::new(pattern).unwrap().matches(name),
                expected,
                "{pattern}"
            );
        }
    }

    #[test]
    fn costly_or_unsupported_pattern_is_refused() {
        for pattern in [
            "(",
            r"(a)\1",
            "^(?!a)b|c",
            "a.{30}$",
            r"\<a",
            "[a&&b]",
            "(a{999}){999}",
        ] {
            assert_eq!(NamePattern::new(pattern), None, "{pattern}");
        }
    }
}
