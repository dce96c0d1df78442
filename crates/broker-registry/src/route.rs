//! The call that a request's method and path name.

use axum::http::Method;
use percent_encoding::percent_decode_str;
use tidelog_registry::{SchemaKey, Which};
use tidelog_types::{SchemaGuid, SchemaId, SchemaVersion, Subject};

use crate::errors::Error;
use crate::input::subject;

pub(crate) enum Route {
    /// An answer that is the same for every registry.
    Constant(&'static str),
    ClusterId,
    Subjects,
    Schemas,
    Versions(Subject),
    Version(Subject, Which, VersionPart),
    Schema(SchemaKey, SchemaPart),
    LatestWithMetadata(Subject),
    Register(Subject),
    LookUp(Subject),
    Check(Subject, Option<Which>),
    Delete(Subject, Option<Which>),
    Settings(Setting, Action, Option<Subject>),
}

#[derive(Clone, Copy)]
pub(crate) enum VersionPart {
    Whole,
    Text,
    Referrers,
}

#[derive(Clone, Copy)]
pub(crate) enum SchemaPart {
    Whole,
    Text,
    Subjects,
    Versions,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setting {
    Config,
    Mode,
}

#[derive(Clone, Copy)]
pub(crate) enum Action {
    Get,
    Set,
    Reset,
}

impl Route {
    pub(crate) fn of(method: &Method, path: &str) -> Result<Self, Error> {
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let segments: Result<Vec<_>, _> = segments
            .map(|segment| percent_decode_str(segment).decode_utf8())
            .collect();
        let segments = segments.map_err(|_| Error::new(400, "the path is not UTF-8"))?;
        let segments: Vec<&str> = segments.iter().map(|segment| &**segment).collect();
        let method = if method == Method::HEAD {
            "GET"
        } else {
            method.as_str()
        };
        if let Some(route) = Self::find(method, &segments)? {
            debug_assert!(is_listed(method, &segments), "routes.txt lacks {method} {path}");
            return Ok(route);
        }
        let has_route = |method: &&str| !matches!(Self::find(method, &segments), Ok(None));
        let allowed: Vec<_> = ["GET", "POST", "PUT", "DELETE"]
            .into_iter()
            .filter(has_route)
            .collect();
        Err(match allowed.as_slice() {
            [] => Error::new(
                404,
                "this schema registry has no such path; its documentation lists the calls",
            ),
            _ => Error::new(405, format!("this path takes only {}", allowed.join(", "))),
        })
    }

    fn find(method: &str, segments: &[&str]) -> Result<Option<Self>, Error> {
        Ok(Some(match (method, segments) {
            ("GET" | "POST", []) => Self::Constant("{}"),
            ("GET", ["contexts"]) => Self::Constant(r#"["."]"#),
            ("GET", ["schemas", "types"]) => Self::Constant(r#"["AVRO","JSON","PROTOBUF"]"#),
            // Confluent's serializers ask this first.
            ("GET", ["associations", "resources", _, ..]) => Self::Constant("[]"),
            ("GET", ["v1", "metadata", "id"]) => Self::ClusterId,
            ("GET", ["subjects"]) => Self::Subjects,
            ("GET", ["schemas"]) => Self::Schemas,
            ("GET", ["schemas", "guids", guid]) => Self::Schema(guid_key(guid)?, SchemaPart::Whole),
            ("GET", ["schemas", "ids", id, rest @ ..]) => {
                let part = match rest {
                    [] => SchemaPart::Whole,
                    ["schema"] => SchemaPart::Text,
                    ["subjects"] => SchemaPart::Subjects,
                    ["versions"] => SchemaPart::Versions,
                    _ => return Ok(None),
                };
                Self::Schema(
                    SchemaKey::Id(SchemaId(id.parse().map_err(|_| no_schema())?)),
                    part,
                )
            }
            ("GET", ["subjects", name, "versions"]) => Self::Versions(subject(name)?),
            ("GET", ["subjects", name, "versions", version, rest @ ..]) => {
                let part = match rest {
                    [] => VersionPart::Whole,
                    ["schema"] => VersionPart::Text,
                    ["referencedby"] => VersionPart::Referrers,
                    _ => return Ok(None),
                };
                Self::Version(subject(name)?, which(version)?, part)
            }
            ("GET", ["subjects", name, "metadata"]) => Self::LatestWithMetadata(subject(name)?),
            ("POST", ["subjects", name]) => Self::LookUp(subject(name)?),
            ("POST", ["subjects", name, "versions"]) => Self::Register(subject(name)?),
            ("POST", ["compatibility", "subjects", name, "versions"]) => Self::Check(subject(name)?, None),
            ("POST", ["compatibility", "subjects", name, "versions", version]) => {
                Self::Check(subject(name)?, Some(which(version)?))
            }
            ("DELETE", ["subjects", name]) => Self::Delete(subject(name)?, None),
            ("DELETE", ["subjects", name, "versions", version]) => {
                Self::Delete(subject(name)?, Some(which(version)?))
            }
            (_, [setting @ ("config" | "mode"), name @ ..]) if name.len() <= 1 => {
                let action = match method {
                    "GET" => Action::Get,
                    "PUT" => Action::Set,
                    "DELETE" => Action::Reset,
                    _ => return Ok(None),
                };
                let setting = if *setting == "mode" {
                    Setting::Mode
                } else {
                    Setting::Config
                };
                Self::Settings(
                    setting,
                    action,
                    name.first().map(|name| subject(name)).transpose()?,
                )
            }
            _ => return Ok(None),
        }))
    }

    /// Returns the call's name in metrics.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Constant(_) | Self::ClusterId => "About",
            Self::Subjects | Self::Schemas | Self::Versions(_) => "List",
            Self::Version(..) | Self::Schema(..) | Self::LatestWithMetadata(_) => "Get",
            Self::Register(_) => "Register",
            Self::LookUp(_) => "LookUp",
            Self::Check(..) => "Check",
            Self::Delete(..) => "Delete",
            Self::Settings(..) => "Settings",
        }
    }
}

/// True if `routes.txt` has the call. Each line there needs a row in the table of costly requests.
/// `*` is one segment, and `**` is all further ones.
fn is_listed(method: &str, segments: &[&str]) -> bool {
    let lines = include_str!("../routes.txt").lines();
    lines
        .filter_map(|line| line.strip_prefix(method)?.strip_prefix(" /"))
        .any(|path| {
            let parts: Vec<_> = path.split_terminator('/').collect();
            (parts.len() == segments.len() || (path.ends_with("**") && parts.len() < segments.len()))
                && parts
                    .iter()
                    .zip(segments)
                    .all(|(part, segment)| part.starts_with('*') || part == segment)
        })
}

fn which(text: &str) -> Result<Which, Error> {
    match text.parse::<i32>() {
        Ok(number @ 1..) => Ok(Which::Number(SchemaVersion(number.unsigned_abs()))),
        Ok(-1) => Ok(Which::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(Which::Latest),
        _ => Err(Error::new(
            42202,
            "The specified version is not a valid version id; use a number from 1, or latest",
        )),
    }
}

fn guid_key(text: &str) -> Result<SchemaKey, Error> {
    Ok(SchemaKey::Guid(SchemaGuid(
        uuid::Uuid::parse_str(text).map_err(|_| no_schema())?,
    )))
}

fn no_schema() -> Error {
    Error::new(
        40403,
        "Schema not found: an id is a number from 1, and a GUID has 32 hexadecimal digits",
    )
}
