//! An SQLite file that all instances of a service share.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rusqlite::Connection;
use tidelog_client::Failure;
use tokio::sync::Mutex;

#[derive(Clone)]
pub(crate) struct Database(Arc<Mutex<Connection>>);

impl Database {
    pub(crate) fn open(path: &Path, tables: &str) -> rusqlite::Result<Self> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(Duration::from_mins(1))?;
        // This survives a crash of the program. To survive a power loss too, use FULL.
        connection.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL")?;
        connection.execute_batch(tables)?;
        Ok(Self(Arc::new(Mutex::new(connection))))
    }

    /// Runs blocking statements beside the runtime's threads.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        statements: impl FnOnce(&mut Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let mut connection = Arc::clone(&self.0).lock_owned().await;
        Ok(tokio::task::spawn_blocking(move || statements(&mut connection)).await??)
    }
}
