//! The results of a check.

use std::fmt::Display;

use tidelog_types::Printable;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The move fails, or the check could not look.
    Blocks,
    Changes,
    /// No check can see it.
    Unseen,
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Blocks => "blocks",
            Self::Changes => "changes",
            Self::Unseen => "unseen",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remark {
    pub severity: Severity,
    pub subject: String,
    pub problem: String,
    pub cure: String,
}

#[derive(Default)]
pub(super) struct Remarks(Vec<Remark>);

impl Remarks {
    pub(super) fn add(
        &mut self,
        severity: Severity,
        subject: impl Display,
        problem: impl Display,
        cure: impl Display,
    ) {
        let shown = |text: &dyn Display| Printable(&text.to_string()).to_string();
        self.0.push(Remark {
            severity,
            subject: shown(&subject),
            problem: shown(&problem),
            cure: shown(&cure),
        });
    }

    /// Returns the value of a call. A failed call blocks, because it may hide a blocker.
    pub(super) fn seen<T>(&mut self, subject: impl Display, result: Result<T, impl Display>) -> Option<T> {
        let cure = "let the login describe and read it, and check again";
        result
            .map_err(|error| self.add(Severity::Blocks, subject, format!("not checked: {error}"), cure))
            .ok()
    }

    pub(super) fn sorted(mut self) -> Vec<Remark> {
        self.0.sort_by_key(|finding| finding.severity);
        self.0
    }
}
