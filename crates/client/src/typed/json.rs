//! JSON values, by serde.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Format, Payloads};
use crate::client::Client;

struct Json;

impl Client {
    /// Begins a codec for a topic's values in JSON, with a JSON Schema. It also reads bare JSON,
    /// and writes that if the topic's check is `json`.
    pub fn json<T: Serialize + DeserializeOwned + 'static>(&self, topic: &str) -> CodecBuilder<T> {
        let format = Format {
            format: SchemaFormat::Json,
            payloads: |_| Ok(Arc::new(Json)),
        };
        CodecBuilder::new(self.admin(), format, topic)
    }
}

impl<T: Serialize + DeserializeOwned> Payloads<T> for Json {
    fn write(&self, value: &T, out: &mut Vec<u8>) -> Result<(), String> {
        serde_json::to_writer(out, value).map_err(|error| error.to_string())
    }

    fn read(&self, payload: &[u8]) -> Result<T, String> {
        serde_json::from_slice(payload).map_err(|error| error.to_string())
    }
}
