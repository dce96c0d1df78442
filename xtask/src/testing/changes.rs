//! Finds the crates whose tests a change can reach.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use super::members::{HARNESS, Members};
use crate::run::output_of;

/// Returns the crates that differ from `commit`, including uncommitted changes, and all crates that
/// depend on them. A change outside every crate affects all crates, unless it is a Markdown page.
pub(super) fn reached_since(crates: &Members, commit: &str) -> Result<BTreeSet<String>> {
    let changed = output_of("git", &["diff", "--name-only", "--no-renames", commit, "--"])?;
    let new = output_of("git", &["ls-files", "--others", "--exclude-standard"])?;
    let mut files: Vec<&Path> = changed.lines().chain(new.lines()).map(Path::new).collect();
    // Some crates include a page or a file of the harness. git fails if it finds none.
    let pattern = r"(include_str!|#\[path).*\.\./(docs|tests)/";
    let includes = output_of("git", &["grep", "-E", pattern, "--", "crates"]).unwrap_or_default();
    let readers = includes.lines().filter_map(|line| line.split_once(':'));
    let readers = readers.filter(|(_, line)| changed.lines().any(|file| line.contains(file)));
    files.extend(readers.map(|(reader, _)| Path::new(reader)));
    Ok(reached(crates, &files))
}

fn reached(crates: &Members, files: &[&Path]) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    for file in files {
        let owner = crates.iter().find(|(_, member)| file.starts_with(&member.folder));
        match owner {
            Some((name, _)) => {
                reached.insert(name.clone());
            }
            // Tests run the commands that the Markdown pages show.
            None if file.extension().is_some_and(|kind| kind == "md") => {
                reached.insert(HARNESS.to_owned());
            }
            None => return crates.keys().cloned().collect(),
        }
    }
    loop {
        let more: Vec<String> = crates
            .iter()
            .filter(|(name, member)| !reached.contains(*name) && !member.dependencies.is_disjoint(&reached))
            .map(|(name, _)| name.clone())
            .collect();
        if more.is_empty() {
            return reached;
        }
        reached.extend(more);
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::{Member, PROGRAM};
    use super::*;

    fn workspace() -> Members {
        let members = [
            ("tidelog-types", "crates/types", vec![]),
            ("tidelog-group", "crates/group", vec!["tidelog-types"]),
            ("tidelog-client", "crates/client", vec!["tidelog-types"]),
            (PROGRAM, "crates/cli", vec!["tidelog-group", "tidelog-client"]),
            (HARNESS, "tests", vec!["tidelog-client", PROGRAM]),
        ];
        let members = members.into_iter().map(|(name, folder, dependencies)| {
            let dependencies = dependencies.into_iter().map(str::to_owned).collect();
            let folder = folder.to_owned();
            (
                name.to_owned(),
                Member {
                    folder,
                    dependencies,
                    ..Member::default()
                },
            )
        });
        members.collect()
    }

    fn reached_from(files: &[&str]) -> Vec<String> {
        let files: Vec<&Path> = files.iter().map(Path::new).collect();
        reached(&workspace(), &files).into_iter().collect()
    }

    #[test]
    fn change_reaches_dependent_crates() {
        assert_eq!(
            reached_from(&["crates/group/src/lib.rs"]),
            [PROGRAM, "tidelog-group", HARNESS]
        );
        assert_eq!(reached_from(&["tests/tests/cluster/groups.rs"]), [HARNESS]);
        assert_eq!(reached_from(&["README.md"]), [HARNESS]);
        assert!(reached_from(&[]).is_empty());
    }

    #[test]
    fn workspace_change_reaches_everything() {
        assert_eq!(reached_from(&["Cargo.lock"]).len(), workspace().len());
    }
}
