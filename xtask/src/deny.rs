//! Checks the crates that Tidelog depends on, with cargo-deny and the rules in `deny.toml`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::run::{output_of, run};
use crate::{prerequisites, tools};

const VERSION: &str = "0.19.0";
/// Time allowed for fetching the database of advisories, as an argument of `timeout`.
const FETCH_TIMEOUT: &str = "20s";

/// Checks licences, bans and sources. Checks advisories too if their database can be fetched.
pub(crate) fn check() -> Result<()> {
    let program = program()?;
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

/// Returns cargo-deny from `PATH` if it has the pinned version, and otherwise conda-forge's build.
/// Compiling it takes minutes, so that is left to the developer.
fn program() -> Result<PathBuf> {
    let on_path = output_of("cargo-deny", &["--version"]);
    if on_path.is_ok_and(|text| text.split_whitespace().last() == Some(VERSION)) {
        return Ok("cargo-deny".into());
    }
    let missing =
        format!("cargo-deny {VERSION} is missing; run: cargo install --locked cargo-deny@{VERSION}");
    let folder = tools::installed("cargo-deny", VERSION, |folder| {
        if !prerequisites::runs("micromamba") {
            bail!("{missing}");
        }
        let mut micromamba = Command::new("micromamba");
        micromamba
            .args([
                "create",
                "--yes",
                "--quiet",
                "--override-channels",
                "--channel",
                "conda-forge",
                "--prefix",
            ])
            .arg(folder.join("conda"))
            .arg(format!("cargo-deny=={VERSION}"));
        run(micromamba, "micromamba create").context(missing)
    })?;
    Ok(folder.join("conda/bin/cargo-deny"))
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
