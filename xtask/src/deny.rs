//! Checks the crates that Tidelog depends on, with cargo-deny and the rules in `deny.toml`.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::run::run;
use crate::tools;

const VERSION: &str = "0.19.0";
/// Time allowed for fetching the database of advisories, as an argument of `timeout`.
const FETCH_TIMEOUT: &str = "20s";

/// Checks licences, bans and sources. Checks advisories too if their database can be fetched.
pub(crate) fn check() -> Result<()> {
    // Compiling it takes minutes, so that is left to the developer.
    let by_hand = format!("run: cargo install --locked cargo-deny@{VERSION}");
    let program = tools::from_conda("cargo-deny", VERSION, &by_hand)?;
    let deny = |words: &[&str]| {
        let mut deny = Command::new(&program);
        deny.args(["--log-level", "error", "--locked", "check"])
            .args(words);
        run(deny, "cargo-deny")
    };
    deny(&["licenses", "bans", "sources"])?;
    if fetch_advisories(&program)? {
        return deny(&["--disable-fetch", "advisories"]);
    }
    eprintln!("check: advisories skipped: `cargo deny fetch db` failed or took more than {FETCH_TIMEOUT}");
    Ok(())
}

/// Returns false if the database cannot be fetched in time.
fn fetch_advisories(program: &Path) -> Result<bool> {
    // `timeout` also ends the git process that cargo-deny starts.
    let status = Command::new("timeout")
        .arg(FETCH_TIMEOUT)
        .arg(program)
        .args(["fetch", "db"])
        .env("GIT_TERMINAL_PROMPT", "0")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .context("running timeout")?;
    Ok(status.success())
}
