//! The parts of a request. Like RabbitMQ, it passes over unknown parameters and fields, which
//! clients do send.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::{Map, Value};
use tidelog_client::Admin;
use tidelog_client::admin::Exchanges;
use tidelog_fair::Lease;
use tidelog_toolkit::definitions::{Names, Topology};

use super::error::{Answer, Error};
use super::listing::ListOptions;
use super::root::RootVhost;
use crate::api::input::{self, MAX_BODY_BYTES, PathParts, Query};
use crate::sessions::Session;
use crate::state::Console;

pub(super) struct Call {
    pub(super) session: Session,
    pub(super) query: Query,
    pub(super) listing: ListOptions,
    /// The broker that serves the call.
    pub(super) broker: Option<u32>,
    path: HashMap<String, String>,
}

impl FromRequestParts<Arc<Console>> for Call {
    type Rejection = Error;

    async fn from_request_parts(head: &mut Parts, console: &Arc<Console>) -> Result<Self, Error> {
        let PathParts(mut path): PathParts<HashMap<String, String>> =
            PathParts::from_request_parts(head, console).await?;
        if path.values().any(String::is_empty) {
            return Err(Error::missing());
        }
        let root = RootVhost::of(&head.headers, path.get_mut("vhost"));
        let query = Query::from_request_parts(head, console).await?;
        Ok(Self {
            listing: ListOptions::of(&query, root)?,
            session: Session::from_request_parts(head, console).await?,
            broker: console.settings.broker,
            query,
            path,
        })
    }
}

impl Call {
    /// Returns a variable part of the path, which is empty if the route has no such part.
    pub(super) fn part(&self, name: &str) -> &str {
        self.path.get(name).map_or("", String::as_str)
    }

    pub(super) fn vhost(&self) -> &str {
        self.part("vhost")
    }

    /// Returns the vhost of a list, or `None` for all.
    pub(super) fn scope(&self) -> Option<&str> {
        self.path.get("vhost").map(String::as_str)
    }

    pub(super) fn name(&self) -> &str {
        self.part("name")
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.query.get_with(name, flag_in)?.unwrap_or(false))
    }

    pub(super) fn routing(&self) -> Exchanges {
        self.session.admin().exchanges(self.vhost())
    }

    pub(super) fn names(&self) -> Names {
        Names::within(self.vhost())
    }

    /// Waits until this request may hold whole lists.
    pub(super) async fn turn(&self) -> Lease {
        self.session.limits.listings.take(&self.session.user, 1).await
    }

    pub(super) async fn topology(&self) -> Result<(Lease, Topology), Error> {
        let turn = self.turn().await;
        Ok((turn, Topology::read(&self.session.admin(), self.scope()).await?))
    }

    pub(super) async fn change<F>(&self, change: impl FnOnce(Exchanges) -> F) -> Result<(), Error>
    where
        F: Future<Output = tidelog_client::Result<()>>,
    {
        let call = |admin: Admin| change(admin.exchanges(self.vhost()));
        Ok(self.session.change(call).await?)
    }

    /// Sends one object, with the columns that the request wants.
    #[expect(clippy::unnecessary_wraps, reason = "it ends most handlers")]
    pub(super) fn show(&self, object: Value) -> Answer {
        Ok(Json(self.listing.project(object)).into_response())
    }
}

/// Returns the status of a PUT.
pub(super) fn declared(existed: bool) -> Response {
    let status = if existed {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::CREATED
    };
    status.into_response()
}

/// The fields of a request's body. A null counts as a missing field.
pub(super) struct Fields(Map<String, Value>);

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = Error;

    async fn from_request(request: Request, _: &S) -> Result<Self, Error> {
        let bytes = input::body(request.into_body(), MAX_BODY_BYTES).await?;
        let text = if bytes.is_empty() { b"{}" } else { &bytes[..] };
        let mut fields: Map<String, Value> =
            serde_json::from_slice(text).map_err(|_| Error::invalid("not_json"))?;
        fields.retain(|_, value| !value.is_null());
        Ok(Self(fields))
    }
}

/// Python writes its flags as `True` and `False`.
fn flag_in(text: &str) -> Result<bool, std::str::ParseBoolError> {
    text.to_ascii_lowercase().parse()
}

impl Fields {
    /// Reads a flag, which rabbitmqadmin sends as a text. As in RabbitMQ, all default to false.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        let parse = |value: &Value| value.as_bool().or_else(|| flag_in(value.as_str()?).ok());
        Ok(self.read(name, "true or false", parse)?.unwrap_or(false))
    }

    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, Error> {
        self.read(name, "a string", Value::as_str)
    }

    /// Reads an object. PHP's and Erlang's clients send an empty one as a list.
    pub(super) fn table(&self, name: &str) -> Result<Map<String, Value>, Error> {
        let parse = |value: &Value| match value {
            Value::Array(items) if items.is_empty() => Some(Map::new()),
            other => other.as_object().cloned(),
        };
        Ok(self.read(name, "an object", parse)?.unwrap_or_default())
    }

    pub(super) fn read<'a, T>(
        &'a self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let wrong = || Error::invalid(format!("the field {name:?} must be {expected}"));
        self.0
            .get(name)
            .map(|value| parse(value).ok_or_else(wrong))
            .transpose()
    }
}
