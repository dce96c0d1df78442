//! Runs the `LogStore` conformance suite.

use tidelog_log::conformance::{Subject, check};

use super::*;

/// A store that switches to format 2 once it has been reopened `LOG_FILES_FROM` times.
struct OnRocks<const LOG_FILES_FROM: u32> {
    store: Arc<RocksStore>,
    dir: tempfile::TempDir,
    openings: u32,
}

impl<const LOG_FILES_FROM: u32> OnRocks<LOG_FILES_FROM> {
    fn open(dir: tempfile::TempDir, openings: u32, listener: Arc<dyn StoreListener>) -> Self {
        let format = FORMATS[usize::from(openings >= LOG_FILES_FROM)];
        let options = RocksOptions {
            max_data_file_bytes: 256 * KIB as u64,
            erase_interval: std::time::Duration::from_millis(50),
            ..options()
        };
        Self {
            store: format.open(dir.path(), options, listener),
            dir,
            openings,
        }
    }
}

impl<const LOG_FILES_FROM: u32> Subject for OnRocks<LOG_FILES_FROM> {
    fn fresh(listener: Arc<dyn StoreListener>) -> Self {
        Self::open(tempfile::tempdir().unwrap(), 0, listener)
    }

    fn store(&self) -> &dyn LogStore {
        &*self.store
    }

    fn restart(self, orderly: bool, listener: Arc<dyn StoreListener>) -> Self {
        if orderly {
            self.store.close().unwrap();
        } else {
            self.store.reclaim().unwrap();
        }
        drop(self.store);
        let restarted = Self::open(self.dir, self.openings + 1, listener);
        assert_eq!(restarted.store.directory().was_clean, orderly);
        restarted
    }
}

#[test]
fn format_1_conforms() {
    check::<OnRocks<{ u32::MAX }>>(48);
}

#[test]
fn format_2_conforms() {
    check::<OnRocks<0>>(48);
}

#[test]
fn directory_conforms_across_format_change() {
    check::<OnRocks<1>>(16);
}
