//! Mounts a console on the HTTP listener, and decides who gets through to its API.
//!
//! The console is an ordinary client that passes on each caller's password or token, so the brokers
//! judge the rights. Logins are still checked here first, where the caller's address is known.

use std::io;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use axum::routing::{any_service, get};
use axum::{Json, Router};
use futures::FutureExt;
use serde_json::json;
use tidelog_broker::service::Services;
use tidelog_broker::service::login::{Login, Logins};
use tidelog_broker_net::header_login;
use tidelog_types::{ClusterNow, ErrorCode, Refusal};
use tokio::net::TcpListener;

use super::access::HttpRefusal;
use super::guard::API;
use super::{Hosts, StartProgress, guard, sign_on};
use crate::config::SecurityMode;

const LOGIN: &str = "/api/v1/login";
const LOGOUT: &str = "/api/v1/logout";

/// Makes a console's routes, given the address of a client listener.
pub type ConsoleFactory = Arc<dyn Fn(&str) -> ConsoleRoutes + Send + Sync>;

/// A request that reaches these routes with a user has two extensions: the `UserName`, and a
/// `Shared<BoxFuture<'static, ()>>` that completes when the login ends.
#[derive(Debug)]
pub struct ConsoleRoutes {
    /// The routes below `/ui` and `/api` of the HTTP listener, unless the console is off.
    pub console: Option<Router>,
    /// RabbitMQ's management API, for its own listener.
    pub rabbitmq_api: Router,
}

pub(super) fn mount(routes: Router, console: Router, progress: Arc<StartProgress>) -> Router {
    // The page's routes are public, and `admit` lets them pass.
    let console = Router::new()
        .fallback_service(console)
        .layer(from_fn_with_state(progress, admit));
    with_console(routes, console)
}

fn with_console(routes: Router, console: Router) -> Router {
    let forward = || any_service(console.clone());
    routes
        .route("/", get(async || Redirect::temporary("ui/")))
        .route("/ui", get(async || Redirect::temporary("ui/")))
        .route("/ui/", forward())
        .route("/ui/{*file}", forward())
        .route("/api/{*call}", forward())
}

/// Serves a console without a broker, to callers that name this host. All its paths begin with the
/// secret `key`, because it acts with the login of the user who has started it.
pub async fn serve_alone(socket: TcpListener, console: Router, key: &str) -> io::Result<()> {
    let console = guard::guarding(with_console(Router::new(), console), Hosts::default());
    let refusal = "open the whole address that `tidelog console` has printed; it is new at each start\n";
    let routes = Router::new()
        .nest_service(&format!("/{key}/"), console)
        .fallback(async move || (StatusCode::FORBIDDEN, refusal));
    axum::serve(socket, routes).await
}

async fn admit(State(progress): State<Arc<StartProgress>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    if sign_on::serves(&head, is_json(&head))
        && let Ok(services) = progress.access.services()
    {
        return match sign_on::serve(&services.logins, &head, body).await {
            Ok(answer) => Json(answer).into_response(),
            Err(refusal) => ApiRefusal::from(refusal).into_response(&head),
        };
    }
    if head.uri.path().starts_with(API) {
        match intercept(&progress, &mut head).await {
            Ok(None) => {}
            Ok(Some(response)) => return response,
            Err(refusal) => return refusal.into_response(&head),
        }
    }
    next.run(Request::from_parts(head, body)).await
}

/// Checks a request to the API. Returns the response if it is a login or a logout, or if the broker
/// is starting.
async fn intercept(progress: &StartProgress, head: &mut Parts) -> Result<Option<Response>, ApiRefusal> {
    let Ok(Services {
        logins,
        security,
        queues,
        ..
    }) = progress.access.services()
    else {
        let step = if progress.access.shows_reasons(head).await {
            *progress.step.lock()
        } else {
            ""
        };
        return Ok(Some(starting(step)));
    };
    head.extensions.insert(ClusterNow(queues.now_ms()));
    if progress.access.mode == SecurityMode::Open {
        return Ok(None);
    }
    let (caller, Some(login)) = progress.access.caller(head).await? else {
        return Ok(None);
    };
    check_address_free(logins, &login)?;
    let is_json = is_json(head);
    let unavailable = |refusal: Refusal| {
        let status = if refusal.code.is_retriable() {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::BAD_REQUEST
        };
        ApiRefusal(status, refusal)
    };
    match head.uri.path() {
        LOGIN if is_json && head.method == Method::POST => {
            let (token, expires_ms) = security
                .log_in(&caller, &login, logins.note(&login))
                .await
                .map_err(unavailable)?;
            let issued = json!({"user": login.user, "token": token.expose(), "expires": expires_ms});
            Ok(Some(Json(issued).into_response()))
        }
        LOGOUT if is_json && head.method == Method::POST => {
            security.log_out(&caller, &login).await.map_err(unavailable)?;
            Ok(Some(Json(json!({})).into_response()))
        }
        _ => {
            pass_on(head, logins, login)?;
            Ok(None)
        }
    }
}

