//! Encoding of the schema registry's records and command.

use std::str::FromStr;
use std::sync::Arc;

use tidelog_cluster::MetadataIndex;
use tidelog_cluster::schemas::{
    RegistryState, SchemaChange, SchemaContent, SchemaEdit, SettingsEdit, Switches, VersionEntry,
    VersionToAdd,
};
use tidelog_proto::storage::v1 as pb;
use tidelog_proto::storage::v1::alter_schemas_command::{self as command, Edit};
use tidelog_proto::storage::v1::registry_record::{self as record, Record};
use tidelog_types::{SchemaId, SchemaReference, SchemaSettings, SchemaVersion, Subject};

use super::topic::creator_from;
use super::{DecodeError, uuid};

/// Returns `None` for a removal, which has no record.
pub(super) fn change_to(change: &SchemaChange) -> Option<pb::RegistryRecord> {
    let record = match change {
        SchemaChange::State(state) => Record::State(record::State {
            settings: Some(settings_to(state.settings, state.switches)),
            revision: state.revision.0,
            last_id: state.last_id,
        }),
        SchemaChange::Schema(id, content, creator) => Record::Schema(record::Schema {
            creator: creator.as_ref().map(ToString::to_string),
            id: id.0,
            content: Some(content_to(content.as_ref()?)),
        }),
        SchemaChange::Subject(name, subject, creator) => {
            let (settings, switches, revision) = (*subject)?;
            Record::Subject(record::Subject {
                name: name.to_string(),
                settings: Some(settings_to(settings, switches)),
                revision: revision.0,
                creator: creator.as_ref().map(ToString::to_string),
            })
        }
        SchemaChange::Version(subject, version, entry) => Record::Version(record::Version {
            subject: subject.to_string(),
            version: version.0,
            id: (*entry)?.id.0,
            deleted: (*entry)?.is_deleted,
        }),
    };
    Some(pb::RegistryRecord { record: Some(record) })
}

pub(super) fn change_from(message: pb::RegistryRecord) -> Result<SchemaChange, DecodeError> {
    Ok(
        match message.record.ok_or(DecodeError::Field("registry record"))? {
            Record::State(state) => SchemaChange::State(RegistryState {
                settings: settings_from(state.settings.as_ref())?,
                switches: switches_from(state.settings.as_ref()),
                revision: MetadataIndex(state.revision),
                last_id: state.last_id,
            }),
            Record::Schema(schema) => SchemaChange::Schema(
                SchemaId(schema.id),
                Some(content_from(schema.content)?),
                creator_from(schema.creator)?,
            ),
            Record::Subject(own) => SchemaChange::Subject(
                subject(&own.name)?,
                Some((
                    settings_from(own.settings.as_ref())?,
                    switches_from(own.settings.as_ref()),
                    MetadataIndex(own.revision),
                )),
                creator_from(own.creator)?,
            ),
            Record::Version(own) => {
                let entry = VersionEntry {
                    id: SchemaId(own.id),
                    is_deleted: own.deleted,
                };
                SchemaChange::Version(subject(&own.subject)?, SchemaVersion(own.version), Some(entry))
            }
        },
    )
}

pub(super) fn command_to(edit: &SchemaEdit) -> pb::AlterSchemasCommand {
    let add = |new: &VersionToAdd| command::Add {
        subject: new.subject.to_string(),
        content: Some(content_to(&new.content)),
        judged_at: new.judged_at.0,
        user: new.user.as_ref().map(ToString::to_string),
    };
    let edit = match edit {
        SchemaEdit::CatchUp => None,
        SchemaEdit::Register(new) => Some(Edit::Register(add(new))),
        SchemaEdit::Import {
            new,
            id,
            version,
            is_deleted,
        } => Some(Edit::Import(command::Import {
            add: Some(add(new)),
            id: id.0,
            version: version.map(|version| version.0),
            deleted: *is_deleted,
        })),
        SchemaEdit::Delete {
            subject,
            version,
            permanent,
        } => Some(Edit::Delete(command::Delete {
            subject: subject.to_string(),
            version: version.map(|version| version.0),
            permanent: *permanent,
        })),
        SchemaEdit::Configure(edit) => Some(Edit::Configure(command::Configure {
            subject: edit.subject.as_ref().map(Subject::to_string),
            resets_compatibility: edit.resets_compatibility,
            resets_mode: edit.resets_mode,
            set: Some(settings_to(edit.set, edit.switches)),
            user: edit.user.as_ref().map(ToString::to_string),
        })),
    };
    pb::AlterSchemasCommand { edit }
}

