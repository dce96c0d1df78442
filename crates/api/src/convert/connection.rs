//! Clients' connections.

use tidelog_types::{ChannelListing, ConnectionListing};

use crate::v1;

impl From<ConnectionListing> for v1::ConnectionListing {
    fn from(one: ConnectionListing) -> Self {
        let channels = one.channels.into_iter().map(|own| v1::ChannelListing {
            number: own.number,
            prefetch: own.prefetch,
            consumers: own.consumers,
            unacked: own.unacked,
        });
        Self {
            id: one.id,
            broker: one.broker,
            user: one.user,
            protocol: one.protocol,
            client: one.client,
            address: one.address,
            age_ms: one.age_ms,
            received_bytes: one.received_bytes,
            sent_bytes: one.sent_bytes,
            channel_count: one.channel_count,
            channels: channels.collect(),
            vhost: one.vhost,
        }
    }
}

impl From<v1::ConnectionListing> for ConnectionListing {
    fn from(one: v1::ConnectionListing) -> Self {
        let channels = one.channels.into_iter().map(|own| ChannelListing {
            number: own.number,
            prefetch: own.prefetch,
            consumers: own.consumers,
            unacked: own.unacked,
        });
        Self {
            id: one.id,
            broker: one.broker,
            user: one.user,
            protocol: one.protocol,
            client: one.client,
            address: one.address,
            age_ms: one.age_ms,
            received_bytes: one.received_bytes,
            sent_bytes: one.sent_bytes,
            channel_count: one.channel_count,
            channels: channels.collect(),
            vhost: one.vhost,
        }
    }
}
