//! Wall-clock faults for brokers. The brokers run under a preloaded library that shifts their time
//! on request (`clock.c`, compiled here).

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::{Broker, Cluster};
use crate::preload;
use crate::program::Program;

/// The length of a [leap](WrongClocks::leap).
pub const LEAP: Duration = Duration::from_mins(11);

/// The library, compiled into a folder of its own. It must outlive the brokers' starts.
pub struct WrongClocks {
    _folder: TempDir,
    library: PathBuf,
}

impl WrongClocks {
    /// Installs the library in every broker of a cluster that has not been started yet.
    pub fn under(cluster: &mut Cluster) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let library = preload::compiled("src/clocks/clock.c", folder.path())?;
        let ids: Vec<u32> = cluster.brokers().iter().map(|broker| broker.id).collect();
        for id in ids {
            let broker = cluster.broker(id);
            let signal = signal_of(broker);
            broker.set_env("LD_PRELOAD", &library);
            broker.set_env("WRONG_CLOCK_WHILE", signal);
        }
        Ok(Self {
            _folder: folder,
            library,
        })
    }

    /// Sets this broker's clock ahead by `by` from now on.
    pub fn put_forward(&self, broker: &Broker, by: Duration) -> Result<()> {
        shift(broker, by.as_secs().cast_signed())
    }

    /// Sets this broker's clock to `time`, from which it runs on.
    pub fn set(&self, broker: &Broker, time: SystemTime) -> Result<()> {
        let seconds = |time: SystemTime| anyhow::Ok(time.duration_since(SystemTime::UNIX_EPOCH)?.as_secs());
        shift(
            broker,
            seconds(time)?.cast_signed() - seconds(SystemTime::now())?.cast_signed(),
        )
    }

    /// Moves a running broker's wall clock and its monotonic clock ahead by [`LEAP`], until the
    /// process ends. Its timers fire as they would after a freeze of that length.
    pub fn leap(&self, broker: &Broker) -> Result<()> {
        broker.signal(Signal::USR2)
    }

    /// Returns a runner of commands that have the clock of the cluster's first broker.
    pub fn program(&self, cluster: &Cluster) -> Program {
        Program::of(cluster)
            .with_env("LD_PRELOAD", &self.library)
            .with_env("WRONG_CLOCK_WHILE", signal_of(&cluster.brokers()[0]))
    }
}

fn shift(broker: &Broker, seconds: i64) -> Result<()> {
    let aside = broker.data_dir().with_extension("new");
    std::fs::write(&aside, seconds.to_string())?;
    std::fs::rename(aside, signal_of(broker)).context("setting a clock")
}

/// Returns the path of the file that holds a broker's clock offset.
fn signal_of(broker: &Broker) -> PathBuf {
    broker.data_dir().with_extension("clock")
}
