//! `javac -Xlint` for Java.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::files::{Files, Report, by_folder, libraries_name};
use crate::run::{build_folder, run};
use crate::{prerequisites, sizes, tools};

/// The libraries of all Java in `tests/`. The profile `kafka` has the clients too.
const TESTS_POM: &str = "tests/clients/java/pom.xml";

pub(super) fn check(files: &Files) -> Result<()> {
    prerequisites::for_java()?;
    let classes = std::path::absolute(build_folder().join("tools/classes"))?;
    for (folder, sources) in by_folder(files.checked.iter().copied()) {
        let pom = files
            .nearest(folder, "pom.xml")
            .or_else(|| folder.starts_with("tests").then(|| TESTS_POM.into()));
        // The root of a file's packages is one of the folders above it.
        let mut roots: Vec<PathBuf> = folder.ancestors().map(Path::to_path_buf).collect();
        roots.extend(pom.iter().map(|pom| pom.with_file_name("src/main/java")));
        let mut javac = files.command("javac");
        // The lint `path` is about missing folders, and about the manifests of libraries.
        javac
            .args([
                "-J-XX:TieredStopAtLevel=1",
                "-Xlint:all,-path",
                "-Xmaxwarns",
                "10000",
            ])
            .args([
                "--release",
                prerequisites::JDK.version,
                "-encoding",
                "UTF-8",
                "-proc:none",
                "-implicit:none",
                "-d",
            ])
            .arg(&classes)
            .arg("-sourcepath")
            .arg(std::env::join_paths(roots)?);
        if let Some(pom) = pom {
            let jars = jars(files, &pom)?;
            let paths = std::env::join_paths([jars.join("*"), jars.join("classes")])?;
            javac.arg("-classpath").arg(paths);
        }
        // `-Werror` would also count the warnings in exempt files.
        let report = Report::of("javac", javac.args(sources))?;
        report.require_success()?;
        report.require_none_outside(files.exempt, Path::new(""))?;
    }
    Ok(())
}

/// Returns a folder with the libraries that `pom` lists. If the pom generates stubs from the
/// `.proto` files, their classes are in its folder `classes`.
fn jars(files: &Files, pom: &Path) -> Result<PathBuf> {
    let mut pins = tools::read(&files.root.join(pom))?;
    let has_stubs = pins.contains("protobuf-maven-plugin");
    if has_stubs {
        for file in sizes::files("proto/tidelog/v1/*")? {
            pins += &tools::read(&files.root.join(file))?;
        }
    }
    tools::installed(&libraries_name(pom), &pins, |folder| {
        let mut maven = files.command("mvn");
        maven
            .args(["--batch-mode", "--quiet", "--file"])
            .arg(pom)
            .args((pom == Path::new(TESTS_POM)).then_some("--activate-profiles=kafka"))
            .arg(format!("-Dbuild.folder={}", folder.display()))
            .args(has_stubs.then_some("compile"))
            .arg("dependency:copy-dependencies")
            .arg(format!("-DoutputDirectory={}", folder.display()));
        run(maven, &format!("fetching the libraries of {}", pom.display()))
    })
}
