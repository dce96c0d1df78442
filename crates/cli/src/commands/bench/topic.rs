//! The topic that a benchmark writes to. If the topic does not exist, the benchmark creates it and
//! deletes it afterwards.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tidelog_client::{Client, ErrorCode, NewTopic, Producer};
use tokio_util::sync::CancellationToken;

use super::CommonFlags;
use crate::report;

/// Timeout for closing a producer that has no pending records.
const CLOSE: Duration = Duration::from_millis(200);
/// Timeout for deleting the topic after a signal.
const DELETE: Duration = Duration::from_secs(1);

/// The settings of a topic that is created for a benchmark.
#[derive(Debug, Args)]
pub(super) struct TopicFlags {
    /// Number of partitions, if the topic is created
    #[arg(short, long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
    /// Replicas per partition; by default 3, or the number of brokers if that is lower
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,
    /// Size of each record's value in bytes; values are incompressible
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(super) record_size: u32,
    /// Give the records this many different keys, in turn; by default they have none
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) keys: Option<u64>,
    /// Keep a topic that this command created, e.g. for `bench consume`; by default it is deleted
    /// at the end
    #[arg(long)]
    keep: bool,
}

/// The topic of a run.
pub(super) struct BenchTopic {
    client: Client,
    name: String,
    /// True if this run created the topic.
    created: bool,
    keep: bool,
    timeout: Duration,
}

impl BenchTopic {
    /// Creates the topic unless it exists.
    pub(super) async fn ensure(client: &Client, common: &CommonFlags, flags: &TopicFlags) -> Result<Self> {
        let mut new = NewTopic::new(&common.topic).partitions(flags.partitions);
        if let Some(replicas) = flags.replication_factor {
            new = new.replication_factor(replicas);
        }
        let timeout = common.connect.timeout();
        let admin = client.admin().timeout(timeout);
        let created = match admin.create_topic(new).await {
            Ok(_) => true,
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => false,
            Err(error) => return Err(error.into()),
        };
        Ok(Self {
            client: client.clone(),
            name: common.topic.clone(),
            created,
            keep: flags.keep,
            timeout,
        })
    }

    /// Cleans up after the benchmark. Closes the producer, which must have no deliveries that are
    /// still awaited. Deletes the topic if this run created it and --keep is not set. Then reports
    /// whether the written data (`bytes` per replica) remains on disk.
    pub(super) async fn leave(self, producer: Producer, bytes: u64, signalled: &CancellationToken) {
        let _ = producer.close(CLOSE).await;
        let name = &self.name;
        let left = bytesize::ByteSize::b(bytes);
        if !self.created {
            report!(
                "tidelog: topic {name} still holds {left} of benchmark data per replica, and its \
                 consumers will read it"
            );
            return;
        }
        if self.keep {
            report!(
                "tidelog: topic {name} still holds {left} of benchmark data per replica; delete it with \
                 `tidelog topic delete {name}`"
            );
            return;
        }
        let within = if signalled.is_cancelled() {
            DELETE
        } else {
            self.timeout
        };
        let admin = self.client.admin().timeout(within);
        match admin.delete_topic_at_once(name.as_str()).await {
            Ok(_) => report!(
                "tidelog: deleted the benchmark topic {name} ({left}); use --keep to keep the topic next \
                 time"
            ),
            Err(error) => report!(
                "tidelog: the benchmark topic {name} ({left} per replica) was not deleted; run `tidelog \
                 topic delete {name}`. Cause: {error}"
            ),
        }
    }
}
