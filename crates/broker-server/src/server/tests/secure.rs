//! A secure in-process broker, and clients that log in to it.

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tempfile::TempDir;
use tidelog_proto::v1::security_change::Change;
use tidelog_proto::v1::security_client::SecurityClient;
use tidelog_tls::{Authority, ClientCerts, Holder, Stream, Validity};
use tokio::net::TcpStream;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

use super::*;

pub(super) struct SecureBroker {
    pub(super) server: Server,
    pub(super) folder: TempDir,
}

/// RocksDB aborts a process that ends while a database is still closing on another thread.
impl Drop for SecureBroker {
    fn drop(&mut self) {
        let Server { metadata, store, .. } = &self.server;
        let close = || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            runtime.unwrap().block_on(metadata.shutdown());
            // A test may have broken the store on purpose.
            let _ = store.close();
        };
        std::thread::scope(|scope| drop(scope.spawn(close)));
    }
}

impl SecureBroker {
    pub(super) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    pub(super) async fn start_with(change: impl FnOnce(&mut Config)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut config = config(&folder.path().join("data"), free_port());
        config.security.mode = SecurityMode::Secure;
        config.security.certs = Some(issue(
            &folder,
            &Holder::Broker(config.broker_id),
            Validity::days(1),
        ));
        change(&mut config);
        let server = Server::start(config).await.unwrap();
        tokio::time::timeout(TIMEOUT, server.ready()).await.unwrap();
        let broker = Self { server, folder };
        broker.certify("admin");
        // Logins by password are possible a moment after the broker is ready.
        let plain = connect(&broker.server).await;
        until(async || describe(&plain, Some("Bearer none")).await.0 != Code::Unavailable).await;
        broker
    }

    /// Returns the folder with the CA's certificate and no identity.
    pub(super) fn ca(&self) -> PathBuf {
        self.folder.path().join("certs")
    }

    /// Makes a user's certificate, and returns its folder.
    pub(super) fn certify(&self, user: &str) -> PathBuf {
        issue(
            &self.folder,
            &Holder::User(user.parse().unwrap()),
            Validity::days(1),
        )
    }

    /// Returns a channel to the client listener, over TLS.
    pub(super) fn channel(&self, certs: &Path) -> Channel {
        channel(&self.server.addresses().client["default"], certs)
    }

    pub(super) fn admin(&self) -> Channel {
        self.channel(&self.ca().join("admin"))
    }

    /// Applies a change, and returns the secret that the broker made for it, if any.
    pub(super) async fn alter(&self, change: Change) -> v1::IssuedSecret {
        let request = v1::AlterSecurityRequest {
            changes: vec![v1::SecurityChange { change: Some(change) }],
            ..Default::default()
        };
        let mut response = SecurityClient::new(self.admin())
            .alter(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!(response.error, None);
        response.secrets.pop().unwrap_or_default()
    }

    /// Creates a user, and returns its password.
    pub(super) async fn create_user(&self, user: &str) -> String {
        self.alter(Change::CreateUser(new_password(user))).await.secret
    }

    /// Creates a token, and returns its id and its text.
    pub(super) async fn create_token(&self, user: &str, lifetime_ms: u64) -> (String, String) {
        let new = v1::NewToken {
            user: user.to_owned(),
            lifetime_ms,
            ..Default::default()
        };
        let issued = self.alter(Change::CreateToken(new)).await;
        (issued.token.unwrap().id, issued.secret)
    }
}

pub(super) fn new_password(user: &str) -> v1::UserPassword {
    v1::UserPassword {
        user: user.to_owned(),
        ..Default::default()
    }
}

pub(super) fn issue(folder: &TempDir, holder: &Holder, validity: Validity) -> PathBuf {
    let authority = Authority::open_or_create(&folder.path().join("certs")).unwrap();
    authority.issue(holder, &[], validity).unwrap()
}

pub(super) async fn dial(address: &str, certs: &Path) -> Stream {
    let certs = Arc::new(ClientCerts::load(certs).unwrap());
    let socket = TcpStream::connect(address).await.unwrap();
    certs.connect("localhost", socket).await.unwrap()
}

pub(super) fn channel(address: &str, certs: &Path) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    endpoint.connect_with_connector_lazy(Connector(address.to_owned(), certs.to_owned()))
}

struct Connector(String, PathBuf);

impl Service<Uri> for Connector {
    type Response = hyper_util::rt::TokioIo<Stream>;
    type Error = std::io::Error;
    type Future = futures::future::BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (address, certs) = (self.0.clone(), self.1.clone());
        Box::pin(async move { Ok(hyper_util::rt::TokioIo::new(dial(&address, &certs).await)) })
    }
}

pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64.encode(format!("{user}:{password}")))
}

pub(super) fn authorized<T>(message: T, authorization: Option<&str>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(value) = authorization {
        request
            .metadata_mut()
            .insert("authorization", value.parse().unwrap());
    }
    request
}

/// Makes a call that needs a login and no right. Returns its status code and message.
pub(super) async fn describe(channel: &Channel, authorization: Option<&str>) -> (Code, String) {
    let request = authorized(v1::DescribeClusterRequest::default(), authorization);
    match AdminClient::new(channel.clone()).describe_cluster(request).await {
        Ok(_) => (Code::Ok, String::new()),
        Err(status) => (status.code(), status.message().to_owned()),
    }
}

pub(super) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling)
        .await
        .expect("the condition never held");
}
