//! The languages of the tests and linters, at the versions that the project's files need. The
//! distributions' packages are older, so a missing one is named instead of installed.

use std::process::{Command, Stdio};

use anyhow::{Result, bail};

/// A language's tool, and its oldest version that works.
pub(crate) struct Toolchain {
    name: &'static str,
    pub(crate) version: &'static str,
    pub(crate) program: &'static str,
    /// The arguments with which the program prints its version.
    arguments: &'static [&'static str],
    source: &'static str,
}

pub(crate) const PYTHON: Toolchain = Toolchain {
    name: "Python",
    version: "3.15",
    program: "python3.15",
    // Debian has these two modules in a package of their own.
    arguments: &["-c", "import ensurepip, sys, venv; print(sys.version)"],
    source: "https://www.python.org/downloads/",
};

/// The Python of the folders whose `.python-version` names it.
pub(super) const OLDER_PYTHON: Toolchain = Toolchain {
    version: "3.14",
    program: "python3.14",
    ..PYTHON
};

pub(super) const GO: Toolchain = Toolchain {
    name: "Go",
    version: "1.27",
    program: "go",
    arguments: &["version"],
    source: "https://go.dev/dl/",
};

pub(crate) const JDK: Toolchain = Toolchain {
    name: "JDK",
    version: "25",
    program: "javac",
    arguments: &["--version"],
    source: "https://adoptium.net/",
};

pub(super) const MAVEN: Toolchain = Toolchain {
    name: "Maven",
    version: "3.10",
    program: "mvn",
    arguments: &["--batch-mode", "--version"],
    source: "https://maven.apache.org/download.cgi",
};

pub(super) const NODE: Toolchain = Toolchain {
    name: "Node.js",
    version: "26",
    program: "node",
    arguments: &["--version"],
    source: "https://nodejs.org/en/download",
};

/// Fails with every toolchain that is missing or too old.
pub(super) fn require(all: &[Toolchain]) -> Result<()> {
    let faults = all.iter().filter_map(|one| one.fault(one.output().as_deref()));
    let faults: Vec<String> = faults.collect();
    if faults.is_empty() {
        return Ok(());
    }
    bail!("{}", faults.join("\n"))
}

impl Toolchain {
    fn output(&self) -> Option<String> {
        let mut program = Command::new(self.program);
        let output = program.args(self.arguments).stdin(Stdio::null()).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        output.status.success().then(|| text.into_owned())
    }

    /// Returns the message for a program that has printed `output`, unless its version is enough.
    fn fault(&self, output: Option<&str>) -> Option<String> {
        let Self {
            name,
            version,
            program,
            source,
            ..
        } = self;
        let found = match output.and_then(first_version) {
            Some(found) if numbers(found) >= numbers(version) => return None,
            Some(found) => format!("is version {found}"),
            None => "does not run".to_owned(),
        };
        Some(format!(
            "{name} {version} is missing, because `{program}` {found}; install it from {source} and put it \
             first on the path"
        ))
    }
}

fn first_version(output: &str) -> Option<&str> {
    let mut runs = output.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    runs.find(|run| run.starts_with(|letter: char| letter.is_ascii_digit()))
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|part| part.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::workspace_root;

    #[test]
    fn versions_are_compared_as_numbers() {
        for (toolchain, enough, older) in [
            (GO, "go version go1.27rc1 linux/amd64", "go version go1.9.8"),
            (JDK, "javac 25", "javac 17.0.16"),
            (MAVEN, "Apache Maven 4.0.0 (3a)", "Apache Maven 3.9.11 (4b)"),
            (NODE, "v26.15.1", "v20.19.5"),
        ] {
            assert_eq!(toolchain.fault(Some(enough)), None);
            assert!(toolchain.fault(Some(older)).is_some(), "{older}");
        }
    }

    #[test]
    fn message_names_both_versions_and_the_source() {
        let message = NODE.fault(Some("v20.19.5\n")).unwrap();
        let start = "Node.js 26 is missing, because `node` is version 20.19.5; install it from https://";
        assert!(message.starts_with(start), "{message}");
        assert!(PYTHON.fault(None).unwrap().contains("`python3.15` does not run"));
    }

    #[test]
    fn pythons_are_those_of_the_version_files() {
        for (folder, python) in [("", PYTHON), ("tests/clients/kafka", OLDER_PYTHON)] {
            let file = workspace_root().join(folder).join(".python-version");
            assert_eq!(std::fs::read_to_string(file).unwrap().trim(), python.version);
        }
    }
}
