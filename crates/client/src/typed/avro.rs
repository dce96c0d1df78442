//! Avro values, by serde.

use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::writer::datum::GenericDatumWriter;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Format, Payloads};
use crate::client::Client;

impl Client {
    /// Begins a codec for a topic's values in Avro.
    ///
    /// Each record is read by its writer's schema, and serde matches the fields by name. So a field
    /// that older records lack needs `#[serde(default)]`, like its default in the schema.
    ///
    /// The library apache-avro decodes the records. A malformed one can make it allocate hundreds
    /// of megabytes, so let the topic check its records if you do not trust its producers.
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
            payloads: |text| match Schema::parse_str(text) {
                Ok(schema) => Ok(Arc::new(schema)),
                Err(error) => Err(error.to_string()),
            },
        };
        CodecBuilder::new(self.admin(), format, topic)
    }
}

/// Values go through the library's `Value`, which matches fields by name and ignores type names.
impl<T: Serialize + DeserializeOwned> Payloads<T> for Schema {
    fn write(&self, value: &T, out: &mut Vec<u8>) -> Result<(), String> {
        let mut write = || {
            let value = apache_avro::to_value(value)?.resolve(self)?;
            GenericDatumWriter::builder(self)
                .build()?
                .write_value_ref(out, &value)
        };
        write().map(drop).map_err(|error| error.to_string())
    }

    fn read(&self, mut payload: &[u8]) -> Result<T, String> {
        let mut read = || {
            apache_avro::from_value(
                &GenericDatumReader::builder(self)
                    .build()?
                    .read_value(&mut payload)?,
            )
        };
        read().map_err(|error| error.to_string())
    }
}
