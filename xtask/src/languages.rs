//! Checks the files that cargo does not: JavaScript, Python, Java, Go, shell scripts, and Rust
//! outside the workspace.
//!
//! Linters read every file, tests too. Type checkers read only source. The files in [`EXEMPT`] are
//! left out, and findings in them do not count when a checked file imports them.

mod files;
mod go;
mod java;
mod javascript;
mod python;
mod rust;
mod shell;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::run::workspace_root;
use crate::{sizes, tools};
use files::Files;
pub(crate) use rust::OTHER_WORKSPACES;

/// The list of exempt files, one per line.
const EXEMPT: &str = "xtask/linters/exempt.txt";

struct Language {
    includes: fn(&Path) -> bool,
    check: fn(&Files) -> Result<()>,
}

const LANGUAGES: [Language; 6] = [
    Language {
        includes: |file| has_extension(file, &["js", "mjs", "cjs"]),
        check: javascript::check,
    },
    Language {
        includes: |file| has_extension(file, &["py"]),
        check: python::check,
    },
    Language {
        includes: |file| has_extension(file, &["java"]),
        check: java::check,
    },
    Language {
        includes: |file| has_extension(file, &["go"]),
        check: go::check,
    },
    Language {
        includes: shell::is_script,
        check: shell::check,
    },
    Language {
        includes: |file| has_extension(file, &["rs"]),
        check: rust::check,
    },
];

fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    extensions
        .iter()
        .any(|known| file.extension() == Some(known.as_ref()))
}

/// Fails with the findings in all languages, or with the exempt files that are gone.
pub(crate) fn check() -> Result<()> {
    let exempt = tools::read(Path::new(EXEMPT))?;
    let exempt: Vec<PathBuf> = exempt
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(PathBuf::from)
        .collect();
    check_files(&workspace_root(), &sizes::files("*")?, &exempt)
}

/// Checks the files `all`, except for `exempt`. Both are relative to `root`.
fn check_files(root: &Path, all: &[PathBuf], exempt: &[PathBuf]) -> Result<()> {
    let gone = exempt.iter().filter(|file| !all.contains(file));
    let mut wrong: Vec<String> = gone
        .map(|file| format!("{} is gone: delete its line in {EXEMPT}", file.display()))
        .collect();
    // The first run mostly waits for downloads, so the languages run side by side.
    let results = std::thread::scope(|scope| {
        let threads = LANGUAGES.map(|language| scope.spawn(move || language.check_among(root, all, exempt)));
        threads.map(|thread| thread.join().expect("a check does not panic"))
    });
    wrong.extend(
        results
            .into_iter()
            .filter_map(Result::err)
            .map(|error| format!("{error:#}")),
    );
    if wrong.is_empty() {
        return Ok(());
    }
    bail!("{}", wrong.join("\n"))
}

impl Language {
    fn check_among(&self, root: &Path, all: &[PathBuf], exempt: &[PathBuf]) -> Result<()> {
        let checked: Vec<&Path> = all
            .iter()
            .filter(|file| (self.includes)(&root.join(file)))
            .filter(|file| !exempt.contains(file))
            .map(PathBuf::as_path)
            .collect();
        if checked.is_empty() {
            return Ok(());
        }
        (self.check)(&Files {
            root,
            checked,
            exempt,
        })
    }
}
