//! Proves that README's compose commands need only Docker. They run in a fresh clone, and build
//! `deploy/Dockerfile` on base images that are made here, so that no registry is needed.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::run::{cargo_command, output_of, run};
use crate::{image, tools};

/// The name of the compose project, and a label of the build's layers.
const PROJECT: &str = "tidelog-outside";
const IMAGE: &str = "tidelog-outside:built";
const BUILD_BASE: &str = "tidelog-outside:build-base";
const RUNTIME_BASE: &str = "tidelog-outside:runtime-base";
/// The value of the record that README's commands send and read.
const RECORD: &str = "order placed";
/// Stops a script at its first failure, and lets the older `docker-compose` stand in.
const PRELUDE: &str = r#"set -euo pipefail
docker compose version >/dev/null 2>&1 || docker() { shift; docker-compose "$@"; }
"#;
/// Waits up to two minutes until Docker calls three brokers and the load balancer healthy.
const HEALTHY: &str = r#"
states() { command docker inspect --format '{{.State.Health.Status}}' $(docker compose ps -q); }
until [ "$(echo $(states))" = "healthy healthy healthy healthy" ]; do
    [ $SECONDS -lt 120 ] || { docker compose ps >&2; exit 1; }
    sleep 1
done"#;

pub(crate) fn from_clone(url: &str, folder: &Path, is_unoptimised: bool) -> Result<()> {
    image::require_host()?;
    let clone = folder.join("tidelog");
    output_of("git", &["clone", "--quiet", url, &clone.to_string_lossy()])?;
    let readme = tools::read(&clone.join("README.md"))?;
    let commands = commands(&readme)?;
    remove_images()?;
    image::make_base(RUNTIME_BASE)?;
    make_build_base(&clone, &folder.join("base"))?;
    let programs = folder.join("bin");
    link_programs(&programs)?;
    let shell = |script: &str| {
        let mut bash = Command::new(programs.join("bash"));
        bash.args(["-c", &format!("{PRELUDE}{script}")])
            .current_dir(&clone)
            .env("PATH", &programs)
            .env("COMPOSE_PROJECT_NAME", PROJECT)
            .env("TIDELOG_IMAGE", IMAGE)
            .env("TIDELOG_BUILD_BASE", BUILD_BASE)
            .env("TIDELOG_RUNTIME_BASE", RUNTIME_BASE)
            .env("TIDELOG_PROFILE", if is_unoptimised { "dev" } else { "" })
            .stdin(Stdio::null());
        bash
    };

    let script = format!("{{\n{commands}}} | tee ../printed");
    let served = run(shell(&script), "README's compose block")
        .and_then(|()| run(shell(HEALTHY), "the containers' health check"));
    let removed = run(shell("docker compose down --volumes"), "docker compose down");
    served.and(removed)?;
    let printed = tools::read(&folder.join("printed"))?;
    ensure!(
        printed.lines().last() == Some(RECORD),
        "README's compose block did not end with \"{RECORD}\""
    );
    remove_images()
}

fn commands(readme: &str) -> Result<&str> {
    let block = || Some(readme.split_once("```sh compose\n")?.1.split_once("```")?.0);
    block().context("README.md lacks a block of `sh compose`")
}

/// Makes a stand-in for Rust's image, with this host's toolchain and the clone's dependencies.
fn make_build_base(clone: &Path, context: &Path) -> Result<()> {
    fs::create_dir_all(context.join(".cargo"))?;
    let mut vendor = cargo_command();
    vendor
        .args(["vendor", "--locked", "--respect-source-config", "--manifest-path"])
        .arg(clone.join("Cargo.toml"))
        .current_dir(context)
        .stdout(fs::File::create(context.join(".cargo/config.toml"))?);
    run(vendor, "vendoring the dependencies")?;
    let sysroot = output_of("rustc", &["--print", "sysroot"])?;
    fs::create_dir(context.join("rust"))?;
    let mut copy = Command::new("cp");
    copy.args(["-a", "bin", "lib"]).arg(context.join("rust"));
    copy.current_dir(sysroot.trim());
    run(copy, "copying the toolchain")?;
    let steps = format!("FROM {RUNTIME_BASE}\nLABEL {PROJECT}=1\nENV PATH=/rust/bin:$PATH\nCOPY . /\n");
    fs::write(context.join("Dockerfile"), steps)?;
    let mut build = Command::new("docker");
    build.args(["build", "--quiet", "--tag", BUILD_BASE]).arg(context);
    run(build, "building the base with Rust")
}

/// Fills a folder with links to Docker's programs, and to the three others that the scripts use.
fn link_programs(folder: &Path) -> Result<()> {
    fs::create_dir(folder)?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    for program in std::env::split_paths(&path)
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
    {
        let name = program.file_name().to_string_lossy().into_owned();
        let is_needed = name.starts_with("docker") || ["bash", "sleep", "tee"].contains(&&*name);
        if is_needed && !folder.join(&name).is_symlink() {
            symlink(program.path(), folder.join(&name))?;
        }
    }
    Ok(())
}

/// Removes this proof's images and layers. A failed run leaves them for inspection.
fn remove_images() -> Result<()> {
    for tag in [IMAGE, BUILD_BASE, RUNTIME_BASE] {
        if output_of("docker", &["image", "inspect", tag]).is_ok() {
            output_of("docker", &["image", "rm", "--force", tag])?;
        }
    }
    let ours = format!("--filter=label={PROJECT}");
    output_of("docker", &["image", "prune", "--force", &ours]).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::workspace_root;

    #[test]
    fn readme_starts_containers_and_sends_the_record() {
        let readme = tools::read(&workspace_root().join("README.md")).unwrap();
        let commands = commands(&readme).unwrap();
        assert!(commands.starts_with("docker compose up -d"), "{commands}");
        assert!(commands.contains(RECORD), "{commands}");
    }

    /// The proof replaces this image, and so cannot notice an old one.
    #[test]
    fn dockerfile_names_the_rust_of_the_workspace() {
        let steps = tools::read(&workspace_root().join("deploy/Dockerfile")).unwrap();
        assert!(steps.contains(concat!("rust:", env!("CARGO_PKG_RUST_VERSION"), "-")));
    }
}
