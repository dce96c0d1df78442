//! gofmt and `go vet` for Go.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::files::{Files, Report, by_folder, libraries_name};
use crate::run::run;
use crate::{prerequisites, tools};

/// A script beside `go.mod`, which generates packages from the `.proto` files.
const GENERATE: &str = "generate.sh";

pub(super) fn check(files: &Files) -> Result<()> {
    prerequisites::for_go()?;
    let mut format = Report::of("gofmt", files.command("gofmt").arg("-d").args(&files.checked))?;
    // Some versions of gofmt succeed even if they print differences.
    format.is_success &= format.text.is_empty();
    format.require_success()?;

    for (folder, sources) in by_folder(files.checked.iter().copied()) {
        let module = files.nearest(folder, "go.mod");
        let module =
            module.with_context(|| format!("{} is in no Go module: add a go.mod", folder.display()))?;
        // Go completes this copy and writes its checksums beside it, so the checkout stays clean.
        let pins = tools::read(&files.root.join(&module))?;
        let copy = tools::installed(&libraries_name(&module), &pins, |copy| {
            Ok(std::fs::write(copy.join("go.mod"), &pins)?)
        })?;
        let mut vet = files.command("go");
        vet.args(["vet", "-mod=mod"]);
        if files.root.join(folder).join(GENERATE).exists() {
            vet.current_dir(with_stubs(files, folder, &sources, copy)?);
        } else {
            vet.current_dir(files.root.join(folder));
            vet.arg("-modfile").arg(copy.join("go.mod"));
        }
        let report = Report::of("go vet", &mut vet)?;
        report
            .require_none_outside(files.exempt, folder)
            .with_context(|| format!("in {}", folder.display()))?;
    }
    Ok(())
}

/// Copies a module's sources beside the copy of its `go.mod`, and generates its stubs there.
fn with_stubs(files: &Files, folder: &Path, sources: &[&Path], copy: PathBuf) -> Result<PathBuf> {
    prerequisites::for_stubs()?;
    for entry in std::fs::read_dir(&copy)? {
        let path = entry?.path();
        if path.extension() == Some("go".as_ref()) {
            std::fs::remove_file(path)?;
        }
    }
    for source in sources {
        std::fs::copy(files.root.join(source), copy.join(source.strip_prefix(folder)?))?;
    }
    let mut generate = Command::new("sh");
    generate
        .arg(files.root.join(folder).join(GENERATE))
        .arg(files.root.join("proto"))
        .current_dir(&copy);
    run(generate, &format!("generating the stubs of {}", folder.display()))?;
    Ok(copy)
}
