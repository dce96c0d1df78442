//! Detects failures of RocksDB's background work (flushes and compactions), which do not show up as
//! a failed write, and files that another program deleted or cut.

use std::time::{Duration, Instant, SystemTime};

use rocksdb::DB;
use rocksdb::properties::{BACKGROUND_ERRORS, IS_WRITE_STOPPED};
use tidelog_types::advice::Explanation;
use tidelog_types::plural;

use super::database_files::{self, Sizes};

/// Maximum time for which RocksDB may stop accepting writes before that counts as a failure.
/// RocksDB stops writes while flushes or compactions lag behind.
const MAX_WRITE_STOP: Duration = Duration::from_mins(1);
/// Age from which a folder's modification time identifies its state. Timestamps are coarse, so a
/// later change could get the same time as a recent one.
const SETTLED: Duration = Duration::from_secs(1);
/// Pause between two looks at the sizes of an unchanged folder's files, for every `FILES_PER_PAUSE`
/// of them. Cutting a file does not change its folder.
const SIZES_PAUSE: Duration = Duration::from_millis(500);
const FILES_PER_PAUSE: usize = 2048;

/// Checks a database for background errors. Both of a broker's databases are watched, and an error
/// is fatal in either.
#[derive(Debug, Default)]
pub struct BackgroundWatch {
    write_stopped_since: Option<Instant>,
    /// Modification time of the database's folder when it was last found complete.
    complete_at: Option<SystemTime>,
    /// The files that it had then, and the time at which their sizes are due to be checked.
    files: Sizes,
    sizes_due: Option<Instant>,
}

impl BackgroundWatch {
    /// Returns an error if background work has failed or a file is gone. Cheap enough to call every
    /// second, or on every write of a small database.
    pub fn check(&mut self, db: &DB) -> Result<(), Explanation> {
        let property = |name| db.property_int_value(name).ok().flatten().unwrap_or(0);
        let errors = property(BACKGROUND_ERRORS);
        if errors > 0 {
            let dir = db.path().display();
            return Err(Explanation::new(
                format!("RocksDB reported {}", plural(errors, "background error")),
                format!("find the cause in {dir}/LOG and fix it, then restart the broker"),
            ));
        }
        if property(IS_WRITE_STOPPED) == 0 {
            self.write_stopped_since = None;
        } else if self
            .write_stopped_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= MAX_WRITE_STOP
        {
            let waited = MAX_WRITE_STOP.as_secs();
            return Err(Explanation::new(
                format!("RocksDB has refused writes for {waited} s"),
                "find the cause in RocksDB's LOG file and fix it, then restart the broker",
            ));
        }
        let changed = std::fs::metadata(db.path())
            .and_then(|folder| folder.modified())
            .ok();
        if changed.is_none() || changed != self.complete_at || self.suspects_cut(db) {
            let settled = changed.filter(|at| at.elapsed().is_ok_and(|age| age >= SETTLED));
            self.files = database_files::check(db)?;
            self.complete_at = settled;
        }
        Ok(())
    }

    fn suspects_cut(&mut self, db: &DB) -> bool {
        let now = Instant::now();
        if self.sizes_due.is_some_and(|due| now < due) {
            return false;
        }
        self.sizes_due = Some(now + SIZES_PAUSE * (1 + self.files.len() / FILES_PER_PAUSE) as u32);
        database_files::first_harmed(db, &self.files).is_some()
    }
}
