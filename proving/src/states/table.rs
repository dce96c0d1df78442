//! The rows. A usual broker has some sixty queues with some thousand waiting messages, or some
//! hundred partitions or groups. Each row has about ten times as much.

use tidelog_client::Record;

use super::row::{DAY_MS, End, Row, Shape};

pub const PLAIN: &str = "3,000,000 waiting messages";
pub const WITH_TTL: &str = "3,000,000 waiting messages with a TTL";

fn aged(record: Record, _: usize, due_ms: i64) -> Record {
    record.timestamp_ms(due_ms - DAY_MS)
}

fn keyed(record: Record, number: usize, _: i64) -> Record {
    record.key((number / 2).to_string())
}

const BACKLOG: Row = Row {
    name: PLAIN,
    shape: Shape::Backlog,
    topics: 60,
    partitions: 1,
    queues: 10,
    records: 5000,
    bytes: 1,
    topic_configs: "",
    queue_configs: "share.auto.offset.reset=earliest",
    due_configs: "",
    mark: |record, number, due_ms| record.timestamp_ms(due_ms - DAY_MS / 2 + (number % 5000) as i64 * 3000),
    end: End::Delivery,
    brokers: 1,
    covers: "",
};
const EXPIRY: Row = Row {
    queue_configs: "share.message.ttl.ms=86400000",
    mark: aged,
    end: End::Length(0),
    ..BACKLOG
};
const LOGS: Row = Row {
    topics: 100,
    partitions: 10,
    queues: 0,
    records: 10_000,
    bytes: 300,
    end: End::Trim,
    ..BACKLOG
};
const DECLARED: Row = Row {
    topics: 0,
    queues: 600,
    records: 300,
    end: End::Letters,
    ..BACKLOG
};

