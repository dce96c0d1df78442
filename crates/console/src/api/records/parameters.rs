//! The parameters of a request for records. They have the names of `tidelog consume`'s flags.

use std::time::Duration;

use regex::bytes::RegexBuilder;
use tidelog_toolkit::filter::{Filter, Pattern, split_header};
use tidelog_toolkit::moment::moment;
use tidelog_toolkit::position::Position;

use super::render;
use crate::api::input::{MAX_WAIT, Query};
use crate::error::ApiError;
use crate::records::{Order, Render};

pub(in crate::api) const PARAMETERS: [&str; 13] = [
    "limit",
    "partition",
    "from",
    "after",
    "group",
    "before",
    "until",
    "order",
    "wait",
    "filter",
    "filter_key",
    "filter_header",
    "preview",
];
const DEFAULT_LIMIT: usize = 50;
/// Limits on filters: their number, and each one's size as text and compiled, in bytes.
const MAX_FILTERS: usize = 8;
const MAX_FILTER_BYTES: usize = 1024;
const MAX_COMPILED_BYTES: usize = 1024 * 1024;

/// The lower end of the records.
pub(super) enum Start {
    At(Position),
    /// The place at which an earlier response ended.
    After(String),
    /// The offsets that this group has committed.
    Group(String),
}

pub(super) struct Parameters {
    pub(super) order: Order,
    pub(super) filters: FilterTexts,
    pub(super) limit: usize,
    pub(super) render: Render,
    pub(super) partition: Option<u32>,
    pub(super) start: Start,
    /// A cursor for the upper end.
    pub(super) before: Option<String>,
    pub(super) until_ms: Option<i64>,
    /// Time to wait for the first record.
    pub(super) wait: Duration,
}

/// Filters that are not compiled yet.
#[derive(Clone)]
pub(super) struct FilterTexts {
    value: Vec<String>,
    key: Vec<String>,
    header: Vec<String>,
}

impl Parameters {
    pub(super) fn read(query: &Query) -> Result<Self, ApiError> {
        query.allow(&PARAMETERS)?;
        let starts = [
            query
                .get_with("from", |text| with_plus(text).parse())?
                .map(Start::At),
            query.get("after")?.map(Start::After),
            query.get("group")?.map(Start::Group),
        ];
        let mut starts = starts.into_iter().flatten();
        let start = starts.next();
        if starts.next().is_some() {
            return Err(ApiError::invalid(
                "specify only one of `from`, `after` and `group`",
            ));
        }
        let order = |text: &str| match text {
            "newest" => Ok(Order::NewestFirst),
            "oldest" => Ok(Order::OldestFirst),
            _ => Err("expected newest or oldest"),
        };
        let wait = |text: &str| {
            let seconds = text
                .strip_suffix('s')
                .and_then(|seconds| seconds.parse().ok())
                .filter(|seconds| *seconds <= MAX_WAIT.as_secs());
            seconds
                .map(Duration::from_secs)
                .ok_or("expected a duration from 0s to 25s")
        };
        let usual = if start.is_some() {
            Order::OldestFirst
        } else {
            Order::NewestFirst
        };
        Ok(Self {
            order: query.get_with("order", order)?.unwrap_or(usual),
            filters: FilterTexts::read(query)?,
            limit: query.limit(DEFAULT_LIMIT)?,
            render: if query.get("preview")? == Some(true) {
                render::preview
            } else {
                render::whole
            },
            partition: query.get("partition")?,
            start: start.unwrap_or(Start::At(Position::Beginning)),
            before: query.get("before")?,
            until_ms: query.get_with("until", |text| moment(&with_plus(text)))?,
            wait: query.get_with("wait", wait)?.unwrap_or_default(),
        })
    }
}

/// Restores the plus of a time zone such as `T15:00+01:00`, which a query turns into a space.
fn with_plus(time: &str) -> String {
    match time.rsplit_once(' ') {
        Some((clock, zone)) if clock.contains(':') => format!("{clock}+{zone}"),
        _ => time.to_owned(),
    }
}

impl FilterTexts {
    fn read(query: &Query) -> Result<Self, ApiError> {
        let [value, key, header] = ["filter", "filter_key", "filter_header"]
            .map(|name| query.all(name).map(str::to_owned).collect::<Vec<_>>());
        if value.len() + key.len() + header.len() > MAX_FILTERS {
            return Err(ApiError::invalid(format!(
                "the request has too many filters; send at most {MAX_FILTERS} filters"
            )));
        }
        Ok(Self { value, key, header })
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.value.is_empty() && self.key.is_empty() && self.header.is_empty()
    }

    pub(super) fn compile(&self) -> Result<Filter, ApiError> {
        let all = |texts: &[String]| texts.iter().map(|text| pattern(text)).collect::<Result<_, _>>();
        let header = |text: &String| {
            let (name, expression) = split_header(text).map_err(ApiError::invalid)?;
            Ok((name.to_owned(), pattern(expression)?))
        };
        Ok(Filter {
            value: all(&self.value)?,
            key: all(&self.key)?,
            header: self.header.iter().map(header).collect::<Result<_, ApiError>>()?,
        })
    }
}

fn pattern(text: &str) -> Result<Pattern, ApiError> {
    if text.len() > MAX_FILTER_BYTES {
        return Err(ApiError::invalid("a filter is longer than 1 KiB"));
    }
    let compiled = RegexBuilder::new(text)
        .size_limit(MAX_COMPILED_BYTES)
        .dfa_size_limit(MAX_COMPILED_BYTES)
        .build();
    compiled.map(Pattern::from).map_err(|error| {
        let text = error.to_string();
        let why = text
            .lines()
            .last()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        ApiError::invalid(format!("a filter is not a valid regular expression: {why}"))
    })
}
