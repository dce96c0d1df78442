//! Reads a request's path, query and body. Unknown names are refused, because a misspelt filter or
//! preview would otherwise be ignored.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tidelog_toolkit::suggest::near;
use tidelog_toolkit::units;

use crate::error::ApiError;

/// Maximum size of a body without records, in bytes.
pub(crate) const MAX_BODY_BYTES: usize = 64 * 1024;
/// Default and maximum number of rows in a list.
const ROWS: usize = 100;
pub(super) const MAX_ROWS: usize = 1_000;
/// Longest wait for a record. The HTTP listener allows 30 s for a response.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(25);

/// The variable parts of a path.
pub(crate) struct PathParts<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParts<T> {
    type Rejection = ApiError;

    async fn from_request_parts(head: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(parts) = Path::from_request_parts(head, state)
            .await
            .map_err(|refusal| ApiError::invalid(refusal.body_text()))?;
        Ok(Self(parts))
    }
}

/// The parameters after the question mark.
pub(crate) struct Query(Vec<(String, String)>);

impl<S: Send + Sync> FromRequestParts<S> for Query {
    type Rejection = ApiError;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let decode = |text: &str| {
            let text = text.replace('+', " ");
            let decoded = percent_decode_str(&text).decode_utf8();
            decoded
                .map(String::from)
                .map_err(|_| ApiError::invalid("a URL query parameter is not valid UTF-8"))
        };
        let pairs = head
            .uri
            .query()
            .unwrap_or_default()
            .split('&')
            .filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs
            .map(|(name, value)| Ok((decode(name)?, decode(value)?)))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

/// The part of a list that a request wants.
pub(super) struct ListQuery {
    pub(super) find: String,
    pub(super) sort: &'static str,
    pub(super) is_descending: bool,
    pub(super) rows: std::ops::Range<usize>,
}

impl Query {
    /// Fails if there is a parameter other than these.
    pub(super) fn allow(&self, known: &[&str]) -> Result<(), ApiError> {
        let Some((name, _)) = self.0.iter().find(|(name, _)| !known.contains(&name.as_str())) else {
            return Ok(());
        };
        let hint = match near(name, known.iter().copied()) {
            Some(similar) => format!("did you mean {similar}?"),
            None if known.is_empty() => "this endpoint has no parameters".to_owned(),
            None => format!("use {}", known.join(", ")),
        };
        Err(ApiError::invalid(format!("unknown parameter {name:?}; {hint}")))
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    }

    pub(crate) fn get<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, ApiError> {
        self.get_with(name, str::parse)
    }

    pub(crate) fn get_with<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ApiError> {
        let parsed = self.all(name).last().map(parse).transpose();
        parsed.map_err(|error| ApiError::invalid(format!("parameter {name}: {error}")))
    }

    /// Returns `limit`, or its default.
    pub(super) fn limit(&self, default: usize) -> Result<usize, ApiError> {
        let within = |text: &str| {
            text.parse()
                .ok()
                .filter(|limit| (1..=MAX_ROWS).contains(limit))
                .ok_or("expected a number from 1 to 1000")
        };
        Ok(self.get_with("limit", within)?.unwrap_or(default))
    }

    /// Takes a parameter out, so that [`Self::listing`] does not refuse it.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let taken = self.0.extract_if(.., |(own, _)| own == name);
        taken.last().map(|(_, value)| value)
    }