pub const ROWS: &[Row] = &[
    Row {
        covers: "Scan Grant store-write store-sync store-index service/queues/rates.rs service/load.rs",
        ..BACKLOG
    },
    Row {
        name: WITH_TTL,
        queue_configs: EXPIRY.queue_configs,
        ..BACKLOG
    },
    Row {
        name: "3,000,000 messages expire",
        covers: "Expire MakeRoom share/start.rs",
        ..EXPIRY
    },
    Row {
        name: "a new TTL ends half of 3,000,000 messages",
        due_configs: "share.message.ttl.ms=36000000",
        end: End::Length(4000),
        covers: "Retime",
        ..BACKLOG
    },
    Row {
        name: "a TTL on 60 partitions, and a broker that inherits all",
        topics: 1,
        partitions: 60,
        queues: 28,
        records: 300_000,
        queue_configs: EXPIRY.queue_configs,
        brokers: 3,
        covers: "coordinator/runtime.rs controller/leadership.rs controller/mod.rs replication/links.rs \
                 replication/repair.rs share/peer.rs partition/effects.rs partition/timers.rs",
        ..BACKLOG
    },
    Row {
        name: "messages with their own expiry",
        queue_configs: "errors.deadletterqueue.drop=true",
        mark: |record, _, due_ms| record.expires_at_ms(due_ms),
        covers: "DropDead",
        ..EXPIRY
    },
    Row {
        name: "delays",
        queue_configs: "share.delay.ms=86400000",
        mark: aged,
        ..BACKLOG
    },
    Row {
        name: "priorities and tenants",
        queue_configs: "share.priority.max=255 share.fair=key",
        mark: |record, number, due_ms| keyed(record, number, due_ms).priority(number as u8),
        ..BACKLOG
    },
    Row {
        name: "order by key, and filters",
        queue_configs: "share.order=key share.filter.subjects=order.# share.filter.headers=paid=0 \
                        share.isolation.level=read_committed",
        mark: |record, number, due_ms| {
            let record = keyed(record, number, due_ms).header("tidelog.subject", "order.placed");
            record.header("paid", (number % 2).to_string())
        },
        ..BACKLOG
    },
    Row {
        name: "a length limit with a TTL",
        queue_configs: "share.max.length=4000 share.overflow=drop-head share.message.ttl.ms=86400000",
        covers: "Shorten",
        ..EXPIRY
    },
    Row {
        name: "a limit of bytes",
        queue_configs: "share.max.bytes=4000 errors.deadletterqueue.drop=true",
        end: End::Length(4000),
        ..BACKLOG
    },
    Row {
        name: "600,000 locks run out",
        shape: Shape::Locks,
        records: 1000,
        queue_configs: "share.record.lock.duration.ms=10000 share.partition.max.record.locks=100000 \
                        share.delivery.count.limit=2 share.retry.backoff.ms=1000 \
                        share.retry.backoff.max.ms=2000 share.fair=key",
        mark: keyed,
        end: End::Length(1000),
        covers: "Revoke",
        ..BACKLOG
    },
    Row {
        name: "600,000 dead messages lose their delivery limit",
        shape: Shape::Locks,
        records: 1000,
        queue_configs: "share.record.lock.duration.ms=1000 share.partition.max.record.locks=100000 \
                        share.delivery.count.limit=1",
        due_configs: "share.delivery.count.limit=-1",
        covers: "Revive",
        ..BACKLOG
    },
    Row {
        name: "a dead letter of 10 MB in 120 queues",
        topics: 1,
        queues: 120,
        records: 1,
        bytes: 10_000_000,
        topic_configs: "max.message.bytes=16777216",
        queue_configs: "share.message.ttl.ms=86400000 errors.deadletterqueue.topic.name=letters \
                        errors.deadletterqueue.copy.record.enable=true",
        end: End::Letters,
        covers: "CopyDeadLetters share/jobs.rs",
        ..EXPIRY
    },
    Row {
        name: "quorum queues with a dead-letter exchange",
        shape: Shape::Amqp(
            "x-queue-type=quorum x-message-ttl=10000 x-dead-letter-exchange=amq.fanout \
             x-dead-letter-strategy=at-least-once x-overflow=reject-publish x-consumer-timeout=60000",
        ),
        covers: "share.queue.type errors.deadletterqueue.exchange errors.deadletterqueue.strategy \
                 share.consumer.timeout.ms service/publishing/mod.rs service/queues/space.rs \
                 service/access/storage.rs service/publishing/lanes.rs",
        ..DECLARED
    },
    Row {
        name: "unused queues expire",
        shape: Shape::Amqp("x-queue-type=quorum x-expires=30000"),
        end: End::Nothing,
        covers: "errors.deadletterqueue.keep.at.limit Clear",
        ..DECLARED
    },
    Row {
        name: "a policy lets 600 queues expire",
        shape: Shape::Policy,
        end: End::Nothing,
        covers: "vhost",
        ..DECLARED
    },
    Row {
        name: "100,000 delays end beside 100,000 different ones",
        shape: Shape::Delays,
        queues: 1,
        records: 200_000,
        end: End::Arrivals,
        covers: "arguments",
        ..DECLARED
    },
    Row {
        name: "auto-delete exchanges",
        shape: Shape::Exchanges(1000),
        queues: 0,
        end: End::Nothing,
        covers: "kind durable auto_delete internal alternate service/exchanges/mod.rs \
                 service/exchanges/presence.rs",
        ..DECLARED
    },
    Row {
        name: "retention, with erasure and queues",
        queues: 1,
        queue_configs: "share.retention.hold=false",
        topic_configs: "erase.on.delete=true min.insync.replicas=1 unclean.leader.election.enable=true \
                        message.timestamp.type=CreateTime compression.type=lz4",
        due_configs: "retention.ms=1000 retention.bytes=1",
        covers: "Clean partition/retention.rs store-erase store-reclaim store-upkeep",
        ..LOGS
    },
    Row {
        name: "compaction of 500,000 keys",
        queues: 1,
        bytes: 30,
        mark: keyed,
        queue_configs: "share.retention.hold=false",
        due_configs: "cleanup.policy=compact min.cleanable.dirty.ratio=0 min.compaction.lag.ms=0 \
                      max.compaction.lag.ms=1000 delete.retention.ms=1000",
        covers: "Audit partition/compaction.rs store-clean",
        ..LOGS
    },
    Row {
        name: "1,000,000 message ids",
        queues: 1,
        bytes: 1,
        topic_configs: "message.id.window.ms=3600000",
        due_configs: "key.schema.validation=id value.schema.validation=id",
        mark: |record, number, _| record.message_id(format!("{number:0100}")),
        end: End::Delivery,
        covers: "partition/id_recall.rs",
        ..LOGS
    },
    Row {
        name: "deleted topics",
        shape: Shape::Deletion,
        queues: 1,
        topic_configs: "delete.delay.ms=1000",
        end: End::Nothing,
        covers: "Drop store-free server/follow.rs",
        ..LOGS
    },
    Row {
        name: "eviction to the bucket",
        topic_configs: "remote.storage.enable=true remote.log.copy.disable=false \
                        remote.log.delete.on.disable=false",
        due_configs: "segment.ms=1000 segment.bytes=1048576 local.retention.ms=1000 local.retention.bytes=1",
        end: End::Eviction,
        covers: "server/bucket.rs",
        ..LOGS
    },
    Row {
        name: "2,000 groups expire",
        shape: Shape::Groups(2000),
        topics: 1,
        partitions: 100,
        end: End::Nothing,
        covers: "session_ms heartbeat_ms offsets_retention_ms service/groups/rounds.rs",
        ..LOGS
    },
    Row {
        name: "500 transactions time out",
        shape: Shape::Transactions(500),
        topics: 1,
        partitions: 100,
        end: End::Abort,
        covers: "transaction/jobs.rs transaction/start.rs transaction/hanging.rs",
        ..LOGS
    },
];
