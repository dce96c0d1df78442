//! `tidelog consume`: prints records to standard output, standalone or as a member of a group.

mod ends;
mod filter;
mod from;
mod idle;
mod printer;
mod reading;
mod start;
mod topics;

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::{Args, ValueEnum};
use tidelog_client::{Client, Consumer, OffsetAt, OffsetReset, TopicPartition};
use tidelog_group::Subscription;
use tokio_util::sync::CancellationToken;

use super::transaction::warn_of_open;
use super::with_cluster;
use crate::args::{ConnectFlags, moment};
use crate::exit::{Exit, Failure};
use crate::output::{FORMAT_HELP, Format};
use crate::{interrupt, waiting};
use ends::{Ends, EndsQuery};
use filter::FilterFlags;
use from::From;
use idle::Idle;
use printer::Printer;
use reading::{ConsumeLoop, Stop, Until};
use topics::TopicFlags;

/// Default timeout for joining a group.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for finding out whether open transactions end the reading early.
const OPEN_TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `tidelog consume`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    topics: TopicFlags,
    /// Consume as a member of this group: share partitions with other members, and commit the
    /// offsets of printed records. Into a pipe, a record counts once its reader has taken it
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Static member id: a consumer that restarts with the same id keeps its partitions without a
    /// rebalance
    #[arg(long, value_name = "NAME", requires = "group")]
    instance_id: Option<String>,
    /// Start position: beginning, latest, an offset, @2026-11-30T14:00Z, @2026-11-30, @ followed by
    /// Unix seconds or milliseconds, or -1h for one hour ago. With --group, only beginning
    /// (the default) or latest is allowed, and applies only where the group has no position
    #[arg(
        long,
        value_name = "WHERE",
        required_unless_present_any = ["group", "tail", "from_beginning"],
        allow_hyphen_values = true
    )]
    from: Option<From>,
    /// Same as --from beginning
    #[arg(long, hide = true, conflicts_with_all = ["from", "tail"])]
    from_beginning: bool,
    /// Begin this many offsets before the end of each partition; transactions and compaction leave
    /// offsets without a record
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "group"])]
    tail: Option<u64>,
    /// Stop after this many records
    #[arg(short = 'n', long = "records", alias = "max-messages", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    records: Option<u64>,
    /// Stop at the current end offsets, or at an open transaction; in a group, wait until this
    /// member has read or other members have committed all records up to there
    #[arg(long)]
    until_end: bool,
    /// Stop each partition at the first record at or after this time; same syntax as --from
    #[arg(
        long,
        value_name = "MOMENT",
        value_parser = moment,
        allow_hyphen_values = true,
        conflicts_with = "until_end"
    )]
    until: Option<i64>,
    /// Also print the records of open and aborted transactions
    #[arg(long)]
    uncommitted: bool,
    #[command(flatten)]
    filter: FilterFlags,
    /// Print keys and values as they are stored, even if they name a schema
    #[arg(long)]
    raw: bool,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t)]
    output: RecordFormat,
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "output", help = FORMAT_HELP)]
    format: Option<Format>,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The output format for records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum RecordFormat {
    /// The value, followed by a newline; as JSON if it names a schema
    #[default]
    Text,
    /// One JSON object per line: {topic, partition, offset, timestamp, key, value, headers}. A
    /// schema adds `value_json` and `value_schema_id`, or the same for the key
    Json,
    /// Only the value's bytes, without a separator
    Raw,
}

/// Runs until a limit from the command line is reached or a signal arrives.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    with_cluster(|signalled| consume(flags, signalled))
}

async fn consume(flags: &Flags, signalled: CancellationToken) -> Result<()> {
    let prepared = tokio::select! {
        biased;
        prepared = prepare(flags) => prepared?,
        () = signalled.cancelled() => return Err(interrupt::ended("nothing was read")),
    };
    let Setup {
        client,
        partitions,
        ends,
        consumer,
    } = prepared;
    let query = EndsQuery {
        at: OffsetAt::Latest,
        ..flags.query(&client, &partitions)
    };
    let reading = ConsumeLoop {
        consumer,
        printer: Printer::new(flags.output, flags.format.clone(), flags.group.is_some()),
        filter: flags.filter.to_filter(),
        decoder: (!flags.raw).then(|| super::decoder(client.admin())),
        stop: Stop {
            until: flags.until.filter(|_| ends.is_none()).map(|moment_ms| Until {
                moment_ms,
                query,
                has_all_partitions: flags.topics.has_all_partitions(),
                passed: BTreeSet::new(),
            }),
            ends,
        },
        left: flags.records.unwrap_or(u64::MAX),
        unmarked: VecDeque::new(),
        is_member: flags.group.is_some(),
        idle: Idle {
            client: client.clone(),
            group: flags.group.clone(),
            since: Instant::now(),
            reported: false,
            counts: flags.records.is_some() && !flags.until_end && flags.until.is_none(),
        },
        read: 0,
        is_shown: false,
    };
    reading.run(&signalled).await
}

