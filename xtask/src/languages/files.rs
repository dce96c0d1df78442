//! The files of one language, and the running of a tool on them.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

/// All paths but `root` are relative to `root`.
pub(super) struct Files<'a> {
    pub(super) root: &'a Path,
    pub(super) checked: Vec<&'a Path>,
    pub(super) exempt: &'a [PathBuf],
}

/// The result of running a tool.
pub(super) struct Report {
    tool: &'static str,
    pub(super) is_success: bool,
    /// Standard output, followed by standard error.
    pub(super) text: String,
}

impl Files<'_> {
    /// Returns a command that runs in the root.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.root);
        command
    }

    /// Returns the file `name` in `folder`, or in the nearest folder above that has one.
    pub(super) fn nearest(&self, folder: &Path, name: &str) -> Option<PathBuf> {
        let mut candidates = folder.ancestors().map(|folder| folder.join(name));
        candidates.find(|file| self.root.join(file).exists())
    }
}

pub(super) fn by_folder<'a>(files: impl IntoIterator<Item = &'a Path>) -> BTreeMap<&'a Path, Vec<&'a Path>> {
    let mut folders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files {
        folders
            .entry(file.parent().unwrap_or(Path::new("")))
            .or_default()
            .push(file);
    }
    folders
}

/// Returns a name among the tools for the libraries that the file `manifest` lists.
pub(super) fn libraries_name(manifest: &Path) -> String {
    manifest.to_string_lossy().replace('/', "-")
}

impl Report {
    pub(super) fn of(tool: &'static str, command: &mut Command) -> Result<Self> {
        let output = command.stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("running {tool}"))?;
        Ok(Self {
            tool,
            is_success: output.status.success(),
            text: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        })
    }

    /// Fails with the tool's output, unless the tool succeeded.
    pub(super) fn require_success(&self) -> Result<()> {
        if !self.is_success {
            bail!("{} failed:\n{}", self.tool, self.text.trim_end());
        }
        Ok(())
    }

    /// Fails with the findings in files that are not exempt, or if the tool failed without any
    /// finding. The tool names files relative to `folder`.
    pub(super) fn require_none_outside(&self, exempt: &[PathBuf], folder: &Path) -> Result<()> {
        // A finding begins with a place, and lasts until the next place.
        let mut counts = None;
        let mut counted = Vec::new();
        for line in self.text.lines() {
            if let Some(file) = file_of(line) {
                counts = Some(!exempt.contains(&folder.join(file.trim_start_matches("./"))));
            }
            if counts == Some(true) {
                counted.push(line);
            }
        }
        if !counted.is_empty() {
            bail!("{} failed:\n{}", self.tool, counted.join("\n"));
        }
        if counts.is_none() {
            return self.require_success();
        }
        Ok(())
    }
}

/// Returns the text before the line number, if `line` begins like `a/b.go:12` or `a/b.js(12`.
fn file_of(line: &str) -> Option<&str> {
    let file = line.match_indices([':', '(']).find_map(|(at, _)| {
        let has_number = line[at + 1..].starts_with(|next: char| next.is_ascii_digit());
        has_number.then_some(&line[..at])
    })?;
    let extension = Path::new(file).extension()?.to_str()?;
    let is_source = ["js", "mjs", "cjs", "ts", "java", "go"].contains(&extension);
    (is_source && !line.starts_with(char::is_whitespace)).then_some(file)
}
