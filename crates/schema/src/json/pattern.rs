//! JSON Schema's regular expressions. Most become a deterministic automaton, which visits one state
//! for each byte. One that would be too large is simulated, and each visited state costs a step.
//!
//! A pattern with look-aheads is simulated too. Each becomes an automaton of its own, and an empty
//! group marks its place.

use std::collections::BTreeSet;
use std::fmt::Write;

use regex_automata::Input;
use regex_automata::dfa::{Automaton, StartKind, dense};
use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_syntax::ast::ErrorKind;
use regex_syntax::hir::Hir;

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
/// Maximum number of look-aheads in a pattern. It also bounds their nesting.
const MAX_LOOK_AHEADS: usize = 32;
/// The name of a look-ahead's mark, before its number. ECMA-262 allows no dot in a name.
const MARK: &str = "ahead.";
/// The first visits at each byte are cheap, because few states were seen. Four cost one step.
const CHEAP_VISITS: usize = 48;

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// `None` if the pattern is beyond the limits, or needs look-behind or back-references.
    automaton: Option<Matcher>,
}

#[derive(Debug)]
enum Matcher {
    Deterministic(Box<dense::DFA<Vec<u32>>>),
    Simulated(NFA, Vec<LookAhead<NFA>>),
}

#[derive(Debug)]
struct LookAhead<T> {
    body: T,
    must_match: bool,
}

