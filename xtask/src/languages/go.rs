//! gofmt and `go vet` for Go.

use anyhow::{Context, Result};

use super::files::{Files, Report, by_folder, libraries_name};
use crate::{prerequisites, tools};

pub(super) fn check(files: &Files) -> Result<()> {
    prerequisites::for_go()?;
    let mut format = Report::of("gofmt", files.command("gofmt").arg("-d").args(&files.checked))?;
    // Some versions of gofmt succeed even if they print differences.
    format.is_success &= format.text.is_empty();
    format.require_success()?;

    for folder in by_folder(files.checked.iter().copied()).into_keys() {
        let module = files.nearest(folder, "go.mod");
        let module =
            module.with_context(|| format!("{} is in no Go module: add a go.mod", folder.display()))?;
        // Go completes this copy and writes its checksums beside it, so the checkout stays clean.
        let pins = tools::read(&files.root.join(&module))?;
        let copy = tools::installed(&libraries_name(&module), &pins, |copy| {
            Ok(std::fs::write(copy.join("go.mod"), &pins)?)
        })?;
        let mut vet = files.command("go");
        vet.current_dir(files.root.join(folder))
            .args(["vet", "-mod=mod", "-modfile"])
            .arg(copy.join("go.mod"));
        let report = Report::of("go vet", &mut vet)?;
        report
            .require_none_outside(files.exempt, folder)
            .with_context(|| format!("in {}", folder.display()))?;
    }
    Ok(())
}