pub(super) fn command_from(message: pb::AlterSchemasCommand) -> Result<SchemaEdit, DecodeError> {
    let add = |add: command::Add| {
        Ok::<_, DecodeError>(VersionToAdd {
            subject: subject(&add.subject)?,
            content: content_from(add.content)?,
            judged_at: MetadataIndex(add.judged_at),
            user: creator_from(add.user)?,
        })
    };
    Ok(match message.edit {
        None => SchemaEdit::CatchUp,
        Some(Edit::Register(new)) => SchemaEdit::Register(add(new)?),
        Some(Edit::Import(import)) => SchemaEdit::Import {
            new: add(import.add.unwrap_or_default())?,
            id: SchemaId(import.id),
            version: import.version.map(SchemaVersion),
            is_deleted: import.deleted,
        },
        Some(Edit::Delete(delete)) => SchemaEdit::Delete {
            subject: subject(&delete.subject)?,
            version: delete.version.map(SchemaVersion),
            permanent: delete.permanent,
        },
        Some(Edit::Configure(edit)) => SchemaEdit::Configure(SettingsEdit {
            subject: edit.subject.as_deref().map(subject).transpose()?,
            resets_compatibility: edit.resets_compatibility,
            resets_mode: edit.resets_mode,
            set: settings_from(edit.set.as_ref())?,
            switches: switches_from(edit.set.as_ref()),
            user: creator_from(edit.user)?,
        }),
    })
}

fn content_to(content: &SchemaContent) -> pb::SchemaContent {
    let references = content
        .references
        .iter()
        .map(|one| pb::schema_content::Reference {
            name: one.name.clone(),
            subject: one.subject.to_string(),
            version: one.version.0,
        });
    pb::SchemaContent {
        format: content.format.to_string(),
        text: content.text.clone(),
        descriptor: content.descriptor.clone().into(),
        references: references.collect(),
        metadata: content.metadata.clone(),
        digest: content.digest.to_vec().into(),
        guid: content.guid.as_bytes().to_vec().into(),
        flaw: content.flaw.clone(),
    }
}

fn content_from(message: Option<pb::SchemaContent>) -> Result<Arc<SchemaContent>, DecodeError> {
    let message = message.unwrap_or_default();
    let references = message.references.into_iter().map(|one| {
        Ok(SchemaReference {
            subject: subject(&one.subject)?,
            name: one.name,
            version: SchemaVersion(one.version),
        })
    });
    Ok(Arc::new(SchemaContent {
        format: message
            .format
            .parse()
            .map_err(|_| DecodeError::Field("schema format"))?,
        text: message.text,
        descriptor: message.descriptor.to_vec(),
        references: references.collect::<Result<_, DecodeError>>()?,
        metadata: message.metadata,
        digest: message.digest[..]
            .try_into()
            .map_err(|_| DecodeError::Field("schema digest"))?,
        guid: uuid!(SchemaGuid, message.guid, "schema GUID")?,
        flaw: message.flaw,
    }))
}

fn settings_to(settings: SchemaSettings, switches: Switches) -> pb::RegistrySettings {
    let [compatibility, policy, mode] = settings.words().map(str::to_owned);
    pb::RegistrySettings {
        compatibility,
        policy,
        mode,
        normalize: switches.normalize,
        overrides: switches.overrides,
    }
}

fn switches_from(message: Option<&pb::RegistrySettings>) -> Switches {
    Switches {
        normalize: message.and_then(|message| message.normalize),
        overrides: message.is_some_and(|message| message.overrides),
    }
}

