//! The state that all requests share.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use crate::Settings;
use crate::error::ApiError;
use crate::limits::Limits;
use crate::sessions::{Session, Sessions};

pub(crate) struct Console {
    pub(crate) settings: Settings,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) limits: Arc<Limits>,
}

impl Console {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            sessions: Arc::default(),
            limits: Arc::new(Limits::new()),
        }
    }
}

impl FromRequestParts<Arc<Console>> for Session {
    type Rejection = ApiError;

    async fn from_request_parts(head: &mut Parts, console: &Arc<Console>) -> Result<Self, ApiError> {
        console
            .sessions
            .get(&console.settings, &console.limits, head)
            .await
    }
}
