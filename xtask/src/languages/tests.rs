//! Checks small checkouts.

mod interop;

use super::*;

/// A temporary folder with files. Those named `old` are exempt.
struct Checkout {
    root: PathBuf,
    files: Vec<PathBuf>,
}

impl Checkout {
    fn new(name: &str) -> Self {
        let root = std::env::temp_dir().join(format!("tidelog-xtask-{name}-{}", std::process::id()));
        Self {
            root,
            files: Vec::new(),
        }
    }

    fn write(&mut self, file: &str, text: &str) -> &mut Self {
        let path = self.root.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
        self.files.retain(|known| known != Path::new(file));
        self.files.push(file.into());
        self
    }

    fn check(&self) -> Result<()> {
        let is_old = |file: &&PathBuf| file.file_stem().unwrap().eq_ignore_ascii_case("old");
        let exempt: Vec<_> = self.files.iter().filter(is_old).cloned().collect();
        check_files(&self.root, &self.files, &exempt)
    }

    #[track_caller]
    fn fails_with(&self, expected: &str) {
        let text = self.check().unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
        assert!(!text.to_lowercase().contains("old."), "{text}");
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.root);
    }
}

#[test]
fn exempt_file_that_is_gone_is_reported() {
    let error = check_files(Path::new("."), &[], &["a/old.py".into()]).unwrap_err();
    assert!(error.to_string().starts_with("a/old.py is gone"), "{error}");
}

#[test]
fn tool_that_fails_without_findings_is_reported() {
    let report = files::Report::of("false", &mut std::process::Command::new("false")).unwrap();
    assert!(report.require_none_outside(&[], Path::new("")).is_err());
}
