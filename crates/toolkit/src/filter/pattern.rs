//! A regular expression whose search can be interrupted.
//!
//! The regex crate takes time in proportion to the pattern's size times the text's, and cannot be
//! stopped: `[a-m].{900}[0-9]` takes many seconds for a megabyte. So it gets only texts for which
//! that product is small. A longer text is searched in windows if matches are short, and otherwise
//! by following the pattern's automaton here, which is slower.

use regex::bytes::Regex;
use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_automata::util::syntax;

/// The largest product of states and bytes that is searched without a look at the stop signal.
const MAX_STEPS: usize = 8_000_000;
/// Number of states that are followed here between two such looks.
const STEPS_PER_LOOK: usize = 10_000;
/// Number of bytes after a match that `\b` may look at.
const LOOK_AHEAD_BYTES: usize = 4;

/// A regular expression for bytes.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    nfa: NFA,
    /// The size of the longest match in bytes, if there is a bound.
    longest: Option<usize>,
}

/// The expression must have been built without options other than size limits.
impl From<Regex> for Pattern {
    fn from(regex: Regex) -> Self {
        let syntax = syntax::parse_with(regex.as_str(), &syntax::Config::new().utf8(false));
        let syntax = syntax.expect("the pattern was already parsed by the regex crate");
        let config = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(None);
        let nfa = thompson::Compiler::new()
            .configure(config)
            .build_from_hir(&syntax);
        Self {
            regex,
            nfa: nfa.expect("the pattern was already compiled by the regex crate"),
            longest: syntax.properties().maximum_len(),
        }
    }
}

impl Pattern {
    /// Returns whether the pattern occurs in `text`, or `None` once `is_stopped` returns true.
    pub(super) fn find(&self, text: &[u8], is_stopped: &dyn Fn() -> bool) -> Option<bool> {
        self.find_by(MAX_STEPS / self.nfa.states().len(), text, is_stopped)
    }

    fn find_by(&self, window: usize, text: &[u8], is_stopped: &dyn Fn() -> bool) -> Option<bool> {
        if text.len() <= window {
            return (!is_stopped()).then(|| self.regex.is_match(text));
        }
        let Some(longest) = self.longest.filter(|longest| *longest < window) else {
            return self.follow(text, is_stopped);
        };
        for start in (0..=text.len()).step_by(window) {
            if is_stopped() {
                return None;
            }
            // A match that begins in the window cannot reach the cut, where `$` would be true.
            let cut = &text[..text.len().min(start + window + longest + LOOK_AHEAD_BYTES)];
            if self
                .regex
                .find_at(cut, start)
                .is_some_and(|found| found.start() < start + window)
            {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Follows all paths through the automaton at once, one byte at a time.
    fn follow(&self, text: &[u8], is_stopped: &dyn Fn() -> bool) -> Option<bool> {
        let mut visited_at = vec![usize::MAX; self.nfa.states().len()];
        let (mut here, mut after, mut steps) = (Vec::new(), Vec::new(), 0_usize);
        for at in 0..=text.len() {
            std::mem::swap(&mut here, &mut after);
            here.push(self.nfa.start_anchored());
            while let Some(id) = here.pop() {
                if std::mem::replace(&mut visited_at[id.as_usize()], at) == at {
                    continue;
                }
                steps += 1;
                if steps.is_multiple_of(STEPS_PER_LOOK) && is_stopped() {
                    return None;
                }
                match self.nfa.state(id) {
                    State::ByteRange { trans } => after.extend(trans.matches(text, at).then_some(trans.next)),
                    State::Sparse(transitions) => after.extend(transitions.matches(text, at)),
                    State::Dense(transitions) => after.extend(transitions.matches(text, at)),
                    State::Look { look, next } => {
                        here.extend(self.nfa.look_matcher().matches(*look, text, at).then_some(*next));
                    }
                    State::Union { alternates } => here.extend(alternates),
                    State::BinaryUnion { alt1, alt2 } => here.extend([alt1, alt2]),
                    State::Capture { next, .. } => here.push(*next),
                    State::Fail => {}
                    State::Match { .. } => return Some(true),
                }
            }
        }
        Some(false)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    const PIECES: [&str; 12] = [
        "a",
        "b",
        "ü",
        " ",
        "(?i)Ü",
        ".",
        "a*",
        "(b|ab)?",
        "^",
        "$",
        r"\b",
        r"(?-u:\xff)",
    ];
    const LETTERS: [&[u8]; 6] = [b"a", b"b", b" ", b"\n", b"\xc3\xbc", b"\xff"];

    proptest! {
        #[test]
        fn every_way_to_search_agrees_with_the_regex_crate(
            pieces in prop::collection::vec(prop::sample::select(&PIECES[..]), 0..4),
            text in prop::collection::vec(prop::sample::select(&LETTERS[..]), 0..40),
            window in 0_usize..20,
        ) {
            let (regex, text) = (Regex::new(&pieces.concat()).unwrap(), text.concat());
            let found = Pattern::from(regex.clone()).find_by(window, &text, &|| false);
            prop_assert_eq!(found, Some(regex.is_match(&text)));
        }
    }

    #[test]
    fn costly_search_ends_at_the_stop_signal() {
        let text = b"abcdefghijklmnopqrstuvwxyz".repeat(200_000);
        for pattern in ["[a-m].{900}[0-9]", "[a-m].{20}[0-9]"] {
            let looks = Cell::new(0);
            let is_stopped = || looks.replace(looks.get() + 1) > 0;
            let found = Pattern::from(Regex::new(pattern).unwrap()).find(&text, &is_stopped);
            assert_eq!((found, looks.get()), (None, 2), "{pattern}");
        }
    }
}