/// Refuses a user with a rule for certain hosts, because brokers see the console's address.
pub(super) fn check_address_free(logins: &Logins, login: &Login) -> Result<(), ApiRefusal> {
    if !logins.depends_on_address(login) {
        return Ok(());
    }
    let text = format!(
        "this console cannot enforce the host restriction in an ACL rule of user {}",
        login.user
    );
    Err(ApiRefusal(
        StatusCode::FORBIDDEN,
        Refusal::new(ErrorCode::ClusterAuthorizationFailed, text)
            .with_advice("run `tidelog console` on your own host"),
    ))
}

/// A foreign page cannot send JSON without the browser asking first, which is never granted.
fn is_json(head: &Parts) -> bool {
    let kind = head.headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"))
}

pub(super) fn pass_on(head: &mut Parts, logins: &Arc<Logins>, login: Login) -> Result<(), ApiRefusal> {
    let Some(proof) = head
        .headers
        .get(header::AUTHORIZATION)
        .and_then(header_login::normalized)
    else {
        let text = format!(
            "this API does not accept a client certificate alone; get a token by posting {{}} to {LOGIN}, \
             and send it as a Bearer token"
        );
        return Err(HttpRefusal(StatusCode::UNAUTHORIZED, text).into());
    };
    head.headers.insert(header::AUTHORIZATION, proof);
    head.extensions.insert(login.user.clone());
    let logins = Arc::clone(logins);
    let end = async move { logins.invalidated(&login).await };
    head.extensions.insert(end.boxed().shared());
    Ok(())
}

/// A refusal in the form of the API's errors.
pub(super) struct ApiRefusal(pub(super) StatusCode, pub(super) Refusal);

impl From<HttpRefusal> for ApiRefusal {
    fn from(HttpRefusal(status, text): HttpRefusal) -> Self {
        let code = match status {
            StatusCode::UNAUTHORIZED => ErrorCode::SaslAuthenticationFailed,
            StatusCode::BAD_REQUEST => ErrorCode::InvalidRequest,
            _ => ErrorCode::LeaderNotAvailable,
        };
        Self(status, Refusal::new(code, text))
    }
}

impl ApiRefusal {
    fn into_response(self, request: &Parts) -> Response {
        let Self(status, Refusal { code, message, .. }) = self;
        // wget sends a password only after `Basic`. A browser would open a dialog of its own.
        let is_browser = ["sec-fetch-mode", "x-requested-with"]
            .iter()
            .any(|name| request.headers.contains_key(*name));
        let schemes: &[&str] = match status {
            StatusCode::UNAUTHORIZED if is_browser => &["Bearer"],
            StatusCode::UNAUTHORIZED => &["Bearer", r#"Basic realm="tidelog", charset="UTF-8""#],
            _ => &[],
        };
        let challenge = AppendHeaders(schemes.iter().map(|scheme| (header::WWW_AUTHENTICATE, *scheme)));
        let error = error_json(status, code, &message);
        (status, challenge, Json(json!({ "error": error }))).into_response()
    }
}

/// Returns the response of a broker that is starting. `step` is empty if the caller may not see it.
fn starting(step: &str) -> Response {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let colon = if step.is_empty() { "" } else { ": " };
    let message = format!("this broker is starting{colon}{step}");
    let mut error = error_json(status, ErrorCode::LeaderNotAvailable, &message);
    error["starting"] = json!(step);
    (status, Json(json!({ "error": error }))).into_response()
}

fn error_json(status: StatusCode, code: ErrorCode, message: &str) -> serde_json::Value {
    let retriable = status == StatusCode::SERVICE_UNAVAILABLE;
    json!({"code": code.number(), "name": code.name(), "message": message, "retriable": retriable})
}
