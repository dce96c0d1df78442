//! The HTTP API, which `docs/http.md` describes.

mod cluster;
mod error;
mod groups;
mod input;
mod offsets;
mod publish;
mod record;
mod records;
mod topics;

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, StatusCode, Uri};
use axum::routing::{get, post};
use tokio::sync::Semaphore;

pub(crate) use self::error::ApiError;
pub(crate) use self::publish::Publisher;
use crate::Settings;
use crate::records::pace::Pace;
use crate::sessions::Sessions;

/// A handler's result.
type Answer = Result<axum::Json<serde_json::Value>, ApiError>;

/// The state that all requests share.
pub(crate) struct Console {
    pub(crate) settings: Settings,
    pub(crate) sessions: Arc<Sessions>,
    pace: Pace,
    /// One permit for each byte of the bodies that are being published.
    publishing: Semaphore,
}

impl Console {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            sessions: Arc::default(),
            pace: Pace::new(),
            publishing: Semaphore::new(2 * publish::MAX_BODY_BYTES),
        }
    }
}

pub(crate) fn routes() -> Router<Arc<Console>> {
    let no_login =
        async || ApiError::invalid("there is no login here, or the request has no password or certificate");
    let unknown = async |uri: Uri| {
        ApiError::invalid(format!("there is no {}", uri.path())).with_status(StatusCode::NOT_FOUND)
    };
    let wrong_method = async |method: Method, uri: Uri| {
        ApiError::invalid(format!("{} takes no {method}", uri.path()))
            .with_status(StatusCode::METHOD_NOT_ALLOWED)
    };
    Router::new()
        .route("/api/v1/session", get(cluster::session))
        .route("/api/v1/login", post(no_login))
        .route("/api/v1/logout", post(no_login))
        .route("/api/v1/overview", get(cluster::overview))
        .route("/api/v1/brokers", get(cluster::brokers))
        .route("/api/v1/history/cluster", get(cluster::history))
        .route("/api/v1/history/topics/{topic}", get(topics::history))
        .route("/api/v1/history/groups/{group}", get(groups::history))
        .route("/api/v1/topics", get(topics::list).post(topics::create))
        .route(
            "/api/v1/topics/{topic}",
            get(topics::describe).patch(topics::alter).delete(topics::delete),
        )
        .route("/api/v1/deleted-topics", get(topics::deleted))
        .route("/api/v1/topics/{topic}/restore", post(topics::restore))
        .route(
            "/api/v1/topics/{topic}/records",
            get(records::list).post(publish::publish),
        )
        .route(
            "/api/v1/topics/{topic}/records/{partition}/{offset}",
            get(record::describe),
        )
        .route(
            "/api/v1/topics/{topic}/records/{partition}/{offset}/value",
            get(record::value),
        )
        .route(
            "/api/v1/topics/{topic}/records/{partition}/{offset}/groups",
            get(record::groups),
        )
        .route("/api/v1/groups", get(groups::list))
        .route("/api/v1/groups/{group}", get(groups::describe))
        .route("/api/v1/groups/{group}/offsets", post(offsets::set))
        .fallback(unknown)
        .method_not_allowed_fallback(wrong_method)
}
