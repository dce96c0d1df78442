//! Our scripts for Kafka's Node clients, installed beside the packages that they import.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::sources;

/// Returns a folder with the scripts of `clients/node` and their packages. npm runs again only if
/// `package.json` has changed.
pub async fn scripts() -> Result<PathBuf> {
    let folder = sources::folder()?.join("node");
    std::fs::create_dir_all(&folder)?;
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/node"))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            std::fs::copy(entry.path(), folder.join(entry.file_name()))?;
        }
    }
    let install = "cmp -s package.json installed.json || { \
                   npm install --ignore-scripts --omit=optional --no-audit --no-fund \
                   && cp package.json installed.json; }";
    sources::shell(&folder, install).await?;
    Ok(folder)
}
