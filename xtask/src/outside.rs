//! `cargo xtask outside`: installs Tidelog and its client as users do, and uses them outside the
//! checkout. Cargo takes the last commit, and reads neither `.cargo/config.toml` nor
//! `rust-toolchain.toml`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::prerequisites::is_root;
use crate::progress::timed;
use crate::run::{ProgramArgs, absolute, build_folder, cargo_command, run, workspace_root};
use crate::{compose, image, package, prerequisites, releases, tools};

const SCRIPT: &str = include_str!("../scripts/outside.sh");
/// Timeout for one run of the script, in seconds.
const TIMEOUT_S: &str = "300";
/// The page with the client's first program.
const CLIENT_PAGE: &str = "docs/using/rust-client.md";
const CLIENT: &str = "tidelog-client";
/// The crates that the examples use beside the client.
const FOR_EXAMPLES: &str = r#"parking_lot = "0.13"
prost = "0.14"
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["full"] }
tokio-util = "0.7"
tracing = "0.1"
tracing-subscriber = "0.3"
"#;

#[derive(Args, Default)]
pub(crate) struct OutsideArgs {
    /// The proofs to run, by default all
    #[arg(value_enum)]
    proofs: Vec<Proof>,
    #[command(flatten)]
    program: ProgramArgs,
    /// Let `cargo install` and Docker build the unoptimised program, which saves release builds
    #[arg(long)]
    unoptimised: bool,
    /// Let `cargo install` link the librocksdb.a of this folder instead of compiling RocksDB
    #[arg(long, value_name = "DIR", value_parser = absolute)]
    rocksdb: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Proof {
    /// Install the .deb on a clean system, which needs root
    Package,
    /// Build and run the example of docs/using/rust-client.md in a project of its own
    Client,
    /// Compile the Rust programs of the newest release's manual and examples with today's client
    Released,
    /// Run `cargo install --git`, which builds a program of its own
    Git,
    /// Run README's `docker compose` commands in a fresh clone without cargo, which needs root and
    /// a Docker engine
    Compose,
}

pub(crate) fn outside(args: &OutsideArgs) -> Result<()> {
    prerequisites::for_own_network()?;
    let proofs = match &args.proofs[..] {
        [] => Proof::value_variants(),
        named => named,
    };
    for proof in proofs {
        let folder = tempfile::Builder::new().prefix("tidelog-outside-").tempdir()?;
        let (name, prove): (_, fn(&OutsideArgs, &Path) -> Result<()>) = match proof {
            Proof::Package => ("the Debian package", from_package),
            Proof::Client => ("the client as a git dependency", with_client),
            Proof::Released => ("the client under released programs", with_released_programs),
            Proof::Git => ("cargo install --git", from_git),
            Proof::Compose => ("docker compose in a fresh clone", with_compose),
        };
        timed(name, || prove(args, folder.path())).with_context(|| format!("the proof of {name} failed"))?;
        eprintln!("outside: {name} works");
    }
    Ok(())
}

fn from_package(args: &OutsideArgs, folder: &Path) -> Result<()> {
    ensure!(is_root(), "installing the package needs root");
    package::require_dpkg()?;
    let built = args.program.binaries()?;
    let [deb, _] = package::make(&built, folder)?;
    let system = folder.join("system");
    image::unpack_base(&system)?;
    fs::rename(deb, system.join("tidelog.deb"))?;
    run_script(&system, None, &["package"])
}

fn from_git(args: &OutsideArgs, folder: &Path) -> Result<()> {
    prerequisites::for_build()?;
    let mut install = users_cargo(folder)?;
    // The repository has several packages with programs, so cargo needs the name.
    install.args(["install", "--locked", "--git", &url(), "tidelog", "--root"]);
    install.arg(folder).args(args.unoptimised.then_some("--debug"));
    if let Some(library) = &args.rocksdb {
        install.env("ROCKSDB_LIB_DIR", library).env("ROCKSDB_STATIC", "1");
    }
    run(install, "cargo install")?;
    run_script(folder, Some(&folder.join("bin")), &["installed"])
}

fn with_compose(args: &OutsideArgs, folder: &Path) -> Result<()> {
    compose::from_clone(&url(), folder, args.unoptimised)
}

fn with_client(args: &OutsideArgs, folder: &Path) -> Result<()> {
    let (manifest, program) = project(&tools::read(Path::new(CLIENT_PAGE))?, &url())?;
    fs::create_dir(folder.join("src"))?;
    fs::write(folder.join("Cargo.toml"), manifest)?;
    fs::write(folder.join("src/main.rs"), program)?;
    // The project has no lock file, so it gets the newest versions that the client allows.
    // Vendoring copies each crate alone, which also shows that none needs a file outside it.
    fs::create_dir(folder.join(".cargo"))?;
    let mut vendor = users_cargo(folder)?;
    vendor
        .args(["vendor", "--respect-source-config"])
        .stdout(fs::File::create(folder.join(".cargo/config.toml"))?);
    run(vendor, "vendoring the client")?;
    let mut build = users_cargo(folder)?;
    build.arg("build").env("CARGO_PROFILE_DEV_DEBUG", "false");
    run(build, "building the example")?;
    let example = target_folder()?.join("debug/billing");
    let built = args.program.binaries()?;
    run_script(
        folder,
        Some(built.folder()),
        &["client", &example.to_string_lossy()],
    )
}

fn with_released_programs(_: &OutsideArgs, folder: &Path) -> Result<()> {
    let sources = tempfile::tempdir_in(folder)?;
    releases::export(releases::NEWEST, sources.path())?;
    // The programs include schemas by their paths in the checkout.
    fs::rename(sources.path().join("examples"), folder.join("examples"))?;
    let folder = &folder.join("crates/client");
    fs::create_dir_all(folder)?;
    let examples = folder.join("examples");
    fs::rename(sources.path().join("crates/client/examples"), &examples)?;
    for (name, page) in [("readme.rs", "README.md"), ("first.rs", CLIENT_PAGE)] {
        let page = tools::read(&sources.path().join(page))?;
        fs::write(
            examples.join(name),
            block(&page, "rust").context("a page lacks its program")?,
        )?;
    }
    let client = format!(
        "{CLIENT} = {{ git = {:?}, features = [\"avro\", \"protobuf\"] }}",
        url()
    );
    let package = "[package]\nname = \"released\"\nedition = \"2024\"\n";
    fs::write(
        folder.join("Cargo.toml"),
        format!("{package}\n[dependencies]\n{client}\n{FOR_EXAMPLES}"),
    )?;
    let mut check = users_cargo(folder)?;
    check.args(["check", "--examples"]);
    run(check, &format!("compiling the programs of {}", releases::NEWEST))
}

/// Returns a page's first block of code in a language.
fn block<'a>(page: &'a str, language: &str) -> Option<&'a str> {
    let (_, rest) = page.split_once(&format!("```{language}\n"))?;
    Some(rest.split_once("```")?.0)
}

