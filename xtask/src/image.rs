//! `cargo xtask image`: builds the runtime image without any registry. The base is the host's own
//! Debian suite, created by debootstrap, and the stripped release binary is added to it. It also
//! has HAProxy, so that the compose files' load balancer needs no second image.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::run::{Binaries, ProgramArgs, run};
use crate::{package, prerequisites};

#[derive(Args)]
pub(crate) struct ImageArgs {
    /// Name and tag of the image
    #[arg(long, default_value = "tidelog:local")]
    tag: String,
    #[command(flatten)]
    program: ProgramArgs,
}

/// The packages that the base has besides a minimal system, as in deploy/Dockerfile.
const PACKAGES: [&str; 3] = ["ca-certificates", "haproxy", "libstdc++6"];
/// User and group id of brokers in containers, as in [`CHANGES`] and deploy/Dockerfile.
const USER: u32 = 10_001;
/// Dockerfile instructions for the image's metadata.
const CHANGES: &[&str] = &[
    "USER 10001:10001",
    "ENTRYPOINT [\"/usr/local/bin/tidelog\"]",
    "CMD [\"server\"]",
    "EXPOSE 7171 7172 7173",
    "VOLUME /var/lib/tidelog",
];

pub(crate) fn image(args: &ImageArgs) -> Result<()> {
    require_host()?;
    make(&args.program.binaries()?, &args.tag)
}

/// Fails unless this host can make an image. Call it before a long build.
pub(crate) fn require_host() -> Result<()> {
    const INSTEAD: &str = "`docker compose build` makes the image with only Docker";
    ensure!(
        prerequisites::runs("apt-get") && os_release("VERSION_CODENAME").is_ok(),
        "making an image without a registry needs Debian or Ubuntu; {INSTEAD}"
    );
    ensure!(
        prerequisites::is_root(),
        "making an image without a registry needs root; {INSTEAD}"
    );
    if !has_engine() {
        bail!(
            "no Docker engine answers: install one (on Debian: sudo apt-get install -y docker.io docker-compose), or start it"
        );
    }
    Ok(())
}

/// True if a Docker engine is available to build and run images.
pub(crate) fn has_engine() -> bool {
    let mut info = Command::new("docker");
    info.arg("info").stdout(Stdio::null()).stderr(Stdio::null());
    info.status().is_ok_and(|status| status.success())
}

/// Builds an image from the built program.
pub(crate) fn make(built: &Binaries, tag: &str) -> Result<()> {
    let rootfs = std::env::temp_dir().join(format!("tidelog-image-{}", std::process::id()));
    let result = assemble(&rootfs, &built.binary("tidelog")?, tag);
    // debootstrap leaves files with many owners. A failure to remove them does not affect the
    // image.
    let _ = std::fs::remove_dir_all(&rootfs);
    result
}

/// Builds an image of only the base system.
pub(crate) fn make_base(tag: &str) -> Result<()> {
    prerequisites::for_image()?;
    let mut import = Command::new("docker");
    import.arg("import").arg(base_archive()?).arg(tag);
    run(import, "docker import")
}

/// Fills a folder with the base system.
pub(crate) fn unpack_base(rootfs: &Path) -> Result<()> {
    prerequisites::for_image()?;
    let base = base_archive()?;
    std::fs::create_dir_all(rootfs).with_context(|| format!("creating {}", rootfs.display()))?;
    let mut unpack = Command::new("tar");
    unpack.arg("-xf").arg(&base).arg("-C").arg(rootfs);
    run(unpack, "unpacking the base")
}

