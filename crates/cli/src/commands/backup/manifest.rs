//! The list of a backup's files, with their checksums.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::pace::Pace;

pub(in crate::commands) const FILE: &str = "backup.json";
const CHUNK_BYTES: usize = 1024 * 1024;
/// A copy is synced after so many bytes. One large sync would hold up a broker on the same disk.
const SYNC_BYTES: u64 = 32 * 1024 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::commands) struct Manifest {
    pub(super) cluster_id: String,
    pub(super) broker_id: u32,
    /// Milliseconds since 1970.
    pub(in crate::commands) began_ms: i64,
    pub(super) files: BTreeMap<PathBuf, Content>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Content {
    pub(super) bytes: u64,
    crc32c: u32,
}

impl Manifest {
    /// Returns `None` if `folder` is no backup.
    pub(in crate::commands) fn read(folder: &Path) -> Result<Option<Self>> {
        let path = folder.join(FILE);
        let what = || format!("reading {}", path.display());
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.with_context(what)?).with_context(what),
        }
    }

    /// Fails unless `folder` has every file unchanged.
    pub(in crate::commands) fn check(&self, folder: &Path, pace: &mut Pace) -> Result<()> {
        pace.begin("checking", self.files.values().map(|content| content.bytes).sum());
        for (name, content) in &self.files {
            let path = folder.join(name);
            ensure!(
                path.exists() && Content::of(&path, u64::MAX, None, pace)? == *content,
                "{} is missing or differs from the backup's list; copy the backup again",
                path.display()
            );
        }
        Ok(())
    }
}

impl Content {
    /// Reads up to `max_bytes` of a file, and durably copies them to the new file `copy`.
    pub(super) fn of(path: &Path, max_bytes: u64, copy: Option<&Path>, pace: &mut Pace) -> Result<Self> {
        let mut read = || -> std::io::Result<Self> {
            let (mut source, mut target) = (
                File::open(path)?.take(max_bytes),
                copy.map(File::create_new).transpose()?,
            );
            let (mut content, mut chunk, mut synced_bytes) = (Self::default(), vec![0; CHUNK_BYTES], 0);
            loop {
                let count = source.read(&mut chunk)?;
                content.bytes += count as u64;
                content.crc32c = crc32c::crc32c_append(content.crc32c, &chunk[..count]);
                if let Some(target) = &mut target {
                    target.write_all(&chunk[..count])?;
                    if count == 0 || content.bytes >= synced_bytes + SYNC_BYTES {
                        target.sync_data()?;
                        synced_bytes = content.bytes;
                    }
                }
                if count == 0 {
                    return Ok(content);
                }
                pace.took(count);
            }
        };
        read().with_context(|| match copy {
            Some(copy) => format!("copying to {}", copy.display()),
            None => format!("reading {}", path.display()),
        })
    }
}
