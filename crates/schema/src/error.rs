//! The errors of a schema, and of a record.

use std::fmt;

use tidelog_types::Printable;

/// Maximum nesting of a record or of a schema's text.
pub(crate) const MAX_DEPTH: usize = 100;
/// Maximum length of a user's name or value in a message, in characters.
const MAX_QUOTED_CHARS: usize = 100;
/// Maximum number of segments that a message shows of a path.
const MAX_SEGMENTS: usize = 12;

/// Shortens and escapes a user's text for a message.
pub(crate) fn short(text: &str) -> String {
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", Printable(&text[..end])),
        None => Printable(text).to_string(),
    }
}

/// The reason why a text is not a schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct SchemaError {
    /// The reference in which the error lies, unless it lies in the schema itself.
    pub reference: Option<String>,
    /// Counts from 1.
    pub line: Option<usize>,
    pub cause: String,
}

impl SchemaError {
    pub(crate) fn new(cause: impl Into<String>) -> Self {
        Self {
            reference: None,
            line: None,
            cause: cause.into(),
        }
    }

    /// Names the reference in which the error lies. The schema itself has an empty name.
    pub(crate) fn within(self, reference: &str) -> Self {
        Self {
            reference: (!reference.is_empty()).then(|| short(reference)),
            ..self
        }
    }
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, &self.reference) {
            (Some(line), Some(reference)) => write!(f, "line {line} of {reference}: ")?,
            (Some(line), None) => write!(f, "line {line}: ")?,
            (None, Some(reference)) => write!(f, "{reference}: ")?,
            (None, None) => {}
        }
        f.write_str(&self.cause)
    }
}

/// The place where a record differs from its schema, such as `lines[0].qty ends early`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Mismatch(Box<Details>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Details {
    /// The innermost segment comes first.
    path: Vec<String>,
    problem: String,
    is_over_limit: bool,
}

impl Mismatch {
    /// Creates an error from the predicate of its sentence.
    #[cold]
    pub(crate) fn new(problem: impl Into<String>) -> Self {
        Self(Box::new(Details {
            path: Vec::new(),
            problem: problem.into(),
            is_over_limit: false,
        }))
    }

    #[cold]
    pub(crate) fn over_limit(problem: impl Into<String>) -> Self {
        let mut error = Self::new(problem);
        error.0.is_over_limit = true;
        error
    }

    #[cold]
    pub(crate) fn too_deep() -> Self {
        Self::over_limit(format!("is nested more than {MAX_DEPTH} levels deep"))
    }

    #[cold]
    pub(crate) fn too_large() -> Self {
        Self::over_limit("is too large to convert")
    }

    #[cold]
    pub(crate) fn ends_early() -> Self {
        Self::new("ends early")
    }

    /// True if a limit ended the work, so that no other branch of a union may be tried.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.0.is_over_limit
    }

    #[cold]
    pub(crate) fn in_field(self, name: &str) -> Self {
        self.below(|| format!(".{}", short(name)))
    }

    #[cold]
    pub(crate) fn in_item(self, index: usize) -> Self {
        self.below(|| format!("[{index}]"))
    }

    fn below(mut self, segment: impl FnOnce() -> String) -> Self {
        // An exceeded limit concerns the whole record, and a discarded trial has no text.
        if !self.0.is_over_limit && !self.0.problem.is_empty() {
            self.0.path.push(segment());
        }
        self
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Details { path, problem, .. } = &*self.0;
        let shown: String = path.iter().take(MAX_SEGMENTS).rev().map(String::as_str).collect();
        let shown = shown.strip_prefix('.').unwrap_or(&shown);
        match path.len() {
            0 => write!(f, "it {problem}"),
            1..=MAX_SEGMENTS => write!(f, "{shown} {problem}"),
            _ => write!(f, "…{shown} {problem}"),
        }
    }
}
