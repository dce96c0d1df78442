//! `tidelog schema register` and `tidelog schema check`

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::{
    KnownSchema, NewSchema, Registration, SchemaFormat, SchemaId, SchemaName, SchemaReference, SchemaVersion,
};
use tidelog_client::{Admin, ErrorCode};

use super::CommonFlags;
use super::files::{Finder, LATEST, SchemaFile, format_of};
use super::naming::warn_if_mistyped;
use crate::exit::Failure;
use crate::{output, report};

/// Flags of `tidelog schema register` and `tidelog schema check`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Subject: TOPIC-value for a topic's values, TOPIC-key for its keys
    subject: String,
    /// The schema, in a .avsc, .proto or .json file
    file: PathBuf,
    /// The file's format, whatever its name: avro, protobuf or json
    #[arg(long, value_name = "FORMAT")]
    format: Option<SchemaFormat>,
    /// Folder to search for imports, before the file's own; repeatable
    #[arg(short = 'I', long, value_name = "DIR")]
    include: Vec<PathBuf>,
    /// Take an import from a subject instead of a file; by default its latest version; repeatable
    #[arg(long, value_name = "NAME=SUBJECT[@VERSION]", value_parser = reference)]
    reference: Vec<SchemaReference>,
    #[command(flatten)]
    common: CommonFlags,
}

#[derive(Serialize)]
struct ShownRegistration<'a> {
    subject: &'a str,
    version: SchemaVersion,
    /// Null if a check finds that the schema is new.
    id: Option<SchemaId>,
    new: bool,
}

fn reference(text: &str) -> Result<SchemaReference> {
    let (name, target) = text
        .split_once('=')
        .context("expected NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let numbered = target
        .rsplit_once('@')
        .and_then(|(subject, number)| Some((subject, SchemaVersion(number.parse().ok()?))));
    let (subject, version) = numbered.unwrap_or((target, LATEST));
    Ok(SchemaReference {
        name: name.to_owned(),
        subject: subject.parse()?,
        version,
    })
}

pub(super) async fn check(flags: &Flags) -> Result<()> {
    let (_, _, checked) = rehearse(flags).await?;
    let (subject, version) = (&flags.subject, checked.version.version);
    let sentence = if checked.is_new {
        format!(
            "{} can become version {version} of {subject}",
            flags.file.display()
        )
    } else {
        format!("{} is version {version} of {subject}", flags.file.display())
    };
    let shown = ShownRegistration {
        subject,
        version,
        id: (!checked.is_new).then_some(checked.version.schema.id),
        new: checked.is_new,
    };
    output::done(flags.common.output.output, &shown, &sentence)
}

/// Checks first, so that a refusal leaves no import behind.
pub(super) async fn register(flags: &Flags) -> Result<()> {
    let (admin, files, _) = rehearse(flags).await?;
    let (count, mut done) = (files.len(), Vec::<Registration>::new());
    for SchemaFile { path, mut schema, .. } in files {
        for reference in schema
            .references
            .iter_mut()
            .filter(|reference| reference.version == LATEST)
        {
            // An import's file may equal an older version of its subject.
            let import = done.iter().find(|one| one.version.subject == reference.subject);
            reference.version = import.map_or(LATEST, |import| import.version.version);
        }
        let registered = admin
            .register_schema(&schema)
            .await
            .with_context(|| path.display().to_string())?;
        let (version, id) = (registered.version.version, registered.version.schema.id);
        let verb = if registered.is_new {
            "is now"
        } else {
            "was already"
        };
        let sentence = format!(
            "{} {verb} version {version} of {}, with id {id}",
            path.display(),
            schema.subject
        );
        if done.len() + 1 == count {
            let shown = ShownRegistration {
                subject: &schema.subject,
                version,
                id: Some(id),
                new: registered.is_new,
            };
            output::done(flags.common.output.output, &shown, &sentence)?;
        } else if registered.is_new {
            report!("{}", tidelog_types::Printable(&sentence));
        }
        done.push(registered);
    }
    Ok(())
}

async fn rehearse(flags: &Flags) -> Result<(Admin, Vec<SchemaFile>, Registration)> {
    let finder = Finder {
        format: flags.format.map_or_else(|| format_of(&flags.file), Ok)?,
        folders: &flags.include,
        given: &flags.reference,
    };
    let mut files = finder.collect(&flags.subject, &flags.file)?;
    let is_used = |given: &&SchemaReference| files.iter().any(|file| file.schema.references.contains(given));
    if let Some(unused) = flags.reference.iter().find(|given| !is_used(given)) {
        return Err(
            Failure::usage(format!("no file imports {}; check that --reference", unused.name)).into(),
        );
    }
    let admin = flags.common.connect.admin().await?;
    for file in &mut files {
        refer_to_subjects(&admin, file).await?;
    }
    let schemas: Vec<NewSchema> = files.iter().map(|file| file.schema.clone()).collect();
    let mut error = match admin.check_schemas(&schemas).await {
        Ok(checked) => {
            if checked.is_new && checked.version.version == SchemaVersion(1) {
                warn_if_mistyped(&admin, &flags.subject).await;
            }
            return Ok((admin, files, checked));
        }
        Err(error) => error,
    };
    // The refusal does not name its schema, so look for the first that fails.
    let mut culprit = files.len() - 1;
    if error.code() == Some(ErrorCode::InvalidSchema) {
        for last in 0..files.len() - 1 {
            if let Err(earlier) = admin.check_schemas(&schemas[..=last]).await {
                (culprit, error) = (last, earlier);
                break;
            }
        }
        if let Some(name) = files[culprit].missing.first() {
            let name = tidelog_types::Printable(name);
            report!(
                "tidelog: no file or subject was found for {name}; if it is an import, use -I or --reference"
            );
        }
        let schema = &files[culprit].schema;
        if flags.format.is_none() && schema.format == SchemaFormat::Json && schema.text.contains("\"fields\"")
        {
            report!("tidelog: a .json file is read as JSON Schema; for Avro, add --format avro");
        }
        return Err(error).with_context(|| files[culprit].path.display().to_string());
    }
    Err(error.into())
}

/// Takes the imports that have no file from the subjects of their names.
async fn refer_to_subjects(admin: &Admin, file: &mut SchemaFile) -> Result<()> {
    for name in std::mem::take(&mut file.missing) {
        match name.parse() {
            Ok(subject)
                if matches!(
                    admin.known_schema(&SchemaName::Latest(name.clone())).await?,
                    KnownSchema::Found(_)
                ) =>
            {
                file.schema.references.push(SchemaReference {
                    name,
                    subject,
                    version: LATEST,
                });
            }
            _ => file.missing.push(name),
        }
    }
    Ok(())
}
