//! Checks that the files and folders named in the docs exist, such as `grpc/log.rs` or
//! `storage/src/rocks/`.
//!
//! The docs name them by the end of their path, as a reader would search for them.

use std::path::Path;

use anyhow::{Context as _, Result, bail};

use crate::sizes::files;

/// Pages that are not checked, because they may name files that are gone.
const LEFT_OUT: &[&str] = &["CHANGELOG.md"];
/// Prefix of example paths, which are not checked.
const PLACEHOLDER: &str = "foo/";

/// Fails with every named path that does not exist.
pub(crate) fn check() -> Result<()> {
    let files: Vec<String> = files("*")?
        .iter()
        .map(|file| file.to_string_lossy().into_owned())
        .collect();
    let mut gone = Vec::new();
    for page in files.iter().filter(|file| is_page(file)) {
        let text = std::fs::read_to_string(page).with_context(|| format!("reading {page}"))?;
        for (line, text) in (1..).zip(text.lines()) {
            let unknown = places(text).filter(|place| !exists(place, &files));
            gone.extend(unknown.map(|place| format!("{page}:{line}: there is no {place}")));
        }
    }
    if gone.is_empty() {
        return Ok(());
    }
    bail!("pages name what does not exist:\n  {}", gone.join("\n  "))
}

fn is_page(file: &str) -> bool {
    Path::new(file)
        .extension()
        .is_some_and(|extension| extension == "md")
        && !LEFT_OUT.iter().any(|left| Path::new(file).starts_with(left))
}

/// Returns the code spans of a line that can only be a Rust file or a source folder.
fn places(line: &str) -> impl Iterator<Item = &str> {
    let code = line.split('`').skip(1).step_by(2);
    code.filter(|code| {
        let is_path = code
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "/._-".contains(char));
        let is_source = Path::new(code)
            .extension()
            .is_some_and(|extension| extension == "rs");
        let is_folder = code.ends_with('/') && !code.starts_with('/');
        is_path && !code.starts_with(PLACEHOLDER) && (is_source || is_folder)
    })
}

fn exists(place: &str, files: &[String]) -> bool {
    files.iter().any(|file| match place.strip_suffix('/') {
        None => *file == place || file.ends_with(&format!("/{place}")),
        Some(folder) => file.starts_with(place) || file.contains(&format!("/{folder}/")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_matched_by_suffix() {
        let files = [
            "crates/broker/src/grpc/log.rs",
            "crates/broker/src/grpc/log/decode.rs",
            "tests/src/lib.rs",
        ];
        let files = files.map(str::to_owned);
        for there in [
            "grpc/log.rs",
            "log.rs",
            "grpc/log/",
            "grpc/",
            "tests/",
            "crates/broker/src/grpc/",
        ] {
            assert!(exists(there, &files), "{there}");
        }
        for gone in ["rpc/log.rs", "grpc/fetch.rs", "rpc/", "log.rs/"] {
            assert!(!exists(gone, &files), "{gone}");
        }
    }

    #[test]
    fn only_paths_of_sources_count() {
        let named = |line| places(line).collect::<Vec<_>>();
        assert_eq!(named("`a/b.rs` and `c/`, not a.rs"), ["a/b.rs", "c/"]);
        assert_eq!(
            named("`/tmp/`, `foo/{a,b}.rs`, `x.md`, `data/<id>/`"),
            Vec::<&str>::new()
        );
    }
}
