//! Layouts of admin requests other than for topics: log directories, elections, the quorum, ACLs
//! and quotas.

use super::{NEVER, Shape, bytes, flag, int8, int16, int32, int32s, int64, list, maybe, text};

pub(crate) const SASL_HANDSHAKE: Shape = Shape {
    compact_from: NEVER,
    fields: &[text("mechanism")],
};

pub(crate) const SASL_AUTHENTICATE: Shape = Shape {
    compact_from: 2,
    fields: &[bytes("auth_bytes")],
};

pub(crate) const DESCRIBE_LOG_DIRS: Shape = Shape {
    compact_from: 2,
    fields: &[list("topics", &[text("topic"), int32s("partitions")])],
};

pub(crate) const ELECT_LEADERS: Shape = Shape {
    compact_from: 2,
    fields: &[
        int8("election_type").from(1),
        list("topic_partitions", &[text("topic"), int32s("partitions")]),
        int32("timeout_ms"),
    ],
};

pub(crate) const DESCRIBE_TOPIC_PARTITIONS: Shape = Shape {
    compact_from: 0,
    fields: &[
        list("topics", &[text("name")]),
        int32("response_partition_limit"),
        maybe("cursor", &[text("topic_name"), int32("partition_index")]),
    ],
};

pub(crate) const LIST_CONFIG_RESOURCES: Shape = Shape {
    compact_from: 0,
    // An array of one-byte integers has the same encoding as bytes.
    fields: &[bytes("resource_types").from(1)],
};

pub(crate) const DESCRIBE_QUORUM: Shape = Shape {
    compact_from: 0,
    fields: &[list(
        "topics",
        &[
            text("topic_name"),
            list("partitions", &[int32("partition_index")]),
        ],
    )],
};

pub(crate) const LIST_PARTITION_REASSIGNMENTS: Shape = Shape {
    compact_from: 0,
    fields: &[
        int32("timeout_ms"),
        list("topics", &[text("name"), int32s("partition_indexes")]),
    ],
};

pub(crate) const UNREGISTER_BROKER: Shape = Shape {
    compact_from: 0,
    fields: &[int32("broker_id")],
};

pub(crate) const DESCRIBE_ACLS: Shape = Shape {
    compact_from: 2,
    fields: &[
        int8("resource_type_filter"),
        text("resource_name_filter"),
        int8("pattern_type_filter").from(1),
        text("principal_filter"),
        text("host_filter"),
        int8("operation"),
        int8("permission_type"),
    ],
};

pub(crate) const CREATE_ACLS: Shape = Shape {
    compact_from: 2,
    fields: &[list(
        "creations",
        &[
            int8("resource_type"),
            text("resource_name"),
            int8("resource_pattern_type").from(1),
            text("principal"),
            text("host"),
            int8("operation"),
            int8("permission_type"),
        ],
    )],
};

pub(crate) const DELETE_ACLS: Shape = Shape {
    compact_from: 2,
    fields: &[list("filters", DESCRIBE_ACLS.fields)],
};

pub(crate) const DESCRIBE_CLIENT_QUOTAS: Shape = Shape {
    compact_from: 1,
    fields: &[
        list(
            "components",
            &[text("entity_type"), int8("match_type"), text("match")],
        ),
        flag("strict"),
    ],
};

pub(crate) const ALTER_CLIENT_QUOTAS: Shape = Shape {
    compact_from: 1,
    fields: &[
        list(
            "entries",
            &[
                list("entity", &[text("entity_type"), text("entity_name")]),
                // The value is really a float64, which has the same size.
                list("ops", &[text("key"), int64("value"), flag("remove")]),
            ],
        ),
        flag("validate_only"),
    ],
};

pub(crate) const ALTER_PARTITION_REASSIGNMENTS: Shape = Shape {
    compact_from: 0,
    fields: &[
        int32("timeout_ms"),
        flag("allow_replication_factor_change").from(1),
        list(
            "topics",
            &[
                text("name"),
                list("partitions", &[int32("partition_index"), int32s("replicas")]),
            ],
        ),
    ],
};

pub(crate) const DESCRIBE_USER_SCRAM_CREDENTIALS: Shape = Shape {
    compact_from: 0,
    fields: &[list("users", &[text("name")])],
};

pub(crate) const ALTER_USER_SCRAM_CREDENTIALS: Shape = Shape {
    compact_from: 0,
    fields: &[
        list("deletions", &[text("name"), int8("mechanism")]),
        list(
            "upsertions",
            &[
                text("name"),
                int8("mechanism"),
                int32("iterations"),
                bytes("salt"),
                bytes("salted_password"),
            ],
        ),
    ],
};

pub(crate) const UPDATE_FEATURES: Shape = Shape {
    compact_from: 0,
    fields: &[
        int32("timeout_ms"),
        list(
            "feature_updates",
            &[
                text("feature"),
                int16("max_version_level"),
                flag("allow_downgrade").until(0),
                int8("upgrade_type").from(1),
            ],
        ),
        flag("validate_only").from(1),
    ],
};

pub(crate) const DESCRIBE_PRODUCERS: Shape = Shape {
    compact_from: 0,
    fields: &[list("topics", &[text("name"), int32s("partition_indexes")])],
};
