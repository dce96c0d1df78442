//! Layouts of partition requests.

use super::{Shape, bytes, int8, int16, int32, int32s, int64, list, part, text, uuid};

pub(crate) const PRODUCE: Shape = Shape {
    compact_from: 9,
    fields: &[
        text("transactional_id"),
        int16("acks"),
        int32("timeout_ms"),
        list(
            "topic_data",
            &[
                text("name").until(12),
                uuid("topic_id").from(13),
                list("partition_data", &[int32("index"), bytes("records")]),
            ],
        ),
    ],
};

pub(crate) const FETCH: Shape = Shape {
    compact_from: 12,
    fields: &[
        int32("replica_id").until(14),
        int32("max_wait_ms"),
        int32("min_bytes"),
        int32("max_bytes"),
        int8("isolation_level"),
        int32("session_id").from(7),
        int32("session_epoch").from(7),
        list(
            "topics",
            &[
                text("topic").until(12),
                uuid("topic_id").from(13),
                list(
                    "partitions",
                    &[
                        int32("partition"),
                        int32("current_leader_epoch").from(9),
                        int64("fetch_offset"),
                        int32("last_fetched_epoch").from(12),
                        int64("log_start_offset").from(5),
                        int32("partition_max_bytes"),
                        uuid("replica_directory_id").from(17).tagged(0),
                        int64("high_watermark").from(18).tagged(1),
                    ],
                ),
            ],
        ),
        list(
            "forgotten_topics_data",
            &[
                text("topic").until(12),
                uuid("topic_id").from(13),
                int32s("partitions"),
            ],
        )
        .from(7),
        text("rack_id").from(11),
        text("cluster_id").tagged(0),
        part("replica_state", &[int32("replica_id"), int64("replica_epoch")])
            .from(15)
            .tagged(1),
    ],
};

pub(crate) const LIST_OFFSETS: Shape = Shape {
    compact_from: 6,
    fields: &[
        int32("replica_id"),
        int8("isolation_level").from(2),
        list(
            "topics",
            &[
                text("name"),
                list(
                    "partitions",
                    &[
                        int32("partition_index"),
                        int32("current_leader_epoch").from(4),
                        int64("timestamp"),
                    ],
                ),
            ],
        ),
        int32("timeout_ms").from(10),
    ],
};

pub(crate) const OFFSET_FOR_LEADER_EPOCH: Shape = Shape {
    compact_from: 4,
    fields: &[
        int32("replica_id").from(3),
        list(
            "topics",
            &[
                text("topic"),
                list(
                    "partitions",
                    &[
                        int32("partition"),
                        int32("current_leader_epoch"),
                        int32("leader_epoch"),
                    ],
                ),
            ],
        ),
    ],
};

pub(crate) const DELETE_RECORDS: Shape = Shape {
    compact_from: 2,
    fields: &[
        list(
            "topics",
            &[
                text("name"),
                list("partitions", &[int32("partition_index"), int64("offset")]),
            ],
        ),
        int32("timeout_ms"),
    ],
};

pub(crate) const INIT_PRODUCER_ID: Shape = Shape {
    compact_from: 2,
    fields: &[
        text("transactional_id"),
        int32("transaction_timeout_ms"),
        int64("producer_id").from(3),
        int16("producer_epoch").from(3),
    ],
};
