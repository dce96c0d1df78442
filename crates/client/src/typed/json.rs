//! JSON values, by serde.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Read, Source, Write};
use crate::client::Client;

impl Client {
    /// Begins a codec for a topic's values in JSON, with a JSON Schema. It also reads bare JSON,
    /// and writes that if the topic's check is `json`.
    pub fn json<T: Serialize + DeserializeOwned + 'static>(&self, topic: &str) -> CodecBuilder<T> {
        self.codec(topic, SchemaFormat::Json, Some(writer), Some(reader))
    }

    /// Like [`json`](Self::json), for a type that is only written.
    pub fn json_encoder<T: Serialize + 'static>(&self, topic: &str) -> CodecBuilder<T, true, false> {
        self.codec(topic, SchemaFormat::Json, Some(writer), None)
    }

    /// Like [`json`](Self::json), for a type that is only read.
    pub fn json_decoder<T: DeserializeOwned + 'static>(&self, topic: &str) -> CodecBuilder<T, false, true> {
        self.codec(topic, SchemaFormat::Json, None, Some(reader))
    }
}

#[expect(clippy::unnecessary_wraps, reason = "all formats have one signature")]
fn writer<T: Serialize + 'static>(_: &Source<'_>) -> Result<Write<T>, String> {
    Ok(Box::new(|value, out| {
        serde_json::to_writer(out, value).map_err(|error| error.to_string())
    }))
}

#[expect(clippy::unnecessary_wraps, reason = "all formats have one signature")]
fn reader<T: DeserializeOwned + 'static>(_: &Source<'_>) -> Result<Read<T>, String> {
    Ok(Box::new(|payload| {
        serde_json::from_slice(payload).map_err(|error| error.to_string())
    }))
}
