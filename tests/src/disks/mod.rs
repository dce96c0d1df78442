//! Disk faults for brokers. The brokers run under a preloaded library that delays or blocks their
//! syncs, or fails their reads, on request (`syncs.c`, compiled here).

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::cluster::{Broker, Cluster, READY};
use crate::preload;

/// Extension of the file that makes a broker's reads fail.
const UNREADABLE: &str = "unreadable";

/// The library, compiled into a folder of its own. It must outlive the brokers' starts.
pub struct SlowDisks {
    folder: TempDir,
}

impl SlowDisks {
    /// Installs the library in every broker of a cluster that has not been started yet.
    pub fn under(cluster: &mut Cluster) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let library = preload::compiled("src/disks/syncs.c", folder.path())?;
        let ids: Vec<u32> = cluster.brokers().iter().map(|broker| broker.id).collect();
        for id in ids {
            let broker = cluster.broker(id);
            let signal = signal_of(broker);
            broker.set_env("LD_PRELOAD", &library);
            broker.set_env("UNREADABLE_WHILE", signal.with_extension(UNREADABLE));
            broker.set_env("SLOW_DISK_WHILE", signal);
        }
        Ok(Self { folder })
    }

    /// Makes all further syncs of this broker hang.
    pub fn hang(&self, broker: &Broker) -> Result<()> {
        self.signal(broker, "")
    }

    /// Adds `delay` to each further sync of this broker.
    pub fn slow_down(&self, broker: &Broker, delay: Duration) -> Result<()> {
        self.signal(broker, &delay.as_millis().to_string())
    }

    /// Makes the present log files of a running broker unreadable from its next start on, and stops
    /// it. The broker is restarted once before, because a start must read the newest file.
    pub async fn spoil_log_files(&self, broker: &mut Broker) -> Result<()> {
        broker.stop().await?;
        broker.start()?;
        broker.wait_ready(READY).await?;
        broker.stop().await?;
        let newest = log_files(broker)?.pop().context("a broker has a log file")?;
        let number = newest.file_stem().unwrap_or_default().as_encoded_bytes();
        std::fs::write(signal_of(broker).with_extension(UNREADABLE), number)
            .context("making files unreadable")
    }

    /// Restores normal disk behaviour. Does nothing if the disk is already normal. A file that was
    /// unreadable stays so until the broker restarts.
    pub fn heal(&self, broker: &Broker) -> Result<()> {
        for signal in [signal_of(broker), signal_of(broker).with_extension(UNREADABLE)] {
            match std::fs::remove_file(signal) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).context("mending a disk");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn signal(&self, broker: &Broker, text: &str) -> Result<()> {
        // Replace the file atomically, because an empty file would mean "hang".
        let aside = self.folder.path().join(format!("signal-{}", broker.id));
        std::fs::write(&aside, text)?;
        std::fs::copy(&aside, signal_of(broker).with_extension("new"))?;
        std::fs::rename(signal_of(broker).with_extension("new"), signal_of(broker))
            .context("telling a disk to be slow")
    }
}

/// Returns the path of the file that controls a broker's disk.
fn signal_of(broker: &Broker) -> PathBuf {
    broker.data_dir().with_extension("disk")
}

/// Returns a broker's log files, oldest first.
pub fn log_files(broker: &Broker) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(broker.data_dir().join("batches"))?;
    let paths = entries.flatten().map(|entry| entry.path());
    let mut files: Vec<_> = paths
        .filter(|path| path.extension() == Some("log".as_ref()))
        .collect();
    files.sort();
    Ok(files)
}
