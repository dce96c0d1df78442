//! The settings that `queue create` and `queue alter` share.

use clap::Args;
use tidelog_toolkit::queue::QueueOptions;

use crate::commands::topic::name_and_value;

#[derive(Debug, Args)]
pub(super) struct OptionFlags {
    /// Time for which a worker holds a message unless it renews the lock, up to 12h; by default 30s
    #[arg(long, value_name = "DURATION")]
    lock: Option<String>,
    /// Deliveries after which a record is dead: 1 to 1000, or `unlimited`; by default 5
    #[arg(long, value_name = "N")]
    attempts: Option<String>,
    /// Topic for dead letters, which is created with a queue of its name; with `none`, the default,
    /// they stay in the queue
    #[arg(long, value_name = "TOPIC")]
    dead_letters: Option<String>,
    /// Pause after a record's first release, which doubles with each delivery; by default 0
    #[arg(long, value_name = "DURATION")]
    backoff: Option<String>,
    /// Longest pause after a release; by default 15m
    #[arg(long, value_name = "DURATION")]
    max_backoff: Option<String>,
    /// Time from a record's timestamp until its first delivery, up to 14d; by default 0
    #[arg(long, value_name = "DURATION")]
    delay: Option<String>,
    /// Time from a record's timestamp until it is dead if it still waits; by default `none`
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Make the topics' retention.ms wait for unfinished records, as a new queue does
    #[arg(long, conflicts_with = "no_hold")]
    hold: bool,
    /// Let retention.ms delete unfinished records
    #[arg(long)]
    no_hold: bool,
    /// Take only records whose header tidelog.subject matches this pattern, e.g. 'order.*.eu' or
    /// 'order.#'; repeatable, and '' for all
    #[arg(long, value_name = "PATTERN")]
    subject: Vec<String>,
    /// Take only records that have this header; repeatable, and '' for all
    #[arg(long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// With `key`, a record waits until the older ones of its key are finished; by default `none`
    #[arg(long, value_name = "key|none")]
    order: Option<String>,
    /// Deliver records with a higher header tidelog.priority first, up to this value; by default 0
    #[arg(long, value_name = "N")]
    max_priority: Option<u8>,
    /// Share the workers evenly between tenants, named by `key` or `header:NAME`; by default `none`
    #[arg(long, value_name = "TENANT")]
    fair: Option<String>,
    /// Queue config by its name, e.g. share.partition.max.record.locks=10000; repeatable
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = name_and_value)]
    config: Vec<(String, String)>,
}

impl OptionFlags {
    pub(super) fn options(&self) -> QueueOptions {
        QueueOptions {
            lock: self.lock.clone(),
            attempts: self.attempts.clone(),
            dead_letters: self.dead_letters.clone(),
            from: None,
            backoff: self.backoff.clone(),
            max_backoff: self.max_backoff.clone(),
            delay: self.delay.clone(),
            ttl: self.ttl.clone(),
            hold: (self.hold || self.no_hold).then_some(self.hold),
            subjects: self.subject.clone(),
            headers: self.header.clone(),
            order: self.order.clone(),
            fair: self.fair.clone(),
            max_priority: self.max_priority,
            configs: self.config.clone(),
        }
    }
}