/// The consumer and its end offsets.
struct Setup {
    client: Client,
    partitions: Vec<TopicPartition>,
    ends: Option<Ends>,
    consumer: Consumer,
}

async fn prepare(flags: &Flags) -> Result<Setup> {
    let reset = flags.start().filter(|_| flags.group.is_some()).map(From::reset);
    let reset = reset.transpose()?.unwrap_or_default();
    let client = flags.connect.client().await?;
    let partitions = flags
        .topics
        .partitions(&client, &flags.connect, flags.group.is_some());
    let partitions = partitions.await?;
    let ends = match flags.stops_at() {
        Some(at) => {
            let query = EndsQuery {
                at,
                ..flags.query(&client, &partitions)
            };
            Some(
                waiting::on(
                    || "waiting for the partitions' end offsets".to_owned(),
                    Ends::of(&query),
                )
                .await?,
            )
        }
        None => None,
    };
    if flags.until_end && !flags.uncommitted {
        let _ = tokio::time::timeout(
            OPEN_TRANSACTIONS_TIMEOUT,
            warn_of_early_ends(&client, &partitions),
        )
        .await;
    }
    let consumer = match &flags.group {
        Some(group) => join(flags, &client, group, reset).await?,
        None => assign(flags, &client, &partitions).await?,
    };
    Ok(Setup {
        client,
        partitions,
        ends,
        consumer,
    })
}

async fn warn_of_early_ends(client: &Client, partitions: &[TopicPartition]) {
    let admin = client.admin();
    for of_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
        if let Ok(topic) = admin.describe_topic(of_topic[0].topic.as_str()).await {
            let is_read = |number| of_topic.iter().any(|read| read.partition.0 == number);
            warn_of_open(&admin, &topic, is_read).await;
        }
    }
}

impl Flags {
    fn start(&self) -> Option<From> {
        self.from.or(self.from_beginning.then_some(From::Beginning))
    }

    fn query<'a>(&'a self, client: &'a Client, partitions: &'a [TopicPartition]) -> EndsQuery<'a> {
        EndsQuery {
            client,
            group: self.group.as_deref(),
            partitions,
            at: OffsetAt::Latest,
            uncommitted: self.uncommitted,
            needs_starts: self.group.is_some() && self.start() == Some(From::Latest),
            timeout: self.connect.timeout(),
        }
    }

    /// Returns the end position if it can be resolved before reading starts.
    fn stops_at(&self) -> Option<OffsetAt> {
        let now = jiff::Timestamp::now().as_millisecond();
        match self.until {
            Some(until) if until <= now => Some(OffsetAt::Timestamp(until)),
            _ => self.until_end.then_some(OffsetAt::Latest),
        }
    }
}

async fn join(flags: &Flags, client: &Client, group: &str, reset: OffsetReset) -> Result<Consumer> {
    let mut member = client
        .group(group)
        .topics(flags.topics.topics.iter().map(String::as_str))
        .auto_offset_reset(reset)
        .read_uncommitted(flags.uncommitted)
        .enable_auto_commit(true);
    if let Some(regex) = flags.topics.topic_regex.as_ref().and_then(Subscription::regex) {
        member = member.topic_regex(regex);
    }
    if let Some(instance_id) = &flags.instance_id {
        member = member.instance_id(instance_id);
    }
    let within = flags.connect.given_timeout().unwrap_or(JOIN_TIMEOUT);
    let joined = tokio::time::timeout(within, member.build());
    let joined = waiting::on(
        || format!("waiting up to {} s to join group {group}", within.as_secs()),
        joined,
    );
    match joined.await {
        Ok(joined) => Ok(joined?),
        Err(_) => {
            let text = format!("joining group {group} timed out after {} s", within.as_secs());
            Err(Failure::new(Exit::Unreachable, text).into())
        }
    }
}

async fn assign(flags: &Flags, client: &Client, partitions: &[TopicPartition]) -> Result<Consumer> {
    // Without a group the parser requires `--from`.
    let from = flags
        .tail
        .map(From::Tail)
        .or(flags.start())
        .unwrap_or(From::Latest);
    let assigned = start::of_partitions(client, partitions, from, flags.connect.timeout()).await?;
    Ok(client
        .consumer()
        .assign(assigned)
        .follow_added_partitions(flags.topics.has_all_partitions() && flags.stops_at().is_none())
        .read_uncommitted(flags.uncommitted)
        .build()
        .await?)
}
