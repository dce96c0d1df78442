//! Installs the checks' tools and libraries in the build folder, at their pinned versions.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::prerequisites::{self, PYTHON};
use crate::run::{build_folder, output_of, run, workspace_root};

/// The folder of the files that pin the linters' versions.
const PINS: &str = "xtask/linters";

/// Returns the folder `name` among the tools. `install` fills it, unless that has already succeeded
/// for the same `pins`.
pub(crate) fn installed(
    name: &str,
    pins: &str,
    install: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let tools = std::path::absolute(build_folder().join("tools"))?;
    std::fs::create_dir_all(&tools).with_context(|| format!("creating {}", tools.display()))?;
    // Tests install side by side, and so may checkouts that share a build folder.
    let lock = File::create(tools.join(format!("{name}.lock")))?;
    lock.lock()?;
    let folder = tools.join(name);
    let stamp = folder.join("installed");
    if std::fs::read_to_string(&stamp).is_ok_and(|known| known == pins) {
        return Ok(folder);
    }
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("deleting {}", folder.display()))?;
    }
    std::fs::create_dir(&folder)?;
    eprintln!("installing {}", folder.display());
    install(&folder)?;
    std::fs::write(stamp, pins)?;
    Ok(folder)
}

/// Returns the path of a program from npm: `biome` or `tsc`.
pub(crate) fn from_npm(program: &str) -> Result<PathBuf> {
    Ok(linter_modules()?.join(".bin").join(program))
}

/// Returns the folder `node_modules` of the linters.
pub(crate) fn linter_modules() -> Result<PathBuf> {
    prerequisites::for_javascript()?;
    let pins = read(&workspace_root().join(PINS).join("package.json"))?;
    Ok(npm_modules("npm", &pins)?.join("node_modules"))
}

/// Returns the folder `name` among the tools, with the modules of the `package.json` in `pins`.
pub(crate) fn npm_modules(name: &str, pins: &str) -> Result<PathBuf> {
    installed(name, pins, |folder| {
        std::fs::write(folder.join("package.json"), pins)?;
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--ignore-scripts",
            "--no-audit",
            "--no-fund",
            "--loglevel=error",
        ])
        .current_dir(folder);
        run(npm, "npm install")
    })
}

/// Returns the path of a program from PyPI: `ruff`, `mypy` or `pip`.
pub(crate) fn from_pypi(program: &str) -> Result<PathBuf> {
    prerequisites::for_python()?;
    let requirements = workspace_root().join(PINS).join("requirements.txt");
    let folder = installed("pypi", &python_pins(&requirements)?, |folder| {
        let mut venv = Command::new(PYTHON.program);
        venv.args(["-m", "venv"]).arg(folder);
        run(venv, "python -m venv")?;
        pip_install(Command::new(folder.join("bin/pip")), &requirements)
    })?;
    Ok(folder.join("bin").join(program))
}

/// Returns the pins of a virtual environment, which has to be made again for another Python.
pub(crate) fn python_pins(requirements: &Path) -> Result<String> {
    Ok(format!("{}\n{}", PYTHON.program, read(requirements)?))
}

/// Returns a program from `PATH` if it has this version, and otherwise conda-forge's build.
/// `by_hand` says how to install it without micromamba.
pub(crate) fn from_conda(program: &str, version: &str, by_hand: &str) -> Result<PathBuf> {
    let on_path = output_of(program, &["--version"]);
    if on_path.is_ok_and(|text| text.split_whitespace().any(|word| word == version)) {
        return Ok(program.into());
    }
    let missing = format!("{program} {version} is missing; {by_hand}");
    let folder = installed(program, version, |folder| {
        ensure!(prerequisites::runs("micromamba"), "{missing}");
        let mut micromamba = Command::new("micromamba");
        micromamba
            .args(["create", "--yes", "--quiet", "--override-channels"])
            .args(["--channel", "conda-forge", "--prefix"])
            .arg(folder.join("conda"))
            .arg(format!("{program}=={version}"));
        run(micromamba, "micromamba create").context(missing)
    })?;
    Ok(folder.join("conda/bin").join(program))
}

pub(crate) fn pip_install(mut pip: Command, requirements: &Path) -> Result<()> {
    pip.args([
        "install",
        "--quiet",
        "--no-compile",
        "--disable-pip-version-check",
        "--requirement",
    ])
    .arg(requirements);
    run(
        pip,
        &format!("pip install --requirement {}", requirements.display()),
    )
}

pub(crate) fn read(file: &Path) -> Result<String> {
    std::fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))
}
