//! Avro values, by serde.

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{Alias, Name};
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidelog_types::SchemaFormat;

use super::codec::{CodecBuilder, Read, Source, Write};
use crate::client::Client;

impl Client {
    /// Begins a codec for a topic's values in Avro.
    ///
    /// Each record is read by its writer's schema, and serde matches the fields by name. So a field
    /// that older records lack needs `#[serde(default)]`, like its default in the schema. A
    /// record of [another type](CodecBuilder::message) is refused, even if its fields fit.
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
        self.codec(topic, SchemaFormat::Avro, Some(writer), Some(reader))
    }

    /// Like [`avro`](Self::avro), for a type that is only written.
    pub fn avro_encoder<T: Serialize + 'static>(&self, topic: &str) -> CodecBuilder<T, true, false> {
        self.codec(topic, SchemaFormat::Avro, Some(writer), None)
    }

    /// Like [`avro`](Self::avro), for a type that is only read.
    pub fn avro_decoder<T: DeserializeOwned + 'static>(&self, topic: &str) -> CodecBuilder<T, false, true> {
        self.codec(topic, SchemaFormat::Avro, None, Some(reader))
    }
}

/// Returns a union's branches, or else the schema itself.
fn branches(schema: &Schema) -> &[Schema] {
    match schema {
        Schema::Union(union) => union.variants(),
        other => std::slice::from_ref(other),
    }
}

/// Returns a type's name and aliases without their namespaces, as Avro compares them.
fn names(schema: &Schema) -> impl Iterator<Item = &str> {
    let aliases = schema.aliases().into_iter().flatten().map(Alias::name);
    schema.name().map(Name::name).into_iter().chain(aliases)
}

fn is_named(schema: &Schema, name: &str) -> bool {
    names(schema).any(|own| own == name) || schema.name().is_some_and(|own| own.fullname(None) == name)
}

/// Returns the index of the branch that the Rust type stands for, unless it stands for all.
fn own_branch(schema: &Schema, source: &Source<'_>) -> Result<Option<usize>, String> {
    let name = source.message.unwrap_or(source.type_name);
    match (
        branches(schema).iter().position(|one| is_named(one, name)),
        source.message,
    ) {
        (None, Some(name)) => Err(format!("it has no type {name}")),
        (found, _) => Ok(found.or(schema.name().map(|_| 0))),
    }
}

/// Returns the names under which writers may know the Rust type. Without any, all types are read.
fn own_names(written: &Schema, source: &Source<'_>) -> Result<Vec<String>, String> {
    if source.own_text.is_empty() {
        let is_known = branches(written)
            .iter()
            .any(|one| is_named(one, source.type_name));
        let name = source.message.or(is_known.then_some(source.type_name));
        return Ok(name.into_iter().map(str::to_owned).collect());
    }
    let own = parse(source.own_text)?;
    let branch = own_branch(&own, source)?.map(|index| &branches(&own)[index]);
    Ok(branch.into_iter().flat_map(names).map(str::to_owned).collect())
}

fn parse(text: &str) -> Result<Schema, String> {
    Schema::parse_str(text).map_err(|error| error.to_string())
}

/// Values go through the library's `Value`, which matches fields by name and ignores type names. So
/// the library would take the first branch whose fields fit.
fn writer<T: Serialize + 'static>(source: &Source<'_>) -> Result<Write<T>, String> {
    let schema = parse(source.text)?;
    let branch = own_branch(&schema, source)?.filter(|_| matches!(schema, Schema::Union(_)));
    Ok(Box::new(move |value, out| {
        let mut write = || {
            let value = apache_avro::to_value(value)?;
            let value = match branch {
                Some(index) => {
                    let value = value.resolve_schemata(&branches(&schema)[index], vec![&schema])?;
                    Value::Union(index as u32, Box::new(value))
                }
                None => value.resolve(&schema)?,
            };
            GenericDatumWriter::builder(&schema)
                .build()?
                .write_value_ref(out, &value)
        };
        write().map(drop).map_err(|error| error.to_string())
    }))
}

fn reader<T: DeserializeOwned + 'static>(source: &Source<'_>) -> Result<Read<T>, String> {
    let schema = parse(source.text)?;
    let own = own_names(&schema, source)?;
    Ok(Box::new(move |mut payload| {
        let mut read = || {
            GenericDatumReader::builder(&schema)
                .build()?
                .read_value(&mut payload)
        };
        let value = read().map_err(|error| error.to_string())?;
        let written = match (&value, &schema) {
            (Value::Union(index, _), Schema::Union(union)) => &union.variants()[*index as usize],
            _ => &schema,
        };
        if let (Some(name), Some(expected)) = (written.name(), own.first())
            && !own.iter().any(|own| is_named(written, own))
        {
            return Err(format!(
                "its type is {}, not {expected}; give each type its own codec",
                name.name()
            ));
        }
        apache_avro::from_value(&value).map_err(|error| error.to_string())
    }))
}
