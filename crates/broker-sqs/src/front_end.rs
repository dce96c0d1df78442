//! Serves one HTTP request, from its head to its response.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{Method, header};
use axum::response::Response;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tidelog_broker::service::log::FetchPermit;
use tidelog_broker::service::login::Login;
use tidelog_broker::service::{Caller, Listener, Principal, Services, client_id};
use tidelog_broker_net::body::{self, BodyError};
use tidelog_broker_net::grpc_fallback::not_for_clients;
use tidelog_broker_net::guarded;
use tidelog_broker_net::http::HttpConnection;
use tidelog_broker_net::sniff::ListenerHint;
use tidelog_sqs::limits::MAX_REQUEST_BYTES;
use tidelog_sqs::{Action, AnyRequest, AnyResponse, Envelope, Error, ErrorKind, Protocol, Service};
use uuid::Uuid;

use crate::call::{Call, SqsSettings};
use crate::errors::refused;
use crate::sns::Sns;
use crate::{dispatch, login};

/// The listener's name in metrics and logs.
pub const LISTENER: &str = "sqs";
/// The header that names the action of a JSON request.
const TARGET: &str = "x-amz-target";
/// The region in the ARNs for a request without a signature.
const DEFAULT_REGION: &str = "us-east-1";
const MAX_REGION_BYTES: usize = 32;
/// Maximum length of a DNS name with a port, in bytes.
const MAX_HOST_BYTES: usize = 260;
/// The actions that stay on the async workers, because every message waits for them. All others run
/// on the threads for long work, as do larger requests.
const QUICK: [Action; 9] = [
    Action::Publish,
    Action::PublishBatch,
    Action::SendMessage,
    Action::SendMessageBatch,
    Action::ReceiveMessage,
    Action::DeleteMessage,
    Action::DeleteMessageBatch,
    Action::ChangeMessageVisibility,
    Action::ChangeMessageVisibilityBatch,
];
const MAX_QUICK_BYTES: usize = 64 * 1024;

struct FrontEnd {
    services: Services,
    settings: SqsSettings,
    sns: Sns,
    listener: Listener,
    hint: Arc<ListenerHint>,
    requests: Family<[(&'static str, &'static str); 2], Counter>,
}

/// Returns the routes of the SQS listener, and registers its metrics. Call it once for a broker.
pub fn routes(services: &Services, settings: SqsSettings, hint: &Arc<ListenerHint>) -> Router {
    let front_end = Arc::new(FrontEnd {
        services: services.clone(),
        settings,
        sns: Sns::new(services),
        listener: services.listener(LISTENER),
        hint: Arc::clone(hint),
        requests: Family::default(),
    });
    let help = "SQS and SNS requests, by action and by outcome: ok, or the error's code";
    services
        .metrics
        .register("sqs_requests", help, front_end.requests.clone());
    Router::new().fallback(async move |request: Request| front_end.serve(request).await)
}

/// A request whose signature has been checked.
struct AdmittedRequest {
    caller: Caller,
    login: Option<Login>,
    endpoint: String,
    bytes: Vec<u8>,
    /// `None` if the request is too large to be opened on an async worker.
    envelope: Option<Envelope>,
}

type Answer = Result<(Action, AnyResponse, FetchPermit), Error>;

impl FrontEnd {
    async fn serve(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let content_type = text_of(&head, header::CONTENT_TYPE.as_str()).unwrap_or_default();
        if content_type.starts_with("application/grpc") {
            return not_for_clients(self.hint.sentence()).into_http();
        }
        let (connection, began) = (HttpConnection::of(&head.extensions), Instant::now());
        let admitted = match self.admit(&head, &connection, body).await {
            Ok(admitted) => admitted,
            Err(error) => return self.respond(&head, None, began, Err(error)).await,
        };
        let is_quick = admitted
            .envelope
            .as_ref()
            .is_some_and(|envelope| QUICK.contains(&envelope.action));
        let long = (!is_quick).then(|| (self.services.resources.clone(), admitted.caller.party()));
        let call = Box::pin(async move {
            let mut action = None;
            let result = self.answer(&head, admitted, &mut action).await;
            self.respond(&head, action, began, result).await
        });
        match long {
            Some((resources, party)) => connection.long_calls.run(&resources, &party, call).await,
            None => call.await,
        }
    }

