//! Python environments with the client programs' dependencies, installed once for all tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::checkout;

/// Returns the folder of the programs that speak gRPC.
pub fn programs() -> PathBuf {
    checkout::path("tests/clients/python")
}

/// Returns the folder of the program that runs Kafka's client libraries.
pub fn kafka_programs() -> PathBuf {
    checkout::path("tests/clients/kafka")
}

/// Returns the folder in which this package's programs keep their environments. `cargo xtask`
/// passes it in `TIDELOG_SCRATCH`.
pub fn scratch() -> Result<PathBuf> {
    let folder = std::env::var_os("TIDELOG_SCRATCH").map(PathBuf::from);
    folder.context("TIDELOG_SCRATCH is not set: run this by `cargo xtask`, or name a folder in it")
}

/// Returns an interpreter with Kafka's client libraries, in the versions of a requirements file in
/// [`kafka_programs`].
pub fn with_kafka_libraries(scratch: &Path, requirements: &str) -> Result<PathBuf> {
    let made = environment(scratch, &kafka_programs().join(requirements))?;
    Ok(made.join("bin/python"))
}

/// Returns a virtual environment with the packages of a requirements file; its interpreter is
/// `bin/python`. It is created and cached in `scratch`, for which tests pass `CARGO_TARGET_TMPDIR`.
///
/// The nearest `.python-version` names the Python. If a `.pth` file has the requirements file's
/// name, the interpreter runs it at each start.
pub fn environment(scratch: &Path, requirements: &Path) -> Result<PathBuf> {
    let name = [
        requirements.parent().and_then(Path::file_name),
        requirements.file_stem(),
    ];
    let name: Vec<_> = name
        .into_iter()
        .flatten()
        .map(|part| part.to_string_lossy())
        .collect();
    let folder = scratch.join(name.join("-"));
    let python = interpreter(requirements)?;
    let startup = std::fs::read_to_string(requirements.with_extension("pth")).unwrap_or_default();
    let wanted = format!("{python}\n{startup}{}", std::fs::read_to_string(requirements)?);
    let installed = folder.join("installed.txt");
    std::fs::create_dir_all(scratch)?;
    // Tests run concurrently in separate processes, and only one may create the environment.
    let one_at_a_time = std::fs::File::create(folder.with_extension("lock"))?;
    one_at_a_time.lock()?;
    if std::fs::read_to_string(&installed).is_ok_and(|text| text == wanted) {
        return Ok(folder);
    }
    run(Command::new(&python).args(["-m", "venv", "--clear"]).arg(&folder))?;
    run(Command::new(folder.join("bin/python"))
        .args(["-m", "pip", "install", "--quiet", "--no-compile", "-r"])
        .arg(requirements))?;
    let packages = folder.join("lib").join(python).join("site-packages");
    std::fs::write(packages.join("startup.pth"), startup)?;
    std::fs::write(installed, wanted)?;
    Ok(folder)
}

/// Returns the name of the Python for a requirements file, such as `python3.15`.
fn interpreter(requirements: &Path) -> Result<String> {
    let mut folders = requirements.ancestors();
    let version = folders.find_map(|folder| std::fs::read_to_string(folder.join(".python-version")).ok());
    let version = version.with_context(|| format!("{} has no .python-version", requirements.display()))?;
    Ok(format!("python{}", version.trim()))
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
