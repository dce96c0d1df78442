//! Runs the examples in the crates' docs.

use anyhow::Result;

use super::members::Members;
use crate::run::cargo;
use crate::{features, sizes, tools};

/// Leaves out the crates without an example, in which rustdoc would take seconds to find none.
pub(super) fn run(members: &Members) -> Result<()> {
    let (sources, mut packages) = (sizes::sources()?, Vec::new());
    for (name, member) in members {
        let mut has_examples = false;
        for file in sources.iter().filter(|file| file.starts_with(&member.folder)) {
            has_examples = has_examples || may_have_example(&tools::read(file)?);
        }
        if has_examples && member.targets.iter().any(|target| target == "--lib") {
            packages.extend(["--package", name]);
        }
    }
    if packages.is_empty() {
        return Ok(());
    }
    let words = ["test", "--locked", "--doc", "--quiet", features::OF_TESTS];
    cargo(&[&words, &packages[..]].concat(), &[])
}

/// True if a source file includes a page, or has a block of code that is not marked as text.
fn may_have_example(source: &str) -> bool {
    source.contains("doc = ") || source.matches("```").count() != 2 * source.matches("```text").count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blocks_of_text_are_no_examples() {
        let text = "//! ```text\n//! a\n//! ```\n";
        assert!(!may_have_example(text));
        assert!(may_have_example(&format!("{text}/// ```\n/// f();\n/// ```")));
        assert!(may_have_example("#![doc = include_str!(\"a.md\")]"));
    }
}
