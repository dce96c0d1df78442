//! A client's connection, as operators see it.

/// One open connection. The command line and the HTTP API show it as this JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct ConnectionListing {
    /// The broker's id, a hyphen and a number.
    pub id: String,
    /// The broker that serves it.
    pub broker: u32,
    /// The user who has logged in last.
    pub user: Option<String>,
    /// `grpc`, `kafka`, `amqp`, `sqs`, `registry` or `http`.
    pub protocol: String,
    /// The client's name for itself. It may be empty.
    pub client: String,
    /// The address and port that the broker sees.
    pub address: String,
    /// Milliseconds since it was opened.
    pub age_ms: u64,
    /// Bytes from the client, after decryption.
    pub received_bytes: u64,
    /// Bytes to the client.
    pub sent_bytes: u64,
    /// Number of open AMQP channels.
    pub channel_count: u32,
    /// Up to 16 of them, those with the most unacknowledged messages first.
    pub channels: Vec<ChannelListing>,
    /// The vhost of an open AMQP connection.
    pub vhost: Option<String>,
}

/// One AMQP channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct ChannelListing {
    /// The number that its client chose.
    pub number: u32,
    /// The last prefetch that the client set, or 0 without a limit.
    pub prefetch: u32,
    /// Number of its consumers.
    pub consumers: u32,
    /// Number of delivered messages without a verdict.
    pub unacked: u32,
}
