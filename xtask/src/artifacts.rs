//! `cargo xtask release`: all files of a release, made from one program, with their checksums.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::package::VERSION;
use crate::run::{Binaries, ProgramArgs, absolute, build_folder, output_of, run};
use crate::{image, package, sizes, tools};

const CHART: &str = "deploy/helm/tidelog";
const CHECKSUMS: &str = "SHA256SUMS";
/// The line of the chart's values that names the image of a checkout.
const LOCAL_IMAGE: &str = "\nimage: tidelog:local\n";

#[derive(Args)]
pub(crate) struct ReleaseArgs {
    /// The folder for the files, by default target/packages/VERSION
    #[arg(long, value_name = "DIR", value_parser = absolute)]
    to: Option<PathBuf>,
    #[command(flatten)]
    program: ProgramArgs,
}

pub(crate) fn release(args: &ReleaseArgs) -> Result<()> {
    // These checks come before the long build.
    check_sources(Path::new("."), VERSION)?;
    package::require_dpkg()?;
    image::require_host()?;
    if output_of("git", &["status", "--porcelain"]).is_ok_and(|changes| !changes.is_empty()) {
        eprintln!("warning: the checkout has changes that are not committed, and the release gets them");
    }
    let built = args.program.binaries()?;
    let found = output_of(&built.binary("tidelog")?.to_string_lossy(), &["--version"])?;
    ensure!(
        found.split_whitespace().take(2).eq(["tidelog", VERSION]),
        "the program is \"{}\", not tidelog {VERSION}",
        found.trim()
    );

    let default = || build_folder().join("packages").join(VERSION);
    let folder = args.to.clone().unwrap_or_else(default);
    let tag = format!("tidelog:{VERSION}");
    let mut files = package::make(&built, &folder)?.to_vec();
    files.push(saved_image(&built, &tag, &folder)?);
    files.push(chart(&tag, built.folder(), &folder)?);
    files.push(checksums(&files, &folder)?);
    for file in files {
        println!("{}", file.display());
    }
    Ok(())
}

/// Fails unless the chart and the changelog of the checkout at `root` name this version.
fn check_sources(root: &Path, version: &str) -> Result<()> {
    let chart = tools::read(&root.join(CHART).join("Chart.yaml"))?;
    for key in ["version", "appVersion"] {
        let wanted = format!("{key}: {version}");
        ensure!(
            chart.lines().any(|line| line == wanted),
            "{CHART}/Chart.yaml lacks the line \"{wanted}\""
        );
    }
    let heading = format!("## {version}");
    let changelog = tools::read(&root.join("CHANGELOG.md"))?;
    ensure!(
        changelog.lines().any(|line| line == heading),
        "CHANGELOG.md lacks the heading \"{heading}\""
    );
    Ok(())
}

/// Builds the image, and returns an archive for `docker load`.
fn saved_image(built: &Binaries, tag: &str, folder: &Path) -> Result<PathBuf> {
    image::make(built, tag)?;
    let saved = built.folder().join("image.tar");
    let mut save = Command::new("docker");
    save.args(["save", "--output"]).arg(&saved).arg(tag);
    run(save, "docker save")?;
    let file = folder.join(format!(
        "tidelog-{VERSION}-{}-image.tar.gz",
        std::env::consts::ARCH
    ));
    let mut gzip = Command::new("gzip");
    gzip.args(["--no-name", "--stdout"])
        .arg(&saved)
        .stdout(create(&file)?);
    run(gzip, "gzip")?;
    Ok(file)
}

/// Packs the chart as `helm package` does. Its default image becomes the release's.
fn chart(tag: &str, work: &Path, folder: &Path) -> Result<PathBuf> {
    let root = work.join("chart");
    let mut names = Vec::new();
    for file in sizes::files(&format!("{CHART}/*"))? {
        let name = Path::new("tidelog").join(file.strip_prefix(CHART)?);
        package::install(&file, &root.join(&name), "644")?;
        names.push(name);
    }
    let values = root.join("tidelog/values.yaml");
    fs::write(&values, with_image(&tools::read(&values)?, tag)?)?;
    let file = folder.join(format!("tidelog-{VERSION}.tgz"));
    let mut pack = Command::new("tar");
    pack.args(["--owner=0", "--group=0", "-czf"]).arg(&file);
    pack.arg("-C").arg(&root).args(names);
    run(pack, "packing the chart")?;
    Ok(file)
}

fn with_image(values: &str, tag: &str) -> Result<String> {
    ensure!(
        values.contains(LOCAL_IMAGE),
        "{CHART}/values.yaml lacks the line \"{}\"",
        LOCAL_IMAGE.trim()
    );
    Ok(values.replace(LOCAL_IMAGE, &format!("\nimage: {tag}\n")))
}

/// Writes the list that `sha256sum --check` reads within the folder.
fn checksums(files: &[PathBuf], folder: &Path) -> Result<PathBuf> {
    let list = folder.join(CHECKSUMS);
    let mut sum = Command::new("sha256sum");
    sum.args(files.iter().filter_map(|file| file.file_name()))
        .current_dir(folder)
        .stdout(create(&list)?);
    run(sum, "sha256sum")?;
    Ok(list)
}

fn create(file: &Path) -> Result<File> {
    File::create(file).with_context(|| format!("creating {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::workspace_root;

    #[test]
    fn chart_and_changelog_name_this_version_only() {
        check_sources(&workspace_root(), VERSION).unwrap();
        let error = check_sources(&workspace_root(), "0.0.7").unwrap_err();
        assert!(error.to_string().contains("version: 0.0.7"), "{error}");
    }

    #[test]
    fn packed_chart_names_image_of_release() {
        let values = tools::read(&workspace_root().join(CHART).join("values.yaml")).unwrap();
        let packed = with_image(&values, "tidelog:7").unwrap();
        assert!(packed.contains("\nimage: tidelog:7\n"));
        assert!(with_image(&packed, "tidelog:8").is_err());
    }
}
