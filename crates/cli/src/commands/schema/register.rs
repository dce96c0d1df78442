//! `tidelog schema register` and `tidelog schema check`

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::v1::NewSchema;
use tidelog_client::admin::{SchemaFormat, SchemaReference, SchemaVersion, Subject, v1};
use tidelog_client::{Admin, ErrorCode};
use tidelog_toolkit::admin::AdminExt as _;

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
    version: u32,
    /// Null if a check finds that the schema is new.
    id: Option<u32>,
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
    let (_, _, (checked, is_new)) = rehearse(flags).await?;
    let (subject, version) = (&flags.subject, checked.version);
    let sentence = if is_new {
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
        id: (!is_new).then_some(checked.schema().id),
        new: is_new,
    };
    output::done(flags.common.output.output, &shown, &sentence)
}

/// Checks first, so that a refusal leaves no import behind.
pub(super) async fn register(flags: &Flags) -> Result<()> {
    let (admin, files, _) = rehearse(flags).await?;
    let (count, mut done) = (files.len(), Vec::<v1::SubjectVersion>::new());
    for SchemaFile { path, mut schema, .. } in files {
        for reference in schema
            .references
            .iter_mut()
            .filter(|reference| reference.version == LATEST.0)
        {
            // An import's file may equal an older version of its subject.
            let import = done.iter().find(|one| one.subject == reference.subject);
            reference.version = import.map_or(LATEST.0, |import| import.version);
        }
        let (registered, is_new) = admin
            .tools()
            .register_schema(&schema)
            .await
            .with_context(|| path.display().to_string())?;
        let (version, id) = (registered.version, registered.schema().id);
        let verb = if is_new { "is now" } else { "was already" };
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
                new: is_new,
            };
            output::done(flags.common.output.output, &shown, &sentence)?;
        } else if is_new {
            report!("{}", tidelog_types::Printable(&sentence));
        }
        done.push(registered);
    }
    Ok(())
}

async fn rehearse(flags: &Flags) -> Result<(Admin, Vec<SchemaFile>, (v1::SubjectVersion, bool))> {
    let finder = Finder {
        format: flags.format.map_or_else(|| format_of(&flags.file), Ok)?,
        folders: &flags.include,
        given: &flags.reference,
    };
    let mut files = finder.collect(&flags.subject, &flags.file)?;
    let is_used = |given: &&SchemaReference| {
        files
            .iter()
            .any(|file| file.schema.references.contains(&(*given).clone().into()))
    };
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
    let mut error = match admin.tools().check_schemas(&schemas).await {
        Ok((checked, is_new)) => {
            if is_new && checked.version == 1 {
                warn_if_mistyped(&admin, &flags.subject).await;
            }
            return Ok((admin, files, (checked, is_new)));
        }
        Err(error) => error,
    };
    // The refusal does not name its schema, so look for the first that fails.
    let mut culprit = files.len() - 1;
    if error.code() == Some(ErrorCode::InvalidSchema) {
        for last in 0..files.len() - 1 {
            if let Err(earlier) = admin.tools().check_schemas(&schemas[..=last]).await {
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
        if flags.format.is_none()
            && matches!(schema.format.parse(), Ok(SchemaFormat::Json))
            && schema.text.contains("\"fields\"")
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
        let latest = v1::GetSchemaRequest::of_subject(&name, None);
        if name.parse::<Subject>().is_ok() && admin.tools().known_schema(latest).await?.is_ok() {
            file.schema.references.push(v1::SchemaReference {
                subject: name.clone(),
                name,
                version: LATEST.0,
            });
        } else {
            file.missing.push(name);
        }
    }
    Ok(())
}