fn settings_from(message: Option<&pb::RegistrySettings>) -> Result<SchemaSettings, DecodeError> {
    let message = message.cloned().unwrap_or_default();
    SchemaSettings::from_words(&message.compatibility, &message.policy, &message.mode)
        .map_err(|_| DecodeError::Field("registry setting"))
}

fn subject(name: &str) -> Result<Subject, DecodeError> {
    Subject::from_str(name).map_err(|_| DecodeError::Field("subject"))
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tidelog_types::{Compatibility, CompatibilityPolicy, SchemaFormat, SchemaGuid, SchemaMode};

    use super::*;

    const SETTINGS: SchemaSettings = SchemaSettings {
        compatibility: Some(Compatibility::FullTransitive),
        policy: Some(CompatibilityPolicy::Lenient),
        mode: Some(SchemaMode::ReadOnly),
    };

    fn subject() -> Subject {
        "orders-value".parse().unwrap()
    }

    fn content() -> Arc<SchemaContent> {
        Arc::new(SchemaContent {
            format: SchemaFormat::Protobuf,
            text: "text".to_owned(),
            descriptor: vec![1, 2],
            references: vec![SchemaReference {
                name: "a.proto".to_owned(),
                subject: subject(),
                version: SchemaVersion(3),
            }],
            metadata: Some("{}".to_owned()),
            digest: [4; 32],
            guid: SchemaGuid::from_slice(&[5; 16]).unwrap(),
            flaw: Some("flaw".to_owned()),
        })
    }

    #[test]
    fn stored_switches_are_read() {
        let switches = Switches {
            normalize: Some(false),
            overrides: true,
        };
        let stored = pb::RegistrySettings::decode(&[0x20, 0, 0x28, 1][..]).unwrap();
        assert_eq!(settings_to(SchemaSettings::default(), switches), stored);
        let change = SchemaChange::Subject(
            subject(),
            Some((SETTINGS, switches, MetadataIndex(9))),
            "ada".parse().ok(),
        );
        assert_eq!(change_from(change_to(&change).unwrap()).unwrap(), change);
    }

    #[test]
    fn stored_commands_and_records_are_read() {
        let new = VersionToAdd {
            subject: subject(),
            content: content(),
            judged_at: MetadataIndex(6),
            user: None,
        };
        let (id, version, revision) = (SchemaId(7), SchemaVersion(8), MetadataIndex(9));
        let edits = [
            SchemaEdit::CatchUp,
            SchemaEdit::Register(new.clone()),
            SchemaEdit::Import {
                new,
                id,
                version: Some(version),
                is_deleted: true,
            },
            SchemaEdit::Delete {
                subject: subject(),
                version: Some(version),
                permanent: true,
            },
            SchemaEdit::Configure(SettingsEdit {
                subject: Some(subject()),
                resets_compatibility: true,
                resets_mode: false,
                set: SETTINGS,
                user: None,
                switches: Switches::default(),
            }),
        ];
        let changes = [
            SchemaChange::State(RegistryState {
                settings: SETTINGS,
                switches: Switches::default(),
                revision,
                last_id: 10,
            }),
            SchemaChange::Schema(id, Some(content()), None),
            SchemaChange::Subject(subject(), Some((SETTINGS, Switches::default(), revision)), None),
            SchemaChange::Version(subject(), version, Some(VersionEntry { id, is_deleted: true })),
        ];
        let mut lines = include_str!("../../fixtures/schemas-v1.hex")
            .lines()
            .map(crate::codec::tests::from_hex);
        for edit in edits {
            let stored = pb::AlterSchemasCommand::decode(&*lines.next().unwrap()).unwrap();
            assert_eq!(command_to(&edit), stored);
            assert_eq!(command_from(stored).unwrap(), edit);
        }
        for change in changes {
            let stored = pb::RegistryRecord::decode(&*lines.next().unwrap()).unwrap();
            assert_eq!(change_to(&change).as_ref(), Some(&stored));
            assert_eq!(change_from(stored).unwrap(), change);
        }
    }
}
