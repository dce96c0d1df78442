//! Layouts of group requests.

use super::{NEVER, Shape, bytes, flag, int8, int32, int32s, int64, list, text, texts, uuid};

pub(crate) const FIND_COORDINATOR: Shape = Shape {
    compact_from: 3,
    fields: &[
        text("key").until(3),
        int8("key_type").from(1),
        texts("coordinator_keys").from(4),
    ],
};

pub(crate) const OFFSET_COMMIT: Shape = Shape {
    compact_from: 8,
    fields: &[
        text("group_id"),
        int32("generation_id_or_member_epoch"),
        text("member_id"),
        text("group_instance_id").from(7),
        int64("retention_time_ms").until(4),
        list(
            "topics",
            &[
                text("name"),
                uuid("topic_id").from(10),
                list(
                    "partitions",
                    &[
                        int32("partition_index"),
                        int64("committed_offset"),
                        int32("committed_leader_epoch").from(6),
                        text("committed_metadata"),
                    ],
                ),
            ],
        ),
    ],
};

pub(crate) const OFFSET_FETCH: Shape = Shape {
    compact_from: 6,
    fields: &[
        text("group_id").until(7),
        list("topics", &[text("name"), int32s("partition_indexes")]).until(7),
        list(
            "groups",
            &[
                text("group_id"),
                text("member_id").from(9),
                int32("member_epoch").from(9),
                list(
                    "topics",
                    &[
                        text("name"),
                        uuid("topic_id").from(10),
                        int32s("partition_indexes"),
                    ],
                ),
            ],
        )
        .from(8),
        flag("require_stable").from(7),
    ],
};

pub(crate) const OFFSET_DELETE: Shape = Shape {
    compact_from: NEVER,
    fields: &[
        text("group_id"),
        list(
            "topics",
            &[text("name"), list("partitions", &[int32("partition_index")])],
        ),
    ],
};

pub(crate) const JOIN_GROUP: Shape = Shape {
    compact_from: 6,
    fields: &[
        text("group_id"),
        int32("session_timeout_ms"),
        int32("rebalance_timeout_ms").from(1),
        text("member_id"),
        text("group_instance_id").from(5),
        text("protocol_type"),
        list("protocols", &[text("name"), bytes("metadata")]),
        text("reason").from(8),
    ],
};

pub(crate) const SYNC_GROUP: Shape = Shape {
    compact_from: 4,
    fields: &[
        text("group_id"),
        int32("generation_id"),
        text("member_id"),
        text("group_instance_id").from(3),
        text("protocol_type").from(5),
        text("protocol_name").from(5),
        list("assignments", &[text("member_id"), bytes("assignment")]),
    ],
};

pub(crate) const HEARTBEAT: Shape = Shape {
    compact_from: 4,
    fields: &[
        text("group_id"),
        int32("generation_id"),
        text("member_id"),
        text("group_instance_id").from(3),
    ],
};

pub(crate) const LEAVE_GROUP: Shape = Shape {
    compact_from: 4,
    fields: &[
        text("group_id"),
        text("member_id").until(2),
        list(
            "members",
            &[
                text("member_id"),
                text("group_instance_id"),
                text("reason").from(5),
            ],
        )
        .from(3),
    ],
};

pub(crate) const DESCRIBE_GROUPS: Shape = Shape {
    compact_from: 5,
    fields: &[texts("groups"), flag("include_authorized_operations").from(3)],
};

pub(crate) const LIST_GROUPS: Shape = Shape {
    compact_from: 3,
    fields: &[texts("states_filter").from(4), texts("types_filter").from(5)],
};

pub(crate) const DELETE_GROUPS: Shape = Shape {
    compact_from: 2,
    fields: &[texts("groups_names")],
};

pub(crate) const CONSUMER_GROUP_HEARTBEAT: Shape = Shape {
    compact_from: 0,
    fields: &[
        text("group_id"),
        text("member_id"),
        int32("member_epoch"),
        text("instance_id"),
        text("rack_id"),
        int32("rebalance_timeout_ms"),
        texts("subscribed_topic_names"),
        text("subscribed_topic_regex").from(1),
        text("server_assignor"),
        list("topic_partitions", &[uuid("topic_id"), int32s("partitions")]),
    ],
};

pub(crate) const CONSUMER_GROUP_DESCRIBE: Shape = Shape {
    compact_from: 0,
    fields: &[texts("group_ids"), flag("include_authorized_operations")],
};
