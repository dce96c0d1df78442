//! Turns the commands of a Markdown document into a script that runs them in document order.
//!
//! A fenced block marked `sh` is run. A block marked `sh config-only` is for brokers on hosts that
//! a test does not have: `tidelog server` only checks its configuration, and other `tidelog`
//! commands are only parsed (`--help`). A block marked `sh compose` needs Docker, and
//! `docker/compose.rs` runs it. All other blocks are output, code or configuration.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

/// The runnable blocks of one document.
#[derive(Debug)]
pub struct Document {
    name: String,
    blocks: Vec<Block>,
}

#[derive(Debug, PartialEq, Eq)]
struct Block {
    /// The line of the block's first command, from 1.
    line: usize,
    checks_only: bool,
    text: String,
}

impl Document {
    /// Reads a document of the repository.
    pub fn read(root: &Path, name: &str) -> Result<Self> {
        Self::read_marked(root, name, "sh")
    }

    /// Reads the blocks of a document that have this mark, such as `sh compose`.
    pub fn read_marked(root: &Path, name: &str, mark: &str) -> Result<Self> {
        let text = std::fs::read_to_string(root.join(name)).with_context(|| format!("reading {name}"))?;
        let blocks = blocks(&text, mark).with_context(|| format!("in {name}"))?;
        ensure!(!blocks.is_empty(), "{name} has no block of commands");
        Ok(Self {
            name: name.to_owned(),
            blocks,
        })
    }

    /// Returns a bash script. It prints each block's location before running it, and stops at the
    /// first failing command. After a background command it waits until the cluster serves, as a
    /// person reading the output would.
    pub fn script(&self) -> String {
        let mut script = String::from(BEGIN);
        for block in &self.blocks {
            let _ = writeln!(script, "echo '--- {}:{}' >&2", self.name, block.line);
            if block.checks_only {
                script.push_str(CHECK_CONFIGS);
            }
            script.push_str(&block.text);
            if block.text.lines().any(runs_in_background) {
                script.push_str(WAIT_UNTIL_IT_SERVES);
            }
            if block.checks_only {
                script.push_str("unset -f tidelog\n");
            }
        }
        script
    }
}

/// Stops all background commands when the script ends, also after a failure, and waits until their
/// ports are free.
const BEGIN: &str = "set -euo pipefail\ntrap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n";
const CHECK_CONFIGS: &str = "tidelog() { if [ \"$1\" = server ]; then command tidelog \"$@\" --check-config; else command tidelog \"$@\" --help; fi; }\n";
/// The first healthy answer counts. A broker that joins may make the next one unhealthy.
const WAIT_UNTIL_IT_SERVES: &str = "served=\n\
    for _ in $(seq 300); do tidelog cluster health >/dev/null 2>&1 && served=1 && break; sleep 0.1; done\n\
    [ -n \"$served\" ] || tidelog cluster health >&2\n";

fn runs_in_background(line: &str) -> bool {
    let command = line.split(" #").next().unwrap_or(line).trim_end();
    command.ends_with('&') && !command.ends_with("&&")
}

fn blocks(text: &str, mark: &str) -> Result<Vec<Block>> {
    let mut blocks = Vec::new();
    let mut open: Option<(usize, &str, String)> = None;
    for (at, line) in text.lines().enumerate() {
        match (&mut open, line.strip_prefix("```")) {
            (None, Some(info)) => open = Some((at + 2, info.trim(), String::new())),
            (Some(_), Some("")) => {
                if let Some((line, info, text)) = open.take() {
                    blocks.extend(block(line, info, mark, text)?);
                }
            }
            (Some((_, _, text)), _) => {
                text.push_str(line);
                text.push('\n');
            }
            (None, None) => {}
        }
    }
    ensure!(open.is_none(), "a block is not closed");
    Ok(blocks)
}

fn block(line: usize, info: &str, mark: &str, text: String) -> Result<Option<Block>> {
    let checks_only = match info {
        _ if info == mark => false,
        _ if info.strip_suffix(" config-only") == Some(mark) => true,
        "" => bail!("the block at line {line} does not say what it is: sh, text, rust, …"),
        _ => return Ok(None),
    };
    Ok(Some(Block {
        line,
        checks_only,
        text,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_command_blocks_run_in_order() {
        let text =
            "# T\n```sh\none\ntwo &\n```\nprose\n```text\nout\n```\n```sh config-only\ntidelog server\n```\n";
        let found = blocks(text, "sh").unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!((found[0].line, found[0].text.as_str()), (3, "one\ntwo &\n"));
        assert_eq!((found[1].line, found[1].checks_only), (11, true));
        let document = Document {
            name: "t.md".to_owned(),
            blocks: found,
        };
        let script = document.script();
        let places: Vec<_> = [
            "t.md:3",
            "one\ntwo &\n",
            "cluster health",
            "t.md:11",
            "--check-config",
            "tidelog server",
        ]
        .iter()
        .map(|part| script.find(part).unwrap())
        .collect();
        assert!(places.is_sorted(), "{script}");
    }

    #[test]
    fn block_without_language_is_error() {
        assert!(blocks("```\nwhat\n```\n", "sh").is_err());
        assert!(blocks("```sh\nwhat\n", "sh").is_err());
    }

    #[test]
    fn background_commands_are_recognized() {
        assert!(runs_in_background("tidelog dev &"));
        assert!(runs_in_background("tidelog dev &   # three brokers"));
        assert!(!runs_in_background("true && \\"));
        assert!(!runs_in_background("one &&"));
        assert!(!runs_in_background("tidelog topic list"));
    }
}
