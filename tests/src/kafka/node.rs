//! Our scripts for Kafka's Node clients, installed beside the packages that they import.

use std::path::PathBuf;

use anyhow::Result;

use crate::checkout;

use super::sources;

/// Returns a folder with the scripts of `clients/node` and their packages. npm runs again only if
/// `package.json` has changed.
pub async fn scripts() -> Result<PathBuf> {
    install("clients/node", sources::folder()?.join("node")).await
}

/// Copies the scripts of one of this package's folders to `folder`, and installs their packages.
pub async fn install(source: &str, folder: PathBuf) -> Result<PathBuf> {
    std::fs::create_dir_all(&folder)?;
    let one_at_a_time = std::fs::File::create(folder.with_extension("lock"))?;
    one_at_a_time.lock()?;
    for entry in std::fs::read_dir(checkout::path("tests").join(source))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            // Another test may be running the script, so it is replaced in one step.
            std::fs::copy(entry.path(), folder.join("partial"))?;
            std::fs::rename(folder.join("partial"), folder.join(entry.file_name()))?;
        }
    }
    let install = "cmp -s package.json installed.json || { \
                   npm install --ignore-scripts --omit=optional --no-audit --no-fund \
                   && cp package.json installed.json; }";
    sources::shell(&folder, install).await?;
    Ok(folder)
}
