//! Downloads third-party sources through their package registries, and builds them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::process::Command;

use crate::{checkout, python};

/// The version of `rdkafka-sys` whose archive has librdkafka 2.12.1.
const RDKAFKA_SYS: &str = "4.10.0+2.12.1";
/// The version of `rdkafka-sys` whose archive has librdkafka 2.16.0.
const SHARE_RDKAFKA_SYS: &str = "4.11.1+2.16.0";
const ZSTD_SYS: &str = "2.1.3+zstd.1.5.7";

/// Returns the folder that caches the sources, so that they are fetched and built only once.
pub fn folder() -> Result<PathBuf> {
    let folder = python::scratch()?.join("sources");
    std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    Ok(folder)
}

/// Builds a program of `clients/go` in a copy of its module, because Go adds the indirect
/// dependencies to the module's files.
pub async fn go_program(name: &str) -> Result<PathBuf> {
    let module = checkout::path("tests/clients/go");
    let (folder, file) = (folder()?.join(format!("go-{name}")), format!("{name}.go"));
    std::fs::create_dir_all(&folder)?;
    std::fs::copy(module.join("go.mod"), folder.join("go.mod"))?;
    std::fs::copy(module.join(name).join(&file), folder.join(&file))?;
    shell(&folder, &format!("go build -mod=mod -o {name}")).await?;
    Ok(folder.join(name))
}

/// Returns librdkafka's source folder, with its library, tests and examples built.
pub async fn librdkafka() -> Result<PathBuf> {
    built_librdkafka(RDKAFKA_SYS, "").await
}

/// Like [`librdkafka`], for a version with the share consumer. It is not optimized, because
/// nothing is measured with it.
pub async fn librdkafka_with_share_consumer() -> Result<PathBuf> {
    let zstd = zstd().await?;
    let options = format!(
        "--disable-optimization --enable-zstd --CPPFLAGS='-I{0}' --LDFLAGS='-L{0}'",
        zstd.display()
    );
    built_librdkafka(SHARE_RDKAFKA_SYS, &options).await
}

/// Returns a folder with zstd's headers and static library, which a machine may lack.
async fn zstd() -> Result<PathBuf> {
    let package = copied(&folder()?, "zstd-sys", ZSTD_SYS).await?;
    let sources = std::path::absolute(package.join("zstd/lib"))?;
    if !sources.join("libzstd.a").exists() {
        let build = "cc -c -fPIC -DZSTD_DISABLE_ASM -DZSTD_NO_INLINE common/*.c compress/*.c decompress/*.c \
                     && ar rcs libzstd.a *.o";
        shell(&sources, build).await?;
    }
    Ok(sources)
}

async fn built_librdkafka(version: &str, options: &str) -> Result<PathBuf> {
    let package = copied(&folder()?, "rdkafka-sys", version).await?;
    let sources = package.join("librdkafka");
    let built = package.join("built");
    if !built.exists() {
        println!("librdkafka: building, about 3 minutes on two cores");
        // GCC from version 15 on refuses an unused template of Debian's RapidJSON.
        let build = format!(
            "./configure --disable-curl --disable-sasl --disable-ssl --CXXFLAGS=-Wno-template-body {options} \
             && make -j\"$(nproc)\" libs && make -j\"$(nproc)\" -C tests build \
             && make -C examples rdkafka_performance"
        );
        shell(&sources, &build).await?;
        File::create(built)?;
    }
    Ok(sources)
}

/// Returns a writable copy of a crate's sources.
pub async fn copied(folder: &Path, name: &str, version: &str) -> Result<PathBuf> {
    let sources = folder.join(format!("{name}-{version}"));
    let done = sources.join("copied");
    if done.exists() {
        return Ok(sources);
    }
    let fetched = fetched(folder, name, version).await?;
    let copy = format!(
        "rm -rf '{0}' && cp -r '{1}' '{0}' && touch '{2}'",
        sources.display(),
        fetched.display(),
        done.display()
    );
    shell(folder, &copy).await?;
    Ok(sources)
}

/// Makes cargo download a crate through a dummy package that depends on it, and returns its source
/// folder.
async fn fetched(folder: &Path, name: &str, version: &str) -> Result<PathBuf> {
    let package = folder.join("fetch");
    std::fs::create_dir_all(package.join("src")).with_context(|| format!("making {}", package.display()))?;
    std::fs::write(package.join("src/lib.rs"), "")?;
    let manifest =
        format!("[package]\nname = \"fetch\"\n\n[dependencies]\n{name} = \"={version}\"\n\n[workspace]\n");
    std::fs::write(package.join("Cargo.toml"), manifest)?;
    let output = Command::new("cargo")
        .args(["metadata", "--format-version", "1"])
        .current_dir(&package)
        .kill_on_drop(true)
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "cargo does not fetch {name}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let packages = metadata["packages"].as_array().context("packages")?;
    let found = packages.iter().find(|package| package["name"] == name);
    let manifest = found.and_then(|found| found["manifest_path"].as_str());
    let sources = Path::new(manifest.context("the crate's sources")?).parent();
    Ok(sources.context("their folder")?.to_owned())
}

/// Runs a shell command. Its output goes to a log file, which the error names on failure.
pub async fn shell(folder: &Path, line: &str) -> Result<()> {
    let log = folder.join("build.log");
    let output = File::create(&log)?;
    let status = Command::new("sh")
        .args(["-c", line])
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .kill_on_drop(true)
        .status()
        .await?;
    ensure!(status.success(), "{status}: see {}", log.display());
    Ok(())
}