    async fn respond(
        &self,
        head: &Parts,
        action: Option<Action>,
        began: Instant,
        result: Answer,
    ) -> Response {
        let protocol = if head.headers.contains_key(TARGET) {
            Protocol::Json
        } else {
            Protocol::Query
        };
        let id = Uuid::new_v4().to_string();
        let result = result.map_err(|error| Error {
            kind: action.map_or(error.kind, |action| error.kind.at(action)),
            ..error
        });
        let outcome = result.as_ref().map_or_else(|error| error.kind.code(), |_| "ok");
        let name = action.map_or("unknown", Action::name);
        self.services
            .metrics
            .durations
            .request("sqs", name, began.elapsed());
        self.requests
            .get_or_create(&[("action", name), ("outcome", outcome)])
            .inc();
        let response = Response::builder()
            .header(header::CONTENT_TYPE, protocol.content_type())
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header("x-amzn-requestid", &id);
        let response = match result {
            Ok((action, result, permit)) => response.body(Body::from(guarded(
                protocol.encode(action, &result, &id).into(),
                permit,
            ))),
            Err(error) => {
                tracing::debug!(action = name, request = id, ?error, "rejected an SQS request");
                login::prepare_refusal(&self.services.logins, error.kind, response)
                    .await
                    .status(error.kind.status())
                    .header("x-amzn-query-error", error.kind.query_error())
                    .body(Body::from(protocol.encode_error(
                        action.map_or(Service::Sqs, Action::service),
                        &error,
                        &id,
                    )))
            }
        };
        response.expect("the status and the headers are valid constants")
    }

    async fn admit(
        &self,
        head: &Parts,
        connection: &HttpConnection,
        body: Body,
    ) -> Result<AdmittedRequest, Error> {
        self.check(head)?;
        let endpoint = endpoint(head, connection.origin.is_encrypted)?;
        let pending = login::begin(&self.services.logins, connection, head)?;
        let bytes = body::read(body, MAX_REQUEST_BYTES).await.map_err(unread)?;
        let login = pending.finish(&bytes)?;
        let envelope = (bytes.len() < MAX_QUICK_BYTES).then(|| Envelope::open(text_of(head, TARGET), &bytes));
        Ok(AdmittedRequest {
            caller: self.caller(head, connection, login.as_ref()),
            envelope: envelope.transpose()?,
            login,
            endpoint,
            bytes,
        })
    }

    /// Sets `known` as soon as the action is known.
    async fn answer(&self, head: &Parts, admitted: AdmittedRequest, known: &mut Option<Action>) -> Answer {
        let AdmittedRequest {
            caller,
            login,
            endpoint,
            bytes,
            envelope,
        } = admitted;
        let envelope = envelope.map_or_else(|| Envelope::open(text_of(head, TARGET), &bytes), Ok)?;
        drop(bytes);
        let action = *known.insert(envelope.action);
        let (region, service) = scope(head).unzip();
        if login.is_some() && service != Some(action.service().name()) {
            let text = format!(
                "the service in the signature's Credential must be {}",
                action.service().name()
            );
            return Err(Error::new(ErrorKind::IncompleteSignature, text));
        }
        let mut request = envelope.decode(head.uri.path())?;
        request.trace(text_of(head, "x-amzn-trace-id"));
        // Old metadata must not pass for the truth about a queue.
        self.services.queues.check_current().map_err(refused)?;
        let call = Call {
            services: &self.services,
            settings: self.settings,
            caller,
            endpoint,
            region: region
                .filter(|region| is_region(region))
                .unwrap_or(DEFAULT_REGION),
        };
        let serving = Box::pin(self.dispatch(&call, request));
        let (result, permit) = login::while_valid(&self.services.logins, login.as_ref(), serving).await?;
        Ok((action, result, permit))
    }

