//! The state of a comparison of two schemas, and its findings.

use std::collections::HashMap;
use std::fmt;

/// Maximum number of findings of one comparison.
const MAX_FINDINGS: usize = 10;
/// Maximum number of steps of one comparison.
const MAX_STEPS: usize = 1_000_000;
/// Maximum nesting of a comparison. Recursive types make it deeper than either schema.
const MAX_DEPTH: usize = 400;

/// The role of the new schema in a comparison. It affects only the wording of findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The new schema is the reader.
    Backward,
    /// The new schema is the writer.
    Forward,
}

impl Direction {
    /// Returns the one of two texts that suits this direction.
    pub(crate) fn pick<T>(self, backward: T, forward: T) -> T {
        match self {
            Self::Backward => backward,
            Self::Forward => forward,
        }
    }

    /// Returns "changes from … to …".
    pub(crate) fn change(self, reader: impl fmt::Display, writer: impl fmt::Display) -> String {
        match self {
            Self::Backward => format!("changes from {writer} to {reader}"),
            Self::Forward => format!("changes from {reader} to {writer}"),
        }
    }
}

/// One reason why a reader cannot read a writer's records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// A clause that names the place, such as "the field Order.currency is new and has no default".
    pub reason: String,
    /// A sentence without its full stop, such as "Give it a default".
    pub remedy: &'static str,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}.", self.reason, self.remedy)
    }
}

/// The indexes of a reader's type and of a writer's type.
type Pair = (usize, usize);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The pair fits, or is still being compared.
    Fits,
    /// The pair failed in a trial, so its findings are not recorded.
    FailedQuietly,
    Failed,
}

/// The bookkeeping that the comparisons of all formats share.
pub(crate) struct Judge {
    pub(crate) direction: Direction,
    steps: usize,
    depth: usize,
    is_exhausted: bool,
    is_trial: bool,
    verdicts: HashMap<Pair, Verdict>,
    /// The pairs that fit, in the order in which they began. A pair that is still being compared
    /// counts as fitting, so its failure voids all later ones.
    fitting: Vec<Pair>,
    findings: Vec<Incompatibility>,
}

impl Judge {
    pub(crate) fn new(direction: Direction) -> Self {
        Self {
            direction,
            steps: 0,
            depth: 0,
            is_exhausted: false,
            is_trial: false,
            verdicts: HashMap::new(),
            fitting: Vec::new(),
            findings: Vec::new(),
        }
    }

    /// Pays for work. Returns false once the budget is used up.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.steps += steps;
        self.is_exhausted |= self.steps > MAX_STEPS || self.depth > MAX_DEPTH;
        !self.is_exhausted
    }

    /// True if findings are not recorded at the moment.
    pub(crate) const fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Records a finding, and returns false.
    pub(crate) fn find(&mut self, remedy: &'static str, reason: impl FnOnce(Direction) -> String) -> bool {
        if !self.is_trial && self.findings.len() < MAX_FINDINGS && self.spend(1) {
            let reason = reason(self.direction);
            let finding = Incompatibility { reason, remedy };
            if !self.findings.contains(&finding) {
                self.findings.push(finding);
            }
        }
        false
    }

    pub(crate) fn finish(self) -> Vec<Incompatibility> {
        if !self.is_exhausted {
            return self.findings;
        }
        vec![Incompatibility {
            reason: "the two schemas are too complex to compare".to_owned(),
            remedy: "Simplify them, or set the subject's compatibility to NONE",
        }]
    }
}

/// A comparison in one format.
pub(crate) trait Comparison: Sized {
    fn judge(&mut self) -> &mut Judge;

    /// Compares a pair of types, unless its verdict is known.
    fn once(&mut self, pair: Pair, compare: impl FnOnce(&mut Self) -> bool) -> bool {
        let judge = self.judge();
        if !judge.spend(1) {
            return false;
        }
        match judge.verdicts.get(&pair) {
            Some(Verdict::Fits) => return true,
            Some(Verdict::FailedQuietly) if !judge.is_trial => {}
            Some(_) => return false,
            None => {}
        }
        let mark = judge.fitting.len();
        judge.fitting.push(pair);
        judge.verdicts.insert(pair, Verdict::Fits);
        let fits = self.nested(compare);
        let judge = self.judge();
        if !fits {
            for void in judge.fitting.drain(mark..) {
                judge.verdicts.remove(&void);
            }
            let verdict = if judge.is_trial {
                Verdict::FailedQuietly
            } else {
                Verdict::Failed
            };
            judge.verdicts.insert(pair, verdict);
        }
        fits
    }

    /// Compares one level further down, unless that is too deep.
    fn nested(&mut self, compare: impl FnOnce(&mut Self) -> bool) -> bool {
        self.judge().depth += 1;
        let fits = self.judge().spend(1) && compare(self);
        self.judge().depth -= 1;
        fits
    }

    /// Compares without recording findings.
    fn trial(&mut self, compare: impl FnOnce(&mut Self) -> bool) -> bool {
        let was_trial = std::mem::replace(&mut self.judge().is_trial, true);
        let fits = compare(self);
        self.judge().is_trial = was_trial;
        fits
    }
}
