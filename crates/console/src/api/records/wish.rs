//! The parameters of a request for records. They have the names of `tidelog consume`'s flags.

use std::time::Duration;

use regex::bytes::{Regex, RegexBuilder};
use tidelog_toolkit::filter::{Filter, split_header};
use tidelog_toolkit::moment::moment;
use tidelog_toolkit::position::Position;

use crate::api::ApiError;
use crate::api::input::Query;
use crate::records::{Order, Selection};

const PARAMETERS: [&str; 13] = [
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
/// Longest wait for a record. The HTTP listener allows 30 s for a response.
const MAX_WAIT_S: u64 = 25;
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

pub(super) struct Wish {
    pub(super) wanted: Selection,
    pub(super) partition: Option<u32>,
    pub(super) start: Start,
    /// A cursor for the upper end.
    pub(super) before: Option<String>,
    pub(super) until_ms: Option<i64>,
    /// Time to wait for the first record.
    pub(super) wait: Duration,
}

impl Wish {
    pub(super) fn read(query: &Query) -> Result<Self, ApiError> {
        query.allow(&PARAMETERS)?;
        let starts = [
            query.get("from")?.map(Start::At),
            query.get("after")?.map(Start::After),
            query.get("group")?.map(Start::Group),
        ];
        let mut starts = starts.into_iter().flatten();
        let start = starts.next();
        if starts.next().is_some() {
            return Err(ApiError::invalid("send only one of from, after and group"));
        }
        let order = |text: &str| match text {
            "newest" => Ok(Order::NewestFirst),
            "oldest" => Ok(Order::OldestFirst),
            _ => Err("write newest or oldest"),
        };
        let wait = |text: &str| {
            let seconds = text
                .strip_suffix('s')
                .and_then(|seconds| seconds.parse().ok())
                .filter(|seconds| *seconds <= MAX_WAIT_S);
            seconds.map(Duration::from_secs).ok_or("write 0s to 25s")
        };
        let usual = if start.is_some() {
            Order::OldestFirst
        } else {
            Order::NewestFirst
        };
        Ok(Self {
            wanted: Selection {
                order: query.get_with("order", order)?.unwrap_or(usual),
                filter: filter(query)?,
                limit: query.limit(DEFAULT_LIMIT)?,
                render: if query.get("preview")? == Some(true) {
                    super::preview
                } else {
                    super::whole
                },
            },
            partition: query.get("partition")?,
            start: start.unwrap_or(Start::At(Position::Beginning)),
            before: query.get("before")?,
            until_ms: query.get_with("until", moment)?,
            wait: query.get_with("wait", wait)?.unwrap_or_default(),
        })
    }
}

fn filter(query: &Query) -> Result<Filter, ApiError> {
    if ["filter", "filter_key", "filter_header"]
        .into_iter()
        .flat_map(|name| query.all(name))
        .count()
        > MAX_FILTERS
    {
        return Err(ApiError::invalid(format!("send at most {MAX_FILTERS} filters")));
    }
    let header = |text| {
        let (name, expression) = split_header(text).map_err(ApiError::invalid)?;
        Ok((name.to_owned(), regex(expression)?))
    };
    Ok(Filter {
        value: query.all("filter").map(regex).collect::<Result<_, _>>()?,
        key: query.all("filter_key").map(regex).collect::<Result<_, _>>()?,
        header: query
            .all("filter_header")
            .map(header)
            .collect::<Result<_, ApiError>>()?,
    })
}

fn regex(text: &str) -> Result<Regex, ApiError> {
    if text.len() > MAX_FILTER_BYTES {
        return Err(ApiError::invalid("a filter is longer than 1 KiB"));
    }
    let compiled = RegexBuilder::new(text)
        .size_limit(MAX_COMPILED_BYTES)
        .dfa_size_limit(MAX_COMPILED_BYTES)
        .build();
    compiled.map_err(|error| {
        let text = error.to_string();
        let why = text
            .lines()
            .last()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        ApiError::invalid(format!("a filter is not a valid regular expression: {why}"))
    })
}
