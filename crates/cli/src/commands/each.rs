//! Applies one action to several items, such as deleting topics. Every item is tried even if others
//! fail, and every outcome is printed.

use anyhow::Result;
use serde::Serialize;

use crate::exit::{self, Failure};
use crate::output::{self, OutputFormat};

/// Collects the outcomes for several items of one kind.
pub(crate) struct Each {
    /// The kind of item, in the singular.
    kind: &'static str,
    /// The action as a past participle, such as "deleted".
    done: &'static str,
    output: OutputFormat,
    results: Vec<ItemOutcome>,
    /// The first failure.
    failed: Option<anyhow::Error>,
}

/// The outcome for one item, in the JSON output.
#[derive(Debug, Serialize)]
struct ItemOutcome {
    name: String,
    done: bool,
    /// The error, if the action failed.
    error: Option<String>,
    /// Deadline for undoing the action, if it can be undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    restorable_until: Option<String>,
    /// The command that undoes the action. Shown only in text output.
    #[serde(skip)]
    restored_by: Option<String>,
}

/// Describes how to undo an action.
#[derive(Debug)]
pub(crate) struct Undo {
    /// The deadline for undoing the action, formatted as text.
    pub(crate) until: String,
    /// The command that undoes the action.
    pub(crate) command: String,
}

impl Each {
    /// Creates a collector for a kind of item and an action, such as "topic" and "deleted".
    pub(crate) fn new(kind: &'static str, done: &'static str, output: OutputFormat) -> Self {
        Self {
            kind,
            done,
            output,
            results: Vec::new(),
            failed: None,
        }
    }

    /// Calls `act` for each name in turn, and prints the outcomes. If any call fails, returns the
    /// exit code of the first failure.
    pub(crate) async fn run(
        mut self,
        names: &[String],
        act: impl AsyncFn(&str) -> Result<Option<Undo>>,
    ) -> Result<()> {
        for name in names {
            let result = act(name).await;
            self.note(name, result);
        }
        self.finish()
    }

    fn note(&mut self, name: &str, result: Result<Option<Undo>>) {
        let error = result.as_ref().err().map(|error| exit::describe(error).1);
        let undo = match result {
            Ok(undo) => undo,
            Err(error) => {
                self.failed.get_or_insert(error);
                None
            }
        };
        let (restorable_until, restored_by) = undo.map(|undo| (undo.until, undo.command)).unzip();
        self.results.push(ItemOutcome {
            name: name.to_owned(),
            done: error.is_none(),
            error,
            restorable_until,
            restored_by,
        });
    }

    /// Prints all outcomes. If any item failed, returns the exit code of the first failure.
    fn finish(mut self) -> Result<()> {
        let failed = self.failed.take();
        if self.output == OutputFormat::Json {
            output::json_line(&self.results)?;
        } else if self.results.len() > 1 || failed.is_none() {
            self.results.iter().for_each(|result| self.print_outcome(result));
        }
        let Some(error) = failed else {
            return Ok(());
        };
        let (all, kind, done) = (self.results.len(), self.kind, self.done);
        if all == 1 {
            return Err(error);
        }
        let count = self.results.iter().filter(|result| !result.done).count();
        let text = format!("{count} of {all} {kind}s were not {done}");
        Err(Failure::new(exit::describe(&error).0, text).into())
    }

    fn print_outcome(&self, result: &ItemOutcome) {
        let (kind, name, done) = (self.kind, &result.name, self.done);
        match (&result.error, &result.restorable_until, &result.restored_by) {
            (Some(why), ..) => crate::report!("{kind} {name} not {done}: {why}"),
            (None, Some(until), Some(command)) => {
                crate::report!("{kind} {name} {done}; it can be restored until {until} with `{command}`");
            }
            (None, ..) => crate::report!("{kind} {name} {done}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    fn failure(code: Exit) -> Result<Option<Undo>> {
        Err(Failure::new(code, "why").into())
    }

    #[test]
    fn first_failure_sets_code_and_all_are_counted() {
        let mut each = Each::new("topic", "deleted", OutputFormat::Table);
        each.note("a", Ok(None));
        each.note("b", failure(Exit::NotFound));
        each.note("c", failure(Exit::Failed));
        let (code, text) = exit::describe(&each.finish().unwrap_err());
        assert_eq!(
            (code, text.as_str()),
            (Exit::NotFound, "2 of 3 topics were not deleted")
        );
    }

    #[test]
    fn single_item_fails_with_its_own_error() {
        let mut each = Each::new("topic", "deleted", OutputFormat::Table);
        each.note("a", failure(Exit::NotFound));
        assert_eq!(
            exit::describe(&each.finish().unwrap_err()),
            (Exit::NotFound, "why".to_owned())
        );
    }

    #[test]
    fn without_a_failure_it_succeeds() {
        let mut each = Each::new("group", "deleted", OutputFormat::Table);
        each.note("a", Ok(None));
        assert!(each.finish().is_ok());
    }
}
