//! Serves one HTTP request, from its head to its response.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::Response;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use serde_json::json;
use tidelog_broker::service::login::Login;
use tidelog_broker::service::{Caller, Listener, Principal, Services, client_id};
use tidelog_broker_net::body::{self, BodyError};
use tidelog_broker_net::grpc_fallback::not_for_clients;
use tidelog_broker_net::header_login;
use tidelog_broker_net::http::HttpConnection;
use tidelog_broker_net::sniff::ListenerHint;

use crate::errors::Error;
use crate::input::Query;
use crate::route::Route;
use crate::schemas::Call;
use crate::{output, settings};

/// The listener's name in metrics and logs.
pub const LISTENER: &str = "registry";
/// The name in metrics of a call that was refused before it was known.
const UNKNOWN: &str = "unknown";
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// A schema of 1 MiB, with its escapes or in base64, and its references and metadata.
const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// Refuses a request that names a foreign host, with a status and a text.
pub type HostCheck = Box<dyn Fn(&Parts) -> Result<(), (StatusCode, String)> + Send + Sync>;

struct FrontEnd {
    services: Services,
    listener: Listener,
    hint: Arc<ListenerHint>,
    check_host: HostCheck,
    requests: Family<[(&'static str, String); 2], Counter>,
}

/// Returns the routes of the registry's listener, and registers its metrics. Call it once for a
/// broker.
pub fn routes(services: &Services, hint: &Arc<ListenerHint>, check_host: HostCheck) -> Router {
    let front_end = Arc::new(FrontEnd {
        services: services.clone(),
        listener: services.listener(LISTENER),
        hint: Arc::clone(hint),
        check_host,
        requests: Family::default(),
    });
    let help = "Requests of the schema registry's listener, by call and by outcome: ok, or the error's code";
    services
        .metrics
        .register("registry_requests", help, front_end.requests.clone());
    Router::new().fallback(async move |request: Request| front_end.serve(request).await)
}

impl FrontEnd {
    async fn serve(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        if text_of(&head, &header::CONTENT_TYPE).starts_with("application/grpc") {
            return not_for_clients(self.hint.sentence()).into_http();
        }
        let (connection, began) = (HttpConnection::of(&head.extensions), Instant::now());
        let caller = match self.admit(&head, &connection).await {
            Ok(caller) => caller,
            Err(error) => return self.respond(UNKNOWN, began, Err(error)),
        };
        let (resources, party) = (self.services.resources.clone(), caller.party());
        let call = Box::pin(async move {
            let mut name = UNKNOWN;
            let result = self.answer(&caller, &head, body, &mut name).await;
            self.respond(name, began, result)
        });
        connection.long_calls.run(&resources, &party, call).await
    }

    fn respond(&self, name: &'static str, began: Instant, result: Result<Body, Error>) -> Response {
        let outcome = result
            .as_ref()
            .map_or_else(|error| error.code.to_string(), |_| "ok".to_owned());
        self.services
            .metrics
            .durations
            .request(LISTENER, name, began.elapsed());
        self.requests
            .get_or_create(&[("call", name.to_owned()), ("outcome", outcome)])
            .inc();
        let response = Response::builder()
            .header(header::CONTENT_TYPE, CONTENT_TYPE)
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header(header::CACHE_CONTROL, "no-store");
        let response = match result {
            Ok(body) => response.body(body),
            Err(error) => {
                tracing::debug!(call = name, ?error, "rejected a request of the schema registry");
                let response = match error.status() {
                    StatusCode::UNAUTHORIZED => {
                        response.header(header::WWW_AUTHENTICATE, r#"Basic realm="tidelog""#)
                    }
                    _ => response,
                };
                let shown = json!({"error_code": error.code, "message": error.message});
                response.status(error.status()).body(output::json(&shown))
            }
        };
        response.expect("the status and the headers are valid constants")
    }

    /// Identifies the caller, before its body is read.
    async fn admit(&self, head: &Parts, connection: &HttpConnection) -> Result<Caller, Error> {
        (self.check_host)(head)
            .map_err(|(status, text)| Error::new(status.as_u16().into(), text.trim_end()))?;
        // Any web page can post, and a broker without logins would serve it.
        if head.headers.contains_key(header::ORIGIN) {
            return Err(Error::new(
                403,
                "requests from web pages are not served; send this one without the header Origin",
            ));
        }
        self.caller(head, connection).await
    }

    /// Sets `name` as soon as the call is known.
    async fn answer(
        &self,
        caller: &Caller,
        head: &Parts,
        body: Body,
        name: &mut &'static str,
    ) -> Result<Body, Error> {
        let route = Route::of(&head.method, head.uri.path())?;
        *name = route.name();
        let body = body::read(body, MAX_BODY_BYTES)
            .await
            .map_err(|error| match error {
                BodyError::TooLarge(_) => Error::new(42209, format!("{error}; a schema may have 1 MiB")),
                BodyError::Incomplete => Error::new(408, error.to_string()),
            })?;
        let call = Call {
            calls: self.services.schemas.calls(caller),
            query: Query(head.uri.query().unwrap_or_default()),
            body: &body,
            client: text_of(head, &header::HeaderName::from_static("confluent-client-version")),
        };
        Box::pin(self.dispatch(caller, &call, route)).await
    }

    async fn dispatch(&self, caller: &Caller, call: &Call<'_>, route: Route) -> Result<Body, Error> {
        match route {
            Route::Constant(json) => Ok(json.into()),
            Route::ClusterId => {
                let id = self.services.schemas.cluster_id(caller)?;
                let clusters = json!({"kafka-cluster": id, "schema-registry-cluster": id});
                Ok(output::json(
                    &json!({"scope": {"path": [], "clusters": clusters}}),
                ))
            }
            Route::Subjects => call.subjects().await,
            Route::Schemas => call.schemas().await,
            Route::Versions(subject) => call.versions(&subject).await,
            Route::Version(subject, which, part) => call.version(&subject, which, part).await,
            Route::Schema(key, part) => call.schema(key, part).await,
            Route::LatestWithMetadata(subject) => call.latest_with_metadata(&subject).await,
            Route::Register(subject) => call.register(&subject).await,
            Route::LookUp(subject) => call.look_up(&subject).await,
            Route::Check(subject, against) => call.check(&subject, against).await,
            Route::Delete(subject, which) => call.delete(&subject, which).await,
            Route::Settings(setting, action, subject) => {
                settings::serve(call, setting, action, subject).await
            }
        }
    }

    async fn caller(&self, head: &Parts, connection: &HttpConnection) -> Result<Caller, Error> {
        let logins = &self.services.logins;
        let session = header_login::session(logins, connection, &head.headers).await;
        let session = session
            .map_err(|error| Error::new(if error.is_temporary() { 503 } else { 401 }, error.to_string()))?;
        let login = session.map(|session| session.login.clone());
        Ok(Caller {
            listener: self.listener.clone(),
            principal: login.as_ref().map_or(Principal::Anonymous, Login::principal),
            login: login.map(|login| logins.checker(login)),
            cluster_right: None,
            sees_internal_topics: false,
            client_id: client_id(text_of(head, &header::USER_AGENT)),
            address: Some(connection.origin.address.ip()),
            port: connection.origin.address.port(),
            next_fetches: None,
        })
    }
}

fn text_of<'a>(head: &'a Parts, name: &header::HeaderName) -> &'a str {
    head.headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
