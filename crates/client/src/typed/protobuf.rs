//! Protobuf values, by prost.

use std::sync::Arc;

use prost::Message;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Format, Payloads};
use crate::client::Client;

struct Protobuf;

impl Client {
    /// Begins a codec for a topic's values in Protobuf. Every record is read as `T`, whichever
    /// message it names.
    pub fn protobuf<T: Message + Default + 'static>(&self, topic: &str) -> CodecBuilder<T> {
        let format = Format {
            format: SchemaFormat::Protobuf,
            payloads: |_| Ok(Arc::new(Protobuf)),
        };
        CodecBuilder::new(self.admin(), format, topic)
    }
}

impl<T: Message + Default> Payloads<T> for Protobuf {
    fn write(&self, value: &T, out: &mut Vec<u8>) -> Result<(), String> {
        value.encode(out).map_err(|error| error.to_string())
    }

    fn read(&self, payload: &[u8]) -> Result<T, String> {
        T::decode(payload).map_err(|error| error.to_string())
    }
}