    /// Reads the parameters of a list that can be sorted by these keys. The first is the default.
    pub(super) fn listing(&self, keys: &[&'static str]) -> Result<ListQuery, ApiError> {
        self.allow(&["find", "sort", "limit", "skip"])?;
        let order = |text: &str| {
            let key = keys
                .iter()
                .find(|key| **key == text.strip_prefix('-').unwrap_or(text));
            key.map(|key| (*key, text.starts_with('-'))).ok_or_else(|| {
                format!(
                    "expected one of {}; add a leading minus to sort in descending order",
                    keys.join(", ")
                )
            })
        };
        let (sort, is_descending) = self.get_with("sort", order)?.unwrap_or((keys[0], false));
        let skip: usize = self.get("skip")?.unwrap_or(0);
        Ok(ListQuery {
            find: self.get::<String>("find")?.unwrap_or_default().to_lowercase(),
            sort,
            is_descending,
            rows: skip..skip.saturating_add(self.limit(ROWS)?),
        })
    }

    /// Reads the parameter of a history. Returns true for a day.
    pub(super) fn is_day(&self) -> Result<bool, ApiError> {
        self.allow(&["span"])?;
        let span = |text: &str| {
            ["1h", "1d"]
                .contains(&text)
                .then_some(text == "1d")
                .ok_or("expected 1h or 1d")
        };
        Ok(self.get_with("span", span)?.unwrap_or(false))
    }
}

impl ListQuery {
    pub(super) fn matches(&self, name: &str) -> bool {
        self.find.is_empty() || name.to_lowercase().contains(&self.find)
    }

    /// Filters, sorts and cuts rows that are sorted by name. Also returns how many match. `figure`
    /// gives the value of any key but the name.
    pub(super) fn apply<T>(
        &self,
        rows: impl Iterator<Item = T>,
        name: impl Fn(&T) -> &str,
        figure: impl Fn(&T) -> f64,
    ) -> (Vec<T>, usize) {
        let mut rows: Vec<_> = rows.filter(|row| self.matches(name(row))).collect();
        let sign = if self.is_descending { -1.0 } else { 1.0 };
        match self.sort {
            "name" if self.is_descending => rows.reverse(),
            "name" => {}
            _ => rows.sort_by(|a, b| (sign * figure(a)).total_cmp(&(sign * figure(b)))),
        }
        let total = rows.len();
        (
            rows.into_iter()
                .take(self.rows.end)
                .skip(self.rows.start)
                .collect(),
            total,
        )
    }
}

/// A small body of JSON. An empty body counts as an empty object.
pub(super) struct Object<T, const MAX_BYTES: usize = MAX_BODY_BYTES>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync, const MAX_BYTES: usize> FromRequest<S> for Object<T, MAX_BYTES> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        if request.uri().query().is_some() {
            return Err(ApiError::invalid(
                "this endpoint takes its parameters in the request body, not in the URL",
            ));
        }
        let bytes = body(request.into_body(), MAX_BYTES).await?;
        let text = if bytes.is_empty() { b"{}" } else { &bytes[..] };
        if !text.trim_ascii_start().starts_with(b"{") {
            return Err(ApiError::invalid("the body must be a JSON object"));
        }
        serde_json::from_slice(text)
            .map(Self)
            .map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
    }
}

/// Reads bytes per second from a field: a number, or a text such as `20MiB`. Null gives `None`.
pub(super) fn byte_rate(field: &str, value: &Value) -> Result<Option<u64>, ApiError> {
    let number = match value {
        Value::Null => return Ok(None),
        Value::String(text) => {
            let size = text.strip_suffix("/s").unwrap_or(text);
            size.parse().ok().or_else(|| units::bytes(size))
        }
        other => other.as_u64(),
    };
    let invalid = || {
        ApiError::invalid(format!(
            "`{field}` must be a whole size above 0, such as 512KiB or 20MiB"
        ))
    };
    number.filter(|number| *number > 0).map(Some).ok_or_else(invalid)
}

pub(crate) async fn body(body: Body, max_bytes: usize) -> Result<Bytes, ApiError> {
    axum::body::to_bytes(body, max_bytes)
        .await
        .map_err(|_| too_large(max_bytes))
}

pub(super) fn too_large(max_bytes: usize) -> ApiError {
    let text = format!(
        "the request body was cut off, or is larger than the limit of {} KiB",
        max_bytes / 1024
    );
    ApiError::invalid(text).with_status(StatusCode::PAYLOAD_TOO_LARGE)
}
