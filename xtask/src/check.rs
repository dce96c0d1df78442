//! `cargo xtask check`: all automated checks of the sources.

use anyhow::Result;
use clap::Args;

use crate::prerequisites;
use crate::progress::timed;
use crate::run::{FOR_DEMO, build_folder, cargo};
use crate::{
    cycles, deny, features, languages, layering, messages, numbers, places, prose, sharing, sizes, texts,
};

#[derive(Args)]
pub(crate) struct CheckArgs {
    /// Leave out the slow checks: dependencies, clippy and docs
    #[arg(long)]
    quick: bool,
    /// Leave out the builds of the crates' docs, and of the client and the demo on their own
    #[arg(long)]
    without_docs: bool,
}

/// Runs every check, the quick ones first.
pub(crate) fn check(args: &CheckArgs) -> Result<()> {
    step("format", || cargo(&["fmt", "--all", "--check"], &[]))?;
    step("layering", layering::check)?;
    step("shared limits", sharing::check)?;
    step("features of tests", features::check)?;
    step("import cycles", cycles::check)?;
    step("file sizes", sizes::check)?;
    step("comments and pages", prose::check)?;
    step("messages and help texts", texts::check)?;
    step("paths in pages", places::check)?;
    step("error messages for clients", messages::check)?;
    step("numbers of rules and invariants", numbers::check)?;
    prerequisites::for_build()?;
    let languages = || step("other languages and workspaces", languages::check);
    if args.quick {
        return languages();
    }
    // These two mostly wait for downloads, so the compiler works meanwhile.
    std::thread::scope(|scope| {
        let others = scope.spawn(|| languages().and_then(|()| step("dependencies", deny::check)));
        lints().and(others.join().expect("a check does not panic"))
    })?;
    if args.without_docs {
        Ok(())
    } else {
        separate_builds()
    }
}

fn lints() -> Result<()> {
    step("lints", || clippy(&["--workspace", "--locked"]))
}

/// Runs clippy on the code that [`lints`] does not compile.
pub(crate) fn other_lints() -> Result<()> {
    step("lints of mutants and crash points", || {
        clippy(&["--workspace", "--locked", "--features=mutants,failpoints"])
    })?;
    let build = format!("--target-dir={}", build_folder().display());
    languages::OTHER_WORKSPACES.iter().try_for_each(|folder| {
        let manifest = format!("--manifest-path={folder}/Cargo.toml");
        step(&format!("lints of {folder}"), || clippy(&[&manifest, &build]))
    })
}

fn clippy(selection: &[&str]) -> Result<()> {
    cargo(
        &[&["clippy", "--all-targets"], selection, &["--", "-Dwarnings"]].concat(),
        &[],
    )
}

/// Runs the checks that cannot reuse the build of the lints.
pub(crate) fn separate_builds() -> Result<()> {
    docs()?;
    // Lints and tests have the features of all crates, which hide those that a manifest lacks.
    step("the client's own features", || {
        let check = ["check", "--locked", "--package=tidelog-client"];
        cargo(&check, &[])?;
        cargo(&[&check[..], &["--no-default-features"]].concat(), &[])
    })?;
    step("the measurements' own features", || {
        cargo(&["check", "--locked", "--package=tidelog-proving", "--bins"], &[])
    })?;
    step("the demo's own features", || {
        cargo(&[&["check", "--locked"], &FOR_DEMO[..]].concat(), &[])
    })
}

/// Builds the crates' docs, and refuses warnings such as broken links.
fn docs() -> Result<()> {
    step("docs", || {
        cargo(
            &[
                "doc",
                "--workspace",
                "--no-deps",
                "--locked",
                "--document-private-items",
            ],
            &[(
                "RUSTDOCFLAGS",
                "--deny warnings --allow rustdoc::private_intra_doc_links",
            )],
        )
    })
}

fn step(name: &str, run: impl FnOnce() -> Result<()>) -> Result<()> {
    eprintln!("check: {name}");
    timed(&format!("check: {name}"), run).map_err(|error| error.context(format!("check of {name} failed")))
}
