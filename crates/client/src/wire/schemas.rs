//! The Schemas service.

use std::time::Duration;

use tidelog_api::v1;
use tidelog_api::v1::get_schema_request::Key;
use tidelog_record::SchemaKey;
use tidelog_types::{ErrorCode, SchemaGuid, SchemaId, SchemaReference, SchemaSettings, SchemaVersion};

use super::{accepted, malformed, next_page, unary};
use crate::admin_types::schemas::{
    KnownSchema, NewSchema, RegisteredSchema, Registration, ResolvedSchema, SchemaFilter, SchemaName,
    SubjectSettings, SubjectVersion,
};
use crate::connection::Channel;
use crate::error::Result;

pub(crate) async fn list(
    channel: Channel,
    filter: &SchemaFilter,
    token: String,
    timeout: Duration,
) -> Result<(Vec<SubjectVersion>, String)> {
    let message = v1::ListSchemasRequest {
        prefix: filter.prefix.clone(),
        with_deleted: filter.with_deleted,
        latest_only: filter.latest_only,
        with_text: filter.with_text,
        page: next_page(token),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok((
        response
            .versions
            .into_iter()
            .map(version)
            .collect::<Result<_>>()?,
        response.next_token,
    ))
}

fn naming(name: &SchemaName) -> v1::GetSchemaRequest {
    let (key, version) = match name {
        SchemaName::Key(SchemaKey::Id(id)) => (Key::Id(id.0), 0),
        SchemaName::Key(SchemaKey::Guid(guid)) => (Key::Guid(guid.as_bytes().to_vec().into()), 0),
        SchemaName::Latest(subject) => (Key::Subject(subject.clone()), 0),
        SchemaName::Version(subject, version) => (Key::Subject(subject.clone()), version.0),
    };
    v1::GetSchemaRequest {
        key: Some(key),
        version,
        ..Default::default()
    }
}

pub(crate) async fn get(channel: Channel, name: &SchemaName, timeout: Duration) -> Result<ResolvedSchema> {
    resolved(unary(channel, naming(name), timeout).await?)
}

pub(crate) async fn get_known(channel: Channel, name: &SchemaName, timeout: Duration) -> Result<KnownSchema> {
    let message = v1::GetSchemaRequest {
        as_known: true,
        ..naming(name)
    };
    let response = unary(channel, message, timeout).await?;
    let last_id = SchemaId(response.last_id);
    let unknown = [
        ErrorCode::UnknownSchema,
        ErrorCode::UnknownSubject,
        ErrorCode::UnknownSchemaVersion,
    ];
    match resolved(response) {
        Err(error) if error.code().is_some_and(|code| unknown.contains(&code)) => {
            Ok(KnownSchema::Unknown { last_id })
        }
        found => found.map(|found| KnownSchema::Found(Box::new(found))),
    }
}

/// A schema as a codec needs it.
#[cfg(any(feature = "avro", feature = "protobuf", feature = "json"))]
pub(crate) struct ForCodec {
    pub(crate) resolved: ResolvedSchema,
    pub(crate) inlined: String,
    pub(crate) message_indexes: Vec<u32>,
}

#[cfg(any(feature = "avro", feature = "protobuf", feature = "json"))]
pub(crate) async fn get_for_codec(
    channel: Channel,
    name: &SchemaName,
    message: Option<&str>,
    timeout: Duration,
) -> Result<ForCodec> {
    let message = v1::GetSchemaRequest {
        for_codec: true,
        message: message.map(str::to_owned),
        ..naming(name)
    };
    let mut response = unary(channel, message, timeout).await?;
    Ok(ForCodec {
        inlined: std::mem::take(&mut response.inlined),
        message_indexes: std::mem::take(&mut response.message_indexes),
        resolved: resolved(response)?,
    })
}

pub(crate) async fn register(channel: Channel, new: &NewSchema, timeout: Duration) -> Result<Registration> {
    registration(unary(channel, new_schema(new), timeout).await?)
}

pub(crate) async fn check(
    channel: Channel,
    schemas: &[NewSchema],
    timeout: Duration,
) -> Result<Registration> {
    let schemas = schemas.iter().map(new_schema).collect();
    registration(unary(channel, v1::CheckSchemasRequest { schemas }, timeout).await?)
}

pub(crate) async fn import(
    channel: Channel,
    new: &NewSchema,
    (id, version, deleted): (SchemaId, SchemaVersion, bool),
    timeout: Duration,
) -> Result<Registration> {
    let message = v1::ImportSchemaRequest {
        schema: Some(new_schema(new)),
        id: id.0,
        version: version.0,
        deleted,
        guid: new.guid.map_or_default(|guid| guid.as_bytes().to_vec().into()),
    };
    registration(unary(channel, message, timeout).await?)
}

pub(crate) async fn delete(
    channel: Channel,
    (subject, version): (&str, Option<SchemaVersion>),
    permanent: bool,
    timeout: Duration,
) -> Result<Vec<SchemaVersion>> {
    let message = v1::DeleteSchemaRequest {
        subject: subject.to_owned(),
        version: version.map(|version| version.0),
        permanent,
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    Ok(response.versions.into_iter().map(SchemaVersion).collect())
}

pub(crate) async fn configure(
    channel: Channel,
    subject: Option<&str>,
    (reset, set): (bool, SchemaSettings),
    timeout: Duration,
) -> Result<SubjectSettings> {
    let [compatibility, policy, mode] = set.words().map(str::to_owned);
    let message = v1::ConfigureSchemasRequest {
        subject: subject.map(str::to_owned),
        reset,
        set: Some(v1::SchemaSettings {
            compatibility,
            policy,
            mode,
        }),
    };
    let response = unary(channel, message, timeout).await?;
    accepted(response.error)?;
    settings(
        response.own_settings.unwrap_or_default(),
        response.settings.unwrap_or_default(),
    )
}

fn new_schema(new: &NewSchema) -> v1::NewSchema {
    let references = new.references.iter().map(|one| v1::SchemaReference {
        name: one.name.clone(),
        subject: one.subject.to_string(),
        version: one.version.0,
    });
    v1::NewSchema {
        subject: new.subject.clone(),
        format: new.format.to_string(),
        text: new.text.clone(),
        references: references.collect(),
        metadata: new.metadata.clone(),
    }
}

fn registration(response: v1::RegisterSchemaResponse) -> Result<Registration> {
    accepted(response.error)?;
    Ok(Registration {
        version: version(response.version.unwrap_or_default())?,
        is_new: response.is_new,
    })
}

fn resolved(response: v1::GetSchemaResponse) -> Result<ResolvedSchema> {
    accepted(response.error)?;
    let place = response.version.unwrap_or_default();
    let references = response
        .references
        .into_iter()
        .map(|one| Ok((one.name, schema(one.schema)?)));
    Ok(ResolvedSchema {
        schema: schema(place.schema)?,
        version: (place.version != 0).then_some(SchemaVersion(place.version)),
        validation: response.validation.parse().unwrap_or_default(),
        references: references.collect::<Result<_>>()?,
    })
}

fn version(message: v1::SubjectVersion) -> Result<SubjectVersion> {
    let both = message.own_settings.zip(message.settings);
    Ok(SubjectVersion {
        subject: message.subject.parse().map_err(|_| malformed("subject"))?,
        version: SchemaVersion(message.version),
        is_deleted: message.deleted,
        validation: message.validation.parse().ok(),
        schema: schema(message.schema)?,
        settings: both
            .map(|(own, effective)| settings(own, effective))
            .transpose()?,
    })
}

fn schema(message: Option<v1::Schema>) -> Result<RegisteredSchema> {
    let message = message.unwrap_or_default();
    let references = message.references.into_iter().map(|one| {
        Ok(SchemaReference {
            subject: one.subject.parse().map_err(|_| malformed("subject"))?,
            name: one.name,
            version: SchemaVersion(one.version),
        })
    });
    Ok(RegisteredSchema {
        id: SchemaId(message.id),
        guid: SchemaGuid::from_slice(&message.guid).ok_or_else(|| malformed("schema GUID"))?,
        format: message.format.parse().map_err(|_| malformed("schema format"))?,
        text: message.text,
        references: references.collect::<Result<_>>()?,
        metadata: message.metadata,
        descriptor: message.descriptor,
        flaw: message.flaw,
    })
}

fn settings(own: v1::SchemaSettings, effective: v1::SchemaSettings) -> Result<SubjectSettings> {
    let parse = |words: v1::SchemaSettings| {
        SchemaSettings::from_words(&words.compatibility, &words.policy, &words.mode)
            .map_err(|_| malformed("schema setting"))
    };
    Ok(SubjectSettings {
        own: parse(own)?,
        effective: parse(effective)?,
    })
}