fn assemble(rootfs: &Path, binary: &Path, tag: &str) -> Result<()> {
    unpack_base(rootfs)?;
    let balancer = rootfs.join("etc/haproxy/tidelog.cfg");
    package::install(Path::new("deploy/haproxy.cfg"), &balancer, "644")?;
    let installed = rootfs.join("usr/local/bin/tidelog");
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(&installed).arg(binary);
    run(strip, "stripping the binary")?;
    // A new volume inherits this owner and mode.
    let data = rootfs.join("var/lib/tidelog");
    std::fs::create_dir_all(&data)?;
    std::fs::set_permissions(&data, Permissions::from_mode(0o700))?;
    std::os::unix::fs::chown(&data, Some(USER), Some(USER))?;

    let mut tar = Command::new("tar")
        .arg("-C")
        .arg(rootfs)
        .args(["--numeric-owner", "-cf", "-", "."])
        .stdout(Stdio::piped())
        .spawn()
        .context("starting tar")?;
    let mut import = Command::new("docker");
    import.arg("import");
    for change in CHANGES {
        import.args(["--change", change]);
    }
    import
        .args(["-", tag])
        .stdin(tar.stdout.take().context("tar without an output")?);
    run(import, "docker import")?;
    if !tar.wait()?.success() {
        bail!("packing the image failed");
    }
    writeln!(std::io::stderr(), "image {tag} is ready")?;
    Ok(())
}

/// Returns an archive of a minimal system of the host's suite. It is built once and cached.
fn base_archive() -> Result<PathBuf> {
    let suite = os_release("VERSION_CODENAME")?;
    let cache = std::env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache")))
        .context("neither XDG_CACHE_HOME nor HOME is set")?
        .join("tidelog");
    std::fs::create_dir_all(&cache)?;
    // The name keeps a base with other packages from being reused.
    let archive = cache.join(format!("base-{suite}-{}.tar", PACKAGES.join("-")));
    if archive.exists() {
        return Ok(archive);
    }

    eprintln!("making a base of {suite} with debootstrap (once)");
    let folder = cache.join(format!("base-{suite}.{}", std::process::id()));
    let mut bootstrap = Command::new("debootstrap");
    bootstrap
        .arg("--variant=minbase")
        .arg(format!("--include={}", PACKAGES.join(",")))
        .arg(&suite)
        .arg(&folder);
    if let Some(mirror) = mirror(&suite) {
        bootstrap.arg(mirror);
    }
    bootstrap.stdout(Stdio::null());
    run(bootstrap, "debootstrap (it needs root)")?;
    for waste in [
        "var/cache/apt",
        "var/lib/apt/lists",
        "usr/share/doc",
        "usr/share/man",
        "usr/share/locale",
    ] {
        let _ = std::fs::remove_dir_all(folder.join(waste));
    }

    let part = cache.join(format!("base-{suite}.{}.part", std::process::id()));
    let mut pack = Command::new("tar");
    pack.arg("-C")
        .arg(&folder)
        .args(["--numeric-owner", "-cf"])
        .arg(&part)
        .arg(".");
    run(pack, "packing the base")?;
    std::fs::rename(&part, &archive)?;
    let _ = std::fs::remove_dir_all(&folder);
    Ok(archive)
}

fn os_release(key: &str) -> Result<String> {
    let text = std::fs::read_to_string("/etc/os-release").context("reading /etc/os-release")?;
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        .map(|value| value.trim_matches('"').to_owned())
        .with_context(|| format!("/etc/os-release names no {key}: this needs a Debian or Ubuntu host"))
}

/// Returns the mirror that the host uses for this suite, which it is known to reach.
fn mirror(suite: &str) -> Option<String> {
    let output = Command::new("apt-get")
        .args([
            "indextargets",
            "--format",
            "$(CODENAME) $(COMPONENT) $(REPO_URI)",
            "Created-By: Packages",
        ])
        .output()
        .ok()?;
    mirror_of(suite, &String::from_utf8_lossy(&output.stdout))
}

/// Returns the address of the suite's main component. Each line of `targets` has a codename, a
/// component and an address.
fn mirror_of(suite: &str, targets: &str) -> Option<String> {
    targets.lines().find_map(|line| {
        let address = line.strip_prefix(suite)?.strip_prefix(" main ")?;
        Some(address.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_is_main_component_of_exact_suite() {
        let targets = "nodistro main https://deb.example.org/node_20.x/\nbookworm-updates main http://b/\n\
                       bookworm contrib http://c/\nbookworm main http://d/debian/\n";
        assert_eq!(
            mirror_of("bookworm", targets).as_deref(),
            Some("http://d/debian/")
        );
        assert_eq!(mirror_of("trixie", targets), None);
    }
}