    async fn dispatch(
        &self,
        call: &Call<'_>,
        request: AnyRequest,
    ) -> Result<(AnyResponse, FetchPermit), Error> {
        let response = match request {
            AnyRequest::Sqs(request) => {
                let (response, permit) = dispatch::serve(call, request).await?;
                return Ok((AnyResponse::Sqs(response), permit));
            }
            AnyRequest::Sns(request) => AnyResponse::Sns(Box::pin(self.sns.serve(call, request)).await?),
            AnyRequest::GetCallerIdentity => {
                let user = call.caller.principal.user();
                AnyResponse::Identity(user.map_or_else(|| "anonymous".to_owned(), ToString::to_string))
            }
        };
        Ok((response, FetchPermit::default()))
    }

    fn caller(&self, head: &Parts, connection: &HttpConnection, login: Option<&Login>) -> Caller {
        // A user agent such as "Boto3/1.45.8 md/Botocore" begins with its library.
        let library = text_of(head, header::USER_AGENT.as_str()).and_then(|agent| agent.split(' ').next());
        Caller {
            listener: self.listener.clone(),
            principal: login.map_or(Principal::Anonymous, Login::principal),
            login: login.map(|login| self.services.logins.checker(login.clone())),
            cluster_right: None,
            sees_internal_topics: false,
            client_id: client_id(library.unwrap_or_default()),
            address: Some(connection.origin.address.ip()),
            port: connection.origin.address.port(),
            next_fetches: None,
        }
    }

    fn check(&self, head: &Parts) -> Result<(), Error> {
        // Any web page can post a form, and a broker without logins would serve it.
        if head.headers.contains_key(header::ORIGIN) {
            let text = "requests from web pages are not served; send this one without the header Origin";
            return Err(Error::new(ErrorKind::AccessDenied, text));
        }
        if head.method != Method::POST || head.uri.query().is_some_and(|query| !query.is_empty()) {
            let text = format!(
                "only POST without a query string is served; instead of a presigned URL, use the HTTP API \
                 with a token ({})",
                self.hint.sentence()
            );
            return Err(Error::new(ErrorKind::UnsupportedOperation, text));
        }
        Ok(())
    }
}

fn unread(error: BodyError) -> Error {
    match error {
        BodyError::TooLarge(_) => Error::new(
            ErrorKind::RequestEntityTooLarge,
            format!("{error}; send messages of at most 1 MiB"),
        ),
        BodyError::Incomplete => Error::new(ErrorKind::RequestTimeout, error.to_string()),
    }
}

fn text_of<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

/// Returns the scheme and host for queues' URLs, to which some SDKs send their next requests.
fn endpoint(head: &Parts, is_encrypted: bool) -> Result<String, Error> {
    let host = head.uri.authority().cloned();
    let host = host.or_else(|| text_of(head, header::HOST.as_str())?.parse::<Authority>().ok());
    let Some(host) = host.filter(|host| host.as_str().len() <= MAX_HOST_BYTES) else {
        return Err(Error::new(
            ErrorKind::InvalidAddress,
            "the request needs a valid Host header",
        ));
    };
    let is_https = is_encrypted || text_of(head, "x-forwarded-proto") == Some("https");
    Ok(format!("{}://{host}", if is_https { "https" } else { "http" }))
}

/// Returns two parts of a signature's `Credential=KEY/DATE/REGION/SERVICE/aws4_request`.
fn scope(head: &Parts) -> Option<(&str, &str)> {
    let (_, credential) = text_of(head, header::AUTHORIZATION.as_str())?.split_once("Credential=")?;
    let (rest, service) = credential
        .split(',')
        .next()?
        .trim()
        .strip_suffix("/aws4_request")?
        .rsplit_once('/')?;
    Some((rest.rsplit('/').next()?, service))
}

fn is_region(text: &str) -> bool {
    text.len() <= MAX_REGION_BYTES
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
