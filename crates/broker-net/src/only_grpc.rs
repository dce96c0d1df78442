//! Keeps web pages from calling a gRPC listener.
//!
//! With TLS a browser speaks HTTP/2, and shows the user's certificate by itself. Any page may then
//! POST a body without a content type. The browser adds `Origin`, which a page cannot remove.

use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use tonic::Status;

/// Refuses a request that no gRPC client would send, before its caller is identified.
pub(super) async fn require(request: Request, next: Next) -> Response {
    let Some((code, status)) = refusal(request.headers()) else {
        return next.run(request).await;
    };
    // A client that knows nothing of gRPC must not take status 200 for success.
    let mut response: Response = status.into_http();
    *response.status_mut() = code;
    response
}

fn refusal(headers: &HeaderMap) -> Option<(StatusCode, Status)> {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let base = kind.and_then(|kind| kind.split(['+', ';']).next());
    if !base.is_some_and(|base| base.trim().eq_ignore_ascii_case("application/grpc")) {
        let text = "this is a gRPC listener and requires content-type: application/grpc; the console and the HTTP \
             API are on the HTTP listener";
        return Some((StatusCode::UNSUPPORTED_MEDIA_TYPE, Status::invalid_argument(text)));
    }
    headers.contains_key(ORIGIN).then(|| {
        let text = "the request has an Origin header; gRPC calls from web pages are not allowed";
        (StatusCode::FORBIDDEN, Status::permission_denied(text))
    })
}
