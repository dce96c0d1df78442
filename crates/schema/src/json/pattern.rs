//! JSON Schema's regular expressions. Most become a deterministic automaton, which visits one state
//! for each byte. One that would be too large is simulated, and each visited state costs a step.

use std::collections::BTreeSet;

use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_syntax::ast::ErrorKind;

use crate::error::Mismatch;
use crate::steps::Steps;

/// Maximum length of a pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 4_000;
/// Maximum memory of one automaton, and of each stage of building it.
const MAX_AUTOMATON_BYTES: usize = 1024 * 1024;
/// Maximum work for all patterns of a schema, in transitions times states of the first stage.
const MAX_WORK: usize = 1_000_000_000;
/// The work that parsing counts for each byte. A Unicode class is a few bytes, and large.
const WORK_PER_BYTE: usize = 20_000;

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// `None` if the pattern is beyond the limits, or needs look-around or back-references.
    automaton: Option<Matcher>,
}

#[derive(Debug)]
enum Matcher {
    Deterministic(Box<dense::DFA<Vec<u32>>>),
    Simulated(NFA),
}

impl Pattern {
    /// Compiles a pattern, and adds to the schema's `work`. Fails if its brackets do not match.
    pub(super) fn new(text: &str, work: &mut usize) -> Result<Self, String> {
        *work += text.len() * WORK_PER_BYTE;
        let is_affordable = text.len() <= MAX_PATTERN_BYTES && *work <= MAX_WORK;
        let parsed = is_affordable.then(|| translate(text)).flatten();
        let automaton = match parsed.as_deref().map(regex_syntax::parse) {
            Some(Ok(parsed)) => build(&parsed, work),
            Some(Err(regex_syntax::Error::Parse(error)))
                if matches!(
                    error.kind(),
                    ErrorKind::ClassUnclosed | ErrorKind::GroupUnclosed | ErrorKind::GroupUnopened
                ) =>
            {
                return Err(error.kind().to_string());
            }
            _ => None,
        };
        if automaton.is_none() {
            // No record can be checked now, so further automata would be wasted.
            *work += MAX_WORK;
        }
        Ok(Self {
            text: text.to_owned(),
            automaton,
        })
    }

    pub(super) const fn can_run(&self) -> bool {
        self.automaton.is_some()
    }

    /// A pattern that cannot run matches nothing.
    pub(super) fn is_match(&self, text: &str, steps: &mut Steps) -> Result<bool, Mismatch> {
        match &self.automaton {
            Some(Matcher::Deterministic(automaton)) => Ok(matches!(
                automaton.try_search_fwd(&Input::new(text).earliest(true)),
                Ok(Some(_))
            )),
            Some(Matcher::Simulated(automaton)) => simulate(automaton, text.as_bytes(), steps),
            None => Ok(false),
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.text.len()
            + match &self.automaton {
                Some(Matcher::Deterministic(automaton)) => {
                    size_of_val(&**automaton) + automaton.memory_usage()
                }
                Some(Matcher::Simulated(automaton)) => automaton.memory_usage(),
                None => 0,
            }
    }
}

fn build(parsed: &regex_syntax::hir::Hir, work: &mut usize) -> Option<Matcher> {
    let limit = Some(MAX_AUTOMATON_BYTES);
    let first = thompson::Config::new()
        .which_captures(WhichCaptures::None)
        .nfa_size_limit(Some(4 * MAX_AUTOMATON_BYTES));
    let first = thompson::Compiler::new()
        .configure(first)
        .build_from_hir(parsed)
        .ok()?;
    let config = dense::Config::new()
        .start_kind(StartKind::Unanchored)
        .dfa_size_limit(limit)
        .determinize_size_limit(limit);
    // The other half of the work is kept for patterns that are only simulated.
    if *work < MAX_WORK / 2 {
        let built = dense::Builder::new()
            .configure(config)
            .build_from_nfa(&first)
            .ok();
        let bytes = built
            .as_ref()
            .map_or(MAX_AUTOMATON_BYTES, dense::DFA::memory_usage);
        *work += bytes / size_of::<u32>() * first.states().len().clamp(50, 1_000);
        if let Some(built) = built {
            return Some(Matcher::Deterministic(Box::new(built)));
        }
    }
    *work += first.memory_usage() * 20;
    Some(Matcher::Simulated(first))
}

/// Follows all ways through the automaton at once. The library's simulation cannot be given a
/// budget.
fn simulate(automaton: &NFA, text: &[u8], steps: &mut Steps) -> Result<bool, Mismatch> {
    let mut next = vec![automaton.start_unanchored()];
    for at in 0..=text.len() {
        let (mut open, mut seen) = (std::mem::take(&mut next), BTreeSet::new());
        while let Some(id) = open.pop() {
            steps.spend(1)?;
            if !seen.insert(id) {
                continue;
            }
            match automaton.state(id) {
                State::ByteRange { trans } => next.extend(trans.matches(text, at).then_some(trans.next)),
                State::Sparse(ranges) => next.extend(ranges.matches(text, at)),
                State::Dense(table) => next.extend(table.matches(text, at)),
                State::Look { look, next } => {
                    open.extend(automaton.look_matcher().matches(*look, text, at).then_some(*next));
                }
                State::Union { alternates } => open.extend(alternates),
                State::BinaryUnion { alt1, alt2 } => open.extend([alt1, alt2]),
                State::Capture { next, .. } => open.push(*next),
                State::Fail => {}
                State::Match { .. } => return Ok(true),
            }
        }
        if next.is_empty() {
            break;
        }
    }
    Ok(false)
}

/// Rewrites a pattern of ECMA-262 for the regex crates, in which `\d` and `\w` are not limited to
/// ASCII, and classes can nest. Returns `None` for inline flags, which ECMA-262 lacks.
fn translate(pattern: &str) -> Option<String> {
    let mut translated = String::new();
    let mut is_in_class = false;
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next()? {
                'd' => translated.push_str("[0-9]"),
                'D' => translated.push_str("[^0-9]"),
                'w' => translated.push_str("[0-9A-Za-z_]"),
                'W' => translated.push_str("[^0-9A-Za-z_]"),
                'b' if !is_in_class => translated.push_str(r"(?-u:\b)"),
                plain @ ('<' | '>') => translated.push(plain),
                other => translated.extend(['\\', other]),
            },
            '[' | '&' | '~' if is_in_class => translated.extend(['\\', c]),
            '[' if chars.as_str().starts_with("^]") => {
                chars.nth(1);
                translated.push_str("(?s:.)");
            }
            '{' if !chars.as_str().starts_with(|c: char| c.is_ascii_digit())
                && !ends_with_escape(&translated) =>
            {
                translated.push_str(r"\{");
            }
            // A class cannot begin a range, so a dash beside one is a dash.
            '-' if is_in_class && (translated.ends_with(']') || starts_with_class(chars.as_str())) => {
                translated.push_str(r"\-");
            }
            '(' if !is_in_class
                && chars.as_str().starts_with('?')
                && !chars.as_str()[1..].starts_with([':', '<']) =>
            {
                return None;
            }
            _ => {
                is_in_class = (is_in_class || c == '[') && c != ']';
                translated.push(c);
            }
        }
    }
    Some(translated)
}

/// True after an escape that takes an argument in braces.
fn ends_with_escape(text: &str) -> bool {
    [r"\p", r"\P", r"\u", r"\x"]
        .iter()
        .any(|escape| text.ends_with(escape))
}

fn starts_with_class(text: &str) -> bool {
    text.strip_prefix('\\')
        .is_some_and(|rest| rest.starts_with(['d', 'D', 'w', 'W', 's', 'S']))
}
