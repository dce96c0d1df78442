//! `tidelog topic list`

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use futures::StreamExt;
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::{DeletedListing, TopicListing, TopicListings};

use super::moment;
use super::retention::kept;
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, OutputFormat, or_dash};
use crate::staleness::{refuse_stale, stale};
use crate::waiting;

/// Interval between retries while the cluster is forming.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of topics described concurrently.
const TOPICS_AT_ONCE: usize = 16;

/// Flags of `tidelog topic list`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Include the cluster's internal topics
    #[arg(long)]
    internal: bool,
    /// List deleted topics that can still be restored, with their deadlines
    #[arg(long, conflicts_with = "internal")]
    deleted: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Debug, Serialize)]
struct ShownListing {
    name: String,
    topic_id: String,
    partitions: u32,
    replication_factor: u32,
    internal: bool,
}

/// A topic's size and retention, for the wide listing. `None` if the topic was deleted in the
/// meantime.
type Content = Option<(u64, String)>;

#[derive(Debug, Serialize)]
struct ShownDeleted {
    name: String,
    topic_id: String,
    partitions: u32,
    deleted: String,
    restorable_until: String,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    if flags.deleted {
        let mut topics = admin.list_deleted_topics().await?;
        topics.sort_by_key(|topic| (topic.deleted_ms, topic.topic_id));
        let shown: Vec<ShownDeleted> = topics.into_iter().map(ShownDeleted::from).collect();
        return output::show(flags.output.output, &shown, |_| deleted_columns(&shown));
    }
    let listed = listed(&admin, flags).await?;
    let shown: Vec<ShownListing> = listed.topics.into_iter().map(ShownListing::from).collect();
    let contents = match flags.output.output {
        OutputFormat::Wide => contents(&admin, &shown).await,
        OutputFormat::Table | OutputFormat::Json => Vec::new(),
    };
    output::show(flags.output.output, &shown, |wide| {
        if wide {
            wide_columns(&shown, contents)
        } else {
            columns(&shown)
        }
    })?;
    Ok(refuse_stale(listed.answered_by.as_ref())?)
}

/// Lists the topics. Retries while the cluster is still forming, because an empty list at that
/// stage does not prove that there are no topics.
async fn listed(admin: &Admin, flags: &Flags) -> Result<TopicListings> {
    let deadline = Instant::now() + flags.connect.timeout();
    let forming = async {
        loop {
            let listed = admin.list_topics(flags.internal).await?;
            let is_forming = listed.topics.is_empty() && stale(listed.answered_by.as_ref()).is_some();
            if !is_forming || Instant::now() >= deadline {
                return Ok(listed);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    waiting::on(|| "waiting for the cluster to form".to_owned(), forming).await
}

async fn contents(admin: &Admin, topics: &[ShownListing]) -> Vec<Content> {
    let content = |topic: &ShownListing| {
        let name = topic.name.clone();
        async move {
            let topic = admin.describe_topic(&name).await.ok()?;
            let sizes = topic
                .partitions
                .iter()
                .filter_map(|partition| partition.size_bytes);
            Some((sizes.sum(), kept(&topic.effective_configs)))
        }
    };
    futures::stream::iter(topics.iter().map(content))
        .buffered(TOPICS_AT_ONCE)
        .collect()
        .await
}

fn columns(topics: &[ShownListing]) -> Columns {
    let mut columns = Columns::new(&["NAME", "PARTITIONS", "REPLICAS"]);
    for topic in topics {
        columns.row(cells(topic));
    }
    columns
}

fn wide_columns(topics: &[ShownListing], contents: Vec<Content>) -> Columns {
    let mut columns = Columns::new(&["NAME", "PARTITIONS", "REPLICAS", "SIZE", "KEPT", "TOPIC-ID"]);
    for (topic, content) in topics.iter().zip(contents) {
        let (size, kept) = content.unzip();
        let rest = [
            or_dash(size.map(BinaryBytes)),
            or_dash(kept),
            topic.topic_id.clone(),
        ];
        columns.row([&cells(topic)[..], &rest].concat());
    }
    columns
}

fn deleted_columns(topics: &[ShownDeleted]) -> Columns {
    let mut columns = Columns::new(&["NAME", "PARTITIONS", "DELETED", "RESTORABLE-UNTIL", "TOPIC-ID"]);
    for topic in topics {
        columns.row([
            topic.name.clone(),
            topic.partitions.to_string(),
            topic.deleted.clone(),
            topic.restorable_until.clone(),
            topic.topic_id.clone(),
        ]);
    }
    columns
}

fn cells(topic: &ShownListing) -> [String; 3] {
    [
        topic.name.clone(),
        topic.partitions.to_string(),
        topic.replication_factor.to_string(),
    ]
}

impl From<DeletedListing> for ShownDeleted {
    fn from(topic: DeletedListing) -> Self {
        Self {
            name: topic.name,
            topic_id: topic.topic_id.to_string(),
            partitions: topic.partitions,
            deleted: moment(topic.deleted_ms),
            restorable_until: moment(topic.restorable_until_ms),
        }
    }
}

impl From<TopicListing> for ShownListing {
    fn from(topic: TopicListing) -> Self {
        Self {
            name: topic.name,
            topic_id: topic.topic_id.to_string(),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            internal: topic.internal,
        }
    }
}
