//! Request layouts of share groups (KIP-932).

use super::{Field, Kind, Shape, field, flag, int8, int32, int32s, int64, list, text, texts, uuid};

pub(crate) const HEARTBEAT: Shape = Shape {
    compact_from: 0,
    fields: &[
        text("group_id"),
        text("member_id"),
        int32("member_epoch"),
        text("rack_id"),
        texts("subscribed_topic_names"),
    ],
};

pub(crate) const DESCRIBE: Shape = Shape {
    compact_from: 0,
    fields: &[texts("group_ids"), flag("include_authorized_operations")],
};

const TOPICS: Field = list(
    "topics",
    &[
        uuid("topic_id"),
        list(
            "partitions",
            &[
                int32("partition_index"),
                list(
                    "acknowledgement_batches",
                    &[
                        int64("first_offset"),
                        int64("last_offset"),
                        field("acknowledge_types", Kind::Numbers(1)),
                    ],
                ),
            ],
        ),
    ],
);

pub(crate) const FETCH: Shape = Shape {
    compact_from: 0,
    fields: &[
        text("group_id"),
        text("member_id"),
        int32("share_session_epoch"),
        int32("max_wait_ms"),
        int32("min_bytes"),
        int32("max_bytes"),
        int32("max_records"),
        int32("batch_size"),
        int8("share_acquire_mode").from(2),
        flag("is_renew_ack").from(2),
        TOPICS,
        list("forgotten_topics_data", &[uuid("topic_id"), int32s("partitions")]),
    ],
};

pub(crate) const ACKNOWLEDGE: Shape = Shape {
    compact_from: 0,
    fields: &[
        text("group_id"),
        text("member_id"),
        int32("share_session_epoch"),
        flag("is_renew_ack").from(2),
        TOPICS,
    ],
};

pub(crate) const DESCRIBE_OFFSETS: Shape = Shape {
    compact_from: 0,
    fields: &[list(
        "groups",
        &[
            text("group_id"),
            list("topics", &[text("topic_name"), int32s("partitions")]),
        ],
    )],
};

pub(crate) const ALTER_OFFSETS: Shape = Shape {
    compact_from: 0,
    fields: &[
        text("group_id"),
        list(
            "topics",
            &[
                text("topic_name"),
                list("partitions", &[int32("partition_index"), int64("start_offset")]),
            ],
        ),
    ],
};

pub(crate) const DELETE_OFFSETS: Shape = Shape {
    compact_from: 0,
    fields: &[text("group_id"), list("topics", &[text("topic_name")])],
};
