//! Avro values, by serde.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_avro_fast::Schema;
use serde_avro_fast::ser::SerializerConfig;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Format, Payloads};
use crate::client::Client;

impl Client {
    /// Begins a codec for a topic's values in Avro.
    ///
    /// Each record is read by its writer's schema, and serde matches the fields by name. So a field
    /// that older records lack needs `#[serde(default)]`, like its default in the schema.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client, mut consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Order {
    ///     id: i64,
    /// }
    ///
    /// let schema = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
    /// let orders = client.avro::<Order>("orders").schema(schema).build().await?;
    /// let record = tidelog_client::Record::to("orders").value(orders.encode(&Order { id: 1 })?);
    /// client.producer().build().await?.send(record).await?;
    /// let order = orders.decode(&consumer.recv().await?).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn avro<T: Serialize + DeserializeOwned + 'static>(&self, topic: &str) -> CodecBuilder<T> {
        let format = Format {
            format: SchemaFormat::Avro,
            payloads: |text| match text.parse::<Schema>() {
                Ok(schema) => Ok(Arc::new(schema)),
                Err(error) => Err(error.to_string()),
            },
        };
        CodecBuilder::new(self.admin(), format, topic)
    }
}

impl<T: Serialize + DeserializeOwned> Payloads<T> for Schema {
    fn write(&self, value: &T, out: &mut Vec<u8>) -> Result<(), String> {
        serde_avro_fast::to_datum(value, out, &mut SerializerConfig::new(self))
            .map(drop)
            .map_err(|error| error.to_string())
    }

    fn read(&self, payload: &[u8]) -> Result<T, String> {
        serde_avro_fast::from_datum_slice(payload, self).map_err(|error| error.to_string())
    }
}