/// Returns the manifest and the program of the page's first example, with the client from `url`.
fn project(page: &str, url: &str) -> Result<(String, String)> {
    let (dependencies, program) = (block(page, "toml").zip(block(page, "rust")))
        .with_context(|| format!("{CLIENT_PAGE} lacks a block of TOML or of Rust"))?;
    let own = (dependencies.lines().find(|line| line.starts_with(CLIENT)))
        .with_context(|| format!("the first block of TOML in {CLIENT_PAGE} lacks {CLIENT}"))?;
    let dependencies = dependencies.replace(own, &format!("{CLIENT} = {{ git = {url:?} }}"));
    let manifest = format!("[package]\nname = \"billing\"\nedition = \"2024\"\n\n{dependencies}");
    Ok((manifest, program.to_owned()))
}

fn url() -> String {
    format!("file://{}", workspace_root().display())
}

/// Returns the build folder of these proofs, which keeps their dependencies for the next run.
fn target_folder() -> Result<PathBuf> {
    Ok(std::path::absolute(build_folder().join("outside"))?)
}

/// Returns a command for cargo in `folder`, without the variables that the checkout has set.
fn users_cargo(folder: &Path) -> Result<Command> {
    let mut cargo = cargo_command();
    cargo
        .current_dir(folder)
        .env_remove("ROCKSDB_LIB_DIR")
        .env_remove("ROCKSDB_STATIC")
        .env("CARGO_TARGET_DIR", target_folder()?);
    Ok(cargo)
}

/// Runs the script with a network of its own, so that the default ports are free. With `programs`
/// first on the path, it runs in `folder`. Without them, `folder` is its whole system.
fn run_script(folder: &Path, programs: Option<&Path>, words: &[&str]) -> Result<()> {
    const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
    let path = programs.map_or(PATH.to_owned(), |first| format!("{}:{PATH}", first.display()));
    let mut command = Command::new("unshare");
    command
        .args((!is_root()).then_some("--map-root-user"))
        .args(["--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"])
        .args(["unshare", "--pid", "--kill-child", "--mount-proc"])
        .args(programs.is_none().then_some("--root=."))
        .args(["timeout", TIMEOUT_S, "bash", "-c", SCRIPT, "outside.sh"])
        .args(words)
        .current_dir(folder)
        .env_clear()
        .env("PATH", path)
        .stdin(Stdio::null());
    run(command, "xtask/scripts/outside.sh")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_of_page_depends_on_client_by_url() {
        let page = tools::read(&workspace_root().join(CLIENT_PAGE)).unwrap();
        let (manifest, program) = project(&page, "file:///a").unwrap();
        assert!(
            manifest.contains("\ntidelog-client = { git = \"file:///a\" }\ntokio"),
            "{manifest}"
        );
        // The script waits for these words.
        for part in ["async fn main", "invoice for", "\"payments\"", "\"invoices\""] {
            assert!(program.contains(part), "{part}");
        }
    }
}
