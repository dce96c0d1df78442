//! Protobuf values, by prost.

use prost::Message;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Read, Source, Write};
use crate::client::Client;

impl Client {
    /// Begins a codec for a topic's values in Protobuf. It refuses a record of
    /// [another message](CodecBuilder::message) than `T`.
    pub fn protobuf<T: Message + Default + 'static>(&self, topic: &str) -> CodecBuilder<T> {
        self.codec(topic, SchemaFormat::Protobuf, Some(writer), Some(reader))
    }
}

#[expect(clippy::unnecessary_wraps, reason = "all formats have one signature")]
fn writer<T: Message + 'static>(_: &Source<'_>) -> Result<Write<T>, String> {
    Ok(Box::new(|value, out| {
        value.encode(out).map_err(|error| error.to_string())
    }))
}

#[expect(clippy::unnecessary_wraps, reason = "all formats have one signature")]
fn reader<T: Message + Default + 'static>(_: &Source<'_>) -> Result<Read<T>, String> {
    Ok(Box::new(|payload| {
        T::decode(payload).map_err(|error| error.to_string())
    }))
}
