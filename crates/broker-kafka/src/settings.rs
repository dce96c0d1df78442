//! The settings of the Kafka front end.

use std::time::Duration;

/// Settings for Kafka clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KafkaSettings {
    /// Kafka's `connections.max.reauth.ms`: the longest SASL session. `None` means no limit.
    pub max_session: Option<Duration>,
    /// True if a missing topic is created when a client requests it.
    pub auto_create_topics: bool,
}
