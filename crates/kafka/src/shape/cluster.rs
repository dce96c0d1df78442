//! Layouts of cluster and topic requests.

use super::{Shape, flag, int8, int16, int32, int32s, list, text, texts, uuid};

pub(crate) const API_VERSIONS: Shape = Shape {
    compact_from: 3,
    fields: &[
        text("client_software_name").from(3),
        text("client_software_version").from(3),
    ],
};

pub(crate) const METADATA: Shape = Shape {
    compact_from: 9,
    fields: &[
        list("topics", &[uuid("topic_id").from(10), text("name")]),
        flag("allow_auto_topic_creation").from(4),
        flag("include_cluster_authorized_operations").from(8).until(10),
        flag("include_topic_authorized_operations").from(8),
    ],
};

pub(crate) const DESCRIBE_CLUSTER: Shape = Shape {
    compact_from: 0,
    fields: &[
        flag("include_cluster_authorized_operations"),
        int8("endpoint_type").from(1),
        flag("include_fenced_brokers").from(2),
    ],
};

pub(crate) const CREATE_TOPICS: Shape = Shape {
    compact_from: 5,
    fields: &[
        list(
            "topics",
            &[
                text("name"),
                int32("num_partitions"),
                int16("replication_factor"),
                list("assignments", &[int32("partition_index"), int32s("broker_ids")]),
                list("configs", &[text("name"), text("value")]),
            ],
        ),
        int32("timeout_ms"),
        flag("validate_only"),
    ],
};

pub(crate) const DELETE_TOPICS: Shape = Shape {
    compact_from: 4,
    fields: &[
        list("topics", &[text("name"), uuid("topic_id")]).from(6),
        texts("topic_names").until(5),
        int32("timeout_ms"),
    ],
};

pub(crate) const CREATE_PARTITIONS: Shape = Shape {
    compact_from: 2,
    fields: &[
        list(
            "topics",
            &[
                text("name"),
                int32("count"),
                list("assignments", &[int32s("broker_ids")]),
            ],
        ),
        int32("timeout_ms"),
        flag("validate_only"),
    ],
};

pub(crate) const DESCRIBE_CONFIGS: Shape = Shape {
    compact_from: 4,
    fields: &[
        list(
            "resources",
            &[
                int8("resource_type"),
                text("resource_name"),
                texts("configuration_keys"),
            ],
        ),
        flag("include_synonyms"),
        flag("include_documentation").from(3),
    ],
};

pub(crate) const ALTER_CONFIGS: Shape = Shape {
    compact_from: 2,
    fields: &[
        list(
            "resources",
            &[
                int8("resource_type"),
                text("resource_name"),
                list("configs", &[text("name"), text("value")]),
            ],
        ),
        flag("validate_only"),
    ],
};

pub(crate) const INCREMENTAL_ALTER_CONFIGS: Shape = Shape {
    compact_from: 1,
    fields: &[
        list(
            "resources",
            &[
                int8("resource_type"),
                text("resource_name"),
                list(
                    "configs",
                    &[text("name"), int8("config_operation"), text("value")],
                ),
            ],
        ),
        flag("validate_only"),
    ],
};
