//! A request's parameters and body.

use std::str::FromStr;

use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tidelog_registry::{Draft, SchemaMetadata};
use tidelog_types::{SchemaId, SchemaReference, SchemaVersion, Subject};

use crate::errors::{Error, INVALID_SCHEMA};

/// The query string. Unknown parameters are ignored, because each client adds its own.
pub(crate) struct Query<'a>(pub(crate) &'a str);

impl Query<'_> {
    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.texts(name).next_back()
    }

    /// Returns all values of a parameter that may be repeated.
    pub(crate) fn texts(&self, name: &str) -> impl DoubleEndedIterator<Item = String> {
        let pairs = self.0.split('&').filter_map(|pair| pair.split_once('='));
        pairs.filter(move |(key, _)| *key == name).map(|(_, value)| {
            percent_decode_str(&value.replace('+', " "))
                .decode_utf8_lossy()
                .into_owned()
        })
    }

    /// Python writes `True`.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.text(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Applies `offset` and `limit`. A negative limit means none.
    pub(crate) fn page<T, I: IntoIterator<Item = T>>(
        &self,
        items: I,
    ) -> Result<impl Iterator<Item = T> + use<T, I>, Error> {
        let number = |name| {
            let parsed = self.text(name).map(|text| text.parse::<i64>()).transpose();
            let parsed = parsed
                .map_err(|_| Error::new(400, format!("the parameter {name} must be a whole number")))?;
            Ok::<_, Error>(parsed.and_then(|number| usize::try_from(number).ok()))
        };
        Ok(items
            .into_iter()
            .skip(number("offset")?.unwrap_or(0))
            .take(number("limit")?.unwrap_or(usize::MAX)))
    }
}

pub(crate) fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body)).map_err(|error| {
        let cause: String = error.to_string().chars().take(300).collect();
        Error::new(
            if error.is_data() { 422 } else { 400 },
            format!("the request's body is not the expected JSON: {cause}"),
        )
    })
}

pub(crate) fn subject(name: &str) -> Result<Subject, Error> {
    Subject::from_str(name).map_err(|error| Error::new(42208, error.to_string()))
}

/// The body of a registration, a lookup or a dry run.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaBody {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<SchemaMetadata>,
    rule_set: Option<RuleSet>,
    schema_tags_to_add: Option<Vec<IgnoredAny>>,
    schema_tags_to_remove: Option<Vec<IgnoredAny>>,
    id: Option<i32>,
    version: Option<i32>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_field_names, reason = "these are Confluent's names")]
struct RuleSet {
    migration_rules: Option<Vec<IgnoredAny>>,
    domain_rules: Option<Vec<IgnoredAny>>,
    encoding_rules: Option<Vec<IgnoredAny>>,
}

impl SchemaBody {
    /// Returns the id and the version that an import brings. Clients send 0 or -1 for none.
    pub(crate) fn place(&self) -> (Option<SchemaId>, Option<SchemaVersion>) {
        let positive = |number: Option<i32>| number.filter(|number| *number > 0).map(i32::unsigned_abs);
        (
            positive(self.id).map(SchemaId),
            positive(self.version).map(SchemaVersion),
        )
    }

    pub(crate) fn into_draft(self, normalize: bool) -> Result<Draft, Error> {
        let rules = self
            .rule_set
            .into_iter()
            .flat_map(|set| [set.migration_rules, set.domain_rules, set.encoding_rules]);
        // Dropping a rule could leave fields unencrypted.
        if rules
            .chain([self.schema_tags_to_add, self.schema_tags_to_remove])
            .flatten()
            .any(|list| !list.is_empty())
        {
            return Err(Error::new(
                42210,
                "rule sets and changes of tags are not supported; remove them from the request",
            ));
        }
        let invalid = |cause: String| Error::new(INVALID_SCHEMA, format!("Invalid schema: {cause}"));
        let format = self.schema_type.as_deref().map(str::parse).transpose();
        let references = self.references.into_iter().flatten().map(|one| {
            Ok(SchemaReference {
                subject: subject(&one.subject)?,
                name: one.name,
                version: SchemaVersion(one.version.max(0).unsigned_abs()),
            })
        });
        Ok(Draft {
            format: format
                .map_err(|error| invalid(format!("{error}")))?
                .unwrap_or_default(),
            text: self
                .schema
                .ok_or_else(|| invalid("the request has no \"schema\"".to_owned()))?,
            references: references.collect::<Result<_, Error>>()?,
            metadata: self.metadata.unwrap_or_default(),
            normalize,
        })
    }
}