impl Pattern {
    /// Compiles a pattern, and adds to the schema's `work`. Fails if its brackets do not match.
    pub(super) fn new(text: &str, looks_ahead: bool, work: &mut usize) -> Result<Self, String> {
        *work += text.len() * WORK_PER_BYTE;
        let is_affordable = text.len() <= MAX_PATTERN_BYTES && *work <= MAX_WORK;
        let parsed = is_affordable.then(|| translate(text)).flatten();
        let (main, aheads) = parsed
            .filter(|(_, aheads)| looks_ahead || aheads.is_empty())
            .unzip();
        let aheads = aheads.unwrap_or_default();
        let automaton = match main.as_deref().map(regex_syntax::parse) {
            Some(Ok(parsed)) if aheads.is_empty() => build(&parsed, work),
            Some(Ok(parsed)) => build_with(&parsed, &aheads, work),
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

    /// Fails if the pattern cannot run.
    pub(super) fn is_match(&self, text: &str, steps: &mut Steps) -> Result<bool, Mismatch> {
        match &self.automaton {
            Some(Matcher::Deterministic(automaton)) => Ok(matches!(
                automaton.try_search_fwd(&Input::new(text).earliest(true)),
                Ok(Some(_))
            )),
            Some(Matcher::Simulated(automaton, aheads)) => simulate(automaton, aheads, text, None, steps),
            None => Err(Mismatch::over_limit("meets a pattern that cannot run")),
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.text.len()
            + match &self.automaton {
                Some(Matcher::Deterministic(automaton)) => {
                    size_of_val(&**automaton) + automaton.memory_usage()
                }
                Some(Matcher::Simulated(automaton, aheads)) => {
                    let bodies = aheads.iter().map(|ahead| &ahead.body);
                    bodies.chain([automaton]).map(NFA::memory_usage).sum()
                }
                None => 0,
            }
    }
}

fn first_stage(parsed: &Hir, captures: WhichCaptures) -> Option<NFA> {
    let config = thompson::Config::new()
        .which_captures(captures)
        .nfa_size_limit(Some(4 * MAX_AUTOMATON_BYTES));
    thompson::Compiler::new()
        .configure(config)
        .build_from_hir(parsed)
        .ok()
}

fn build_with(parsed: &Hir, aheads: &[LookAhead<String>], work: &mut usize) -> Option<Matcher> {
    let mut with_marks = |parsed: &Hir| {
        let automaton = first_stage(parsed, WhichCaptures::All)?;
        *work += automaton.memory_usage() * 20;
        (*work <= MAX_WORK).then_some(automaton)
    };
    let main = with_marks(parsed)?;
    let aheads = aheads.iter().map(|ahead| {
        Some(LookAhead {
            body: with_marks(&regex_syntax::parse(&ahead.body).ok()?)?,
            must_match: ahead.must_match,
        })
    });
    Some(Matcher::Simulated(main, aheads.collect::<Option<_>>()?))
}

fn build(parsed: &Hir, work: &mut usize) -> Option<Matcher> {
    let limit = Some(MAX_AUTOMATON_BYTES);
    let first = first_stage(parsed, WhichCaptures::None)?;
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
    Some(Matcher::Simulated(first, Vec::new()))
}

/// Follows all ways through the automaton at once. The library's simulation cannot be given a
/// budget. A match must begin at `start`, if that is given.
fn simulate(
    automaton: &NFA,
    aheads: &[LookAhead<NFA>],
    whole: &str,
    start: Option<usize>,
    steps: &mut Steps,
) -> Result<bool, Mismatch> {
    let text = whole.as_bytes();
    let mut next = vec![start.map_or_else(|| automaton.start_unanchored(), |_| automaton.start_anchored())];
    for at in start.unwrap_or(0)..=text.len() {
        let (mut open, mut seen, mut visits) = (std::mem::take(&mut next), BTreeSet::new(), 0_usize);
        while let Some(id) = open.pop() {
            steps.spend((visits >= CHEAP_VISITS || visits.is_multiple_of(4)).into())?;
            visits += 1;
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
                State::Capture {
                    next,
                    pattern_id,
                    group_index,
                    slot,
                } => {
                    // A group opens with an even slot.
                    let name = automaton
                        .group_info()
                        .to_name(*pattern_id, group_index.as_usize());
                    let name = name.filter(|_| slot.as_usize().is_multiple_of(2));
                    let number = name.and_then(|name| name.strip_prefix(MARK)?.parse().ok());
                    // A look-ahead holds only earlier ones, which ends the recursion.
                    let holds = match number.and_then(|number| aheads.split_at_checked(number)) {
                        Some((inner, [own, ..])) => {
                            whole.is_char_boundary(at)
                                && simulate(&own.body, inner, whole, Some(at), steps)? == own.must_match
                        }
                        _ => true,
                    };
                    open.extend(holds.then_some(*next));
                }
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
fn translate(pattern: &str) -> Option<(String, Vec<LookAhead<String>>)> {
    let (mut translated, mut aheads) = (String::new(), Vec::new());
    // For each open group that is a look-ahead, its start and whether it must match.
    let mut groups = Vec::new();
    let mut is_in_class = false;
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next()? {
                'd' => translated.push_str("[0-9]"),
                'D' => translated.push_str("[^0-9]"),
                'w' => translated.push_str("[0-9A-Za-z_]"),
                'W' => translated.push_str("[^0-9A-Za-z_]"),
                's' => translated.push_str(r"[\s\x{FEFF}--\x{85}]"),
                'S' => translated.push_str(r"[^\s\x{FEFF}--\x{85}]"),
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
            '(' if !is_in_class => match chars.as_str().as_bytes() {
                [b'?', b'=' | b'!', ..] => groups.push(Some((translated.len(), chars.nth(1)? == '='))),
                [b'?', rest @ ..] if !matches!(rest, [b':' | b'<', ..]) => return None,
                _ => {
                    groups.push(None);
                    translated.push(c);
                }
            },
            ')' if !is_in_class => {
                if let Some((start, must_match)) = groups.pop().flatten() {
                    let body = translated.split_off(start);
                    write!(translated, "(?<{MARK}{}>", aheads.len()).ok()?;
                    aheads.push(LookAhead { body, must_match });
                }
                translated.push(c);
            }
            _ => {
                is_in_class = (is_in_class || c == '[') && c != ']';
                translated.push(c);
            }
        }
    }
    (aheads.len() <= MAX_LOOK_AHEADS && groups.iter().all(Option::is_none)).then_some((translated, aheads))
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
