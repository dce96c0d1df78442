//! Apache Kafka's jars, which Maven fetches once, and JVMs that run them.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::checkout;

/// JVM options for a quick start and little CPU. They lower throughput: do not measure with them.
pub const QUICK: &[&str] = &["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"];

/// A JVM's class path.
#[derive(Debug, Clone)]
pub struct ClassPath(OsString);

impl ClassPath {
    /// Returns the class path of Kafka's broker, clients, tools and Streams. The jars are kept in
    /// `scratch`.
    pub fn kafka(scratch: &Path) -> Result<Self> {
        Self::fetch(scratch, "kafka")
    }

    /// Like [`Self::kafka`], with its tiered storage in a directory.
    pub fn tiered_kafka(scratch: &Path) -> Result<Self> {
        Self::fetch(scratch, "kafka,tiered")
    }

    /// Returns the class path of Kafka's clients only, which are a much smaller download. The jars
    /// are kept in `scratch`.
    pub fn clients(scratch: &Path) -> Result<Self> {
        Self::fetch(scratch, "clients")
    }

    /// Returns the class path of MirrorMaker 2. The jars are kept in `scratch`.
    pub fn mirror_maker(scratch: &Path) -> Result<Self> {
        Self::fetch(scratch, "mirror-maker")
    }

    /// Returns the class path of mock-oauth2-server. The jars are kept in `scratch`.
    pub fn provider(scratch: &Path) -> Result<Self> {
        Self::fetch(scratch, "provider")
    }

    /// Returns the class path of a Maven project's dependencies. The jars are kept in `jars`.
    pub fn of_project(pom: &Path, jars: &Path) -> Result<Self> {
        Self::copy_dependencies(pom, &[], jars)
    }

    /// Lets Maven build a project in `folder`, and returns its class path. The pom must take the
    /// property `build.folder`.
    pub fn of_built_project(pom: &Path, folder: &Path) -> Result<Self> {
        let output = Command::new("mvn")
            .args(["--batch-mode", "--quiet", "--file"])
            .arg(pom)
            .arg(format!("-Dbuild.folder={}", folder.display()))
            .args(["compile", "dependency:copy-dependencies"])
            .output()
            .context("running mvn")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "building {}: {printed}", pom.display());
        let parts = [folder.join("classes"), folder.join("dependency/*")];
        Ok(Self(std::env::join_paths(parts)?))
    }

    /// Compiles the Java files of the folder `sources` into the folder `classes`, unless they are
    /// unchanged, and adds that to the class path.
    pub fn with_compiled(mut self, sources: &Path, classes: &Path) -> Result<Self> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(sources).with_context(|| format!("reading {}", sources.display()))? {
            files.push(entry?.path());
        }
        files.retain(|file| file.extension().is_some_and(|extension| extension == "java"));
        files.sort();
        let mut javac = Command::new("javac");
        javac.args(QUICK.iter().map(|option| format!("-J{option}")));
        javac
            .args(["-proc:none", "-encoding", "UTF-8", "-cp"])
            .arg(&self.0);
        javac.arg("-d").arg(classes).args(&files);
        files.push(pom());
        make(classes, &files, &mut javac)?;
        self.0.push(":");
        self.0.push(classes);
        Ok(self)
    }

    /// Returns a `java` command with this class path and these JVM options. The caller adds the
    /// main class.
    pub fn java(&self, options: &[&str]) -> Command {
        let logging = programs().join("log4j2.properties");
        let mut java = Command::new("java");
        java.args(options)
            // Otherwise the JVM warns when Kafka's codecs load their libraries.
            .arg("--enable-native-access=ALL-UNNAMED")
            .arg(format!("-Dlog4j2.configurationFile={}", logging.display()))
            .arg("-cp")
            .arg(&self.0)
            .stdin(Stdio::null());
        java
    }

    fn fetch(scratch: &Path, profile: &str) -> Result<Self> {
        let jars = scratch.join(format!("jars-{profile}"));
        Self::copy_dependencies(&pom(), &["--activate-profiles", profile], &jars)
    }

    fn copy_dependencies(pom: &Path, arguments: &[&str], jars: &Path) -> Result<Self> {
        let jars = std::path::absolute(jars)?;
        let mut maven = Command::new("mvn");
        let options = std::env::var("MAVEN_OPTS").unwrap_or_default();
        maven
            .env("MAVEN_OPTS", format!("-XX:TieredStopAtLevel=1 {options}"))
            .args(["--batch-mode", "--quiet"])
            .args(arguments)
            .arg("--file")
            .arg(pom)
            .arg("dependency:copy-dependencies")
            .arg(format!("-DoutputDirectory={}", jars.display()));
        make(&jars, &[pom.to_owned()], &mut maven)?;
        Ok(Self(jars.join("*").into()))
    }
}

/// Returns the folder of the pom, which pins the versions.
pub fn programs() -> PathBuf {
    checkout::path("tests/clients/java")
}

fn pom() -> PathBuf {
    programs().join("pom.xml")
}

/// Runs a command that fills `folder`, unless it has done so from the same inputs.
fn make(folder: &Path, inputs: &[PathBuf], command: &mut Command) -> Result<()> {
    let inputs = inputs.iter().map(std::fs::read_to_string);
    let wanted = inputs.collect::<Result<String, _>>()?;
    std::fs::create_dir_all(folder)?;
    // Tests run concurrently, each in its own process.
    let one_at_a_time = File::create(folder.with_extension("lock"))?;
    one_at_a_time.lock()?;
    let made_from = folder.join("made-from.txt");
    if std::fs::read_to_string(&made_from).is_ok_and(|text| text == wanted) {
        return Ok(());
    }
    std::fs::remove_dir_all(folder)?;
    std::fs::create_dir_all(folder)?;
    let program = command.get_program().display().to_string();
    eprintln!("{program}: making {}", folder.display());
    let output = command.output().with_context(|| format!("running {program}"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(std::fs::write(made_from, wanted)?)
}
