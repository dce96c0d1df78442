//! A library reads past small, large and adjacent aborts.

use anyhow::{Result, ensure};

use super::programs::Programs;
use super::site::Site;

/// `clients/kafka/aborts.py` fills each with its kind of aborts, around the records of [`KEPT`].
const TOPICS: [&str; 3] = ["small", "large", "adjacent"];
const KEPT: [&str; 3] = ["before", "committed", "after"];
/// This library has no setting for the isolation level.
const READS_UNCOMMITTED: &str = "kafka-python-2";
/// These libraries give markers to their callers as records, at Kafka too.
const SHOW_MARKERS: [&str; 2] = ["kafka-python-2", "kafka-go"];
/// These libraries misread or ignore Kafka's list of aborted transactions. Tidelog sends them no
/// aborted record.
const WRONG_AT_KAFKA: [&str; 2] = ["kafka-go", "platformatic"];

pub(super) async fn prepare(programs: &Programs, site: &Site) -> Result<()> {
    for topic in TOPICS {
        site.create(topic).await?;
        programs
            .start(("confluent-kafka", "fill"), site, topic)?
            .line()
            .await?;
    }
    Ok(())
}

pub(super) async fn judge(programs: &Programs, [tidelog, kafka]: &[Site; 2], library: &str) -> Result<()> {
    for topic in TOPICS {
        check(programs, library, tidelog, topic).await?;
        match check(programs, library, kafka, topic).await {
            Err(error) if WRONG_AT_KAFKA.contains(&library) => {
                println!("  a known fault of {library}: {error:#}");
            }
            result => result?,
        }
    }
    Ok(())
}

async fn check(programs: &Programs, library: &str, site: &Site, topic: &str) -> Result<()> {
    let mut keys = programs.read(library, site, topic).await?;
    keys.retain(|key| !(key.starts_with('\0') && SHOW_MARKERS.contains(&library)));
    keys.retain(|key| !(key == "aborted" && library == READS_UNCOMMITTED));
    keys.dedup_by(|next, kept| next == "aborted" && kept == "aborted");
    ensure!(keys == KEPT, "{topic} at {} gives {keys:?}", site.name);
    Ok(())
}
