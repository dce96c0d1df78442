//! The layer that identifies a gRPC caller before any message is read, and ends its streams when
//! its login ends.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tidelog_broker::service::login::Logins;
use tidelog_broker_net::header_login;
use tidelog_broker_net::header_login::Session;
use tidelog_broker_net::http::HttpConnection;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;

/// The standard health service answers everybody.
const HEALTH: &str = "/grpc.health.v1.Health/";
/// Maximum number of health calls in flight on a connection that has not logged in. A stranger's
/// other calls are refused at once, or wait in the bounded queue of password checks.
const MAX_CALLS_BEFORE_LOGIN: usize = 16;

/// Runs a call as the user who has logged in, or refuses it.
pub(crate) async fn require(State(logins): State<Arc<Logins>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let Some(connection) = head.extensions.get::<Arc<HttpConnection>>() else {
        return Status::internal(
            "internal error: the broker cannot tell which connection the request came from; please \
             report this bug",
        )
        .into_http();
    };
    if head.uri.path().starts_with(HEALTH) {
        if connection.usage.in_flight_before_login() > Some(MAX_CALLS_BEFORE_LOGIN) {
            return Status::unavailable(
                "too many concurrent health checks on an unauthenticated connection; send one at a \
                 time, or log in",
            )
            .into_http();
        }
        return next.run(Request::from_parts(head, body)).await;
    }
    let session = match header_login::session(&logins, connection, &head.headers).await {
        Ok(Some(session)) => session,
        Ok(None) => return next.run(Request::from_parts(head, body)).await,
        Err(error) if error.is_temporary() => return Status::unavailable(error.to_string()).into_http(),
        Err(error) => return Status::unauthenticated(error.to_string()).into_http(),
    };
    head.extensions.insert(session.login.principal());
    head.extensions.insert(logins.checker(session.login.clone()));
    let request = Request::from_parts(head, SessionBody::wrap(body, &session, Direction::Request));
    // The call is left to finish, because a change may be under way. Its response is withheld.
    let response = next.run(request).await;
    if session.ended.is_cancelled() {
        return ended().into_http();
    }
    response.map(|body| SessionBody::wrap(body, &session, Direction::Response))
}

fn ended() -> Status {
    Status::unauthenticated(
        "the login is no longer valid: its user, password, token or certificate was removed or has expired",
    )
}

#[derive(Clone, Copy)]
enum Direction {
    Request,
    Response,
}

/// A body that ends with UNAUTHENTICATED as soon as its session ends.
struct SessionBody {
    /// `None` once the session has ended.
    body: Option<Body>,
    direction: Direction,
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Keeps the session's watcher running.
    _session: Arc<Session>,
}

impl SessionBody {
    fn wrap(body: Body, session: &Arc<Session>, direction: Direction) -> Body {
        Body::new(Self {
            body: Some(body),
            direction,
            ended: Box::pin(session.ended.clone().cancelled_owned()),
            _session: Arc::clone(session),
        })
    }
}

impl hyper::body::Body for SessionBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.body.is_some() && self.ended.as_mut().poll(context).is_ready() {
            self.body = None;
            let mut trailers = HeaderMap::new();
            return Poll::Ready(Some(match self.direction {
                Direction::Request => Err(ended().into()),
                Direction::Response => ended()
                    .add_header(&mut trailers)
                    .map(|()| Frame::trailers(trailers))
                    .map_err(Into::into),
            }));
        }
        match &mut self.body {
            Some(body) => Pin::new(body)
                .poll_frame(context)
                .map_err(axum::Error::into_inner),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}
