//! Logins over gRPC and HTTP, and certificates at every listener.

use std::time::SystemTime;

use tidelog_proto::internal::v1::PingRequest;
use tidelog_proto::internal::v1::raft_client::RaftClient;
use tidelog_proto::v1::security_change::Change;
use tidelog_proto::v1::security_client::SecurityClient;
use tidelog_tls::{CERTIFICATE_FILE, Certificate, Holder, Validity};
use tidelog_types::BrokerId;
#[cfg(feature = "mutants")]
use tidelog_types::{Mutant, mutant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::secure::{SecureBroker, authorized, basic, channel, describe, dial, issue, new_password, until};
use super::*;

fn broker_id(id: u32) -> Holder {
    Holder::Broker(BrokerId::new(id).unwrap())
}

async fn revoke(broker: &SecureBroker, folder: &Path) {
    let certificate = Certificate::read(&folder.join(CERTIFICATE_FILE)).unwrap();
    let revoked = v1::RevokedCertificate {
        digest: certificate.digest.to_vec().into(),
        expires_ms: certificate.expires_ms,
    };
    broker.alter(Change::RevokeCertificate(revoked)).await;
}

/// An open produce stream.
struct OpenStream {
    _requests: mpsc::Sender<v1::ProduceRequest>,
    responses: Streaming<v1::ProduceResponse>,
}

impl OpenStream {
    async fn new(channel: &Channel, authorization: Option<&str>) -> Self {
        let (requests, receiver) = mpsc::channel(1);
        let request = authorized(ReceiverStream::new(receiver), authorization);
        let responses = LogClient::new(channel.clone())
            .produce_stream(request)
            .await
            .unwrap();
        Self {
            _requests: requests,
            responses: responses.into_inner(),
        }
    }

    async fn expect_cut_off(mut self) {
        let next = tokio::time::timeout(TIMEOUT, self.responses.message())
            .await
            .unwrap();
        assert_eq!(next.unwrap_err().code(), Code::Unauthenticated);
    }
}

pub(super) async fn get(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    authorization: &str,
) -> String {
    let header = if authorization.is_empty() {
        String::new()
    } else {
        format!("authorization: {authorization}\r\n")
    };
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{header}\r\n");
    io.write_all(request.as_bytes()).await.unwrap();
    io.flush().await.unwrap();
    let mut response = String::new();
    io.read_to_string(&mut response).await.unwrap();
    response
}

async fn unknown_certificate_is_refused() -> bool {
    let broker = SecureBroker::start().await;
    assert_eq!(describe(&broker.admin(), None).await.0, Code::Ok);
    let (code, message) = describe(&broker.channel(&broker.certify("ada")), None).await;
    code == Code::Unauthenticated && message.contains("tidelog user create ada")
}

#[tokio::test]
async fn cluster_without_users_admits_only_super_users() {
    assert!(unknown_certificate_is_refused().await);
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn empty_means_open_mutant_is_caught() {
    mutant::switch_here(Some(Mutant::EmptyMeansOpen));
    assert!(!unknown_certificate_is_refused().await);
}

#[tokio::test]
async fn call_needs_certificate_password_or_token() {
    let broker = SecureBroker::start().await;
    let password = broker.create_user("ada").await;
    let (_, token) = broker.create_token("ada", 0).await;
    assert_eq!(
        describe(&broker.channel(&broker.certify("ada")), None).await.0,
        Code::Ok
    );
    for channel in [broker.channel(&broker.ca()), connect(&broker.server).await] {
        for right in [
            basic("ada", &password),
            basic("ada", &token),
            format!("bearer {token}"),
        ] {
            assert_eq!(describe(&channel, Some(&right)).await.0, Code::Ok);
            // The connection's earlier login does not cover a call without a header.
            let (code, message) = describe(&channel, None).await;
            assert!(
                code == Code::Unauthenticated && message.contains("requires authentication"),
                "{message}"
            );
        }
        for wrong in [
            basic("ada", "wrong"),
            basic("bob", &password),
            basic("admin", &token),
            basic("", ""),
        ] {
            let refusal = (Code::Unauthenticated, "wrong user name or password".to_owned());
            assert_eq!(describe(&channel, Some(&wrong)).await, refusal);
        }
        for malformed in ["", "Basic", "Basic !", "Bearer x", "Digest x", &token] {
            assert_eq!(describe(&channel, Some(malformed)).await.0, Code::Unauthenticated);
        }
    }
    // A wrong header is not replaced by the certificate.
    assert_eq!(
        describe(&broker.admin(), Some("Bearer x")).await.0,
        Code::Unauthenticated
    );
    let own = broker.channel(&broker.ca().join("broker-1"));
    let (code, message) = describe(&own, None).await;
    assert!(
        code == Code::Unauthenticated && message.contains("is a broker certificate"),
        "{message}"
    );
}

#[tokio::test]
async fn streams_end_with_their_credential() {
    let broker = SecureBroker::start().await;
    let password = basic("ada", &broker.create_user("ada").await);
    let (id, token) = broker.create_token("ada", 0).await;
    let (token, folder) = (format!("Bearer {token}"), broker.certify("ada"));
    let anonymous = broker.channel(&broker.ca());
    let mut by_token = Vec::new();
    for _ in 0..8 {
        by_token.push(OpenStream::new(&anonymous, Some(&token)).await);
    }
    let by_password = OpenStream::new(&anonymous, Some(&password)).await;
    let certified = broker.channel(&folder);
    let by_certificate = OpenStream::new(&certified, None).await;

    broker.alter(Change::RevokeToken(id)).await;
    join_all(by_token.into_iter().map(OpenStream::expect_cut_off)).await;
    revoke(&broker, &folder).await;
    by_certificate.expect_cut_off().await;
    assert!(
        describe(&certified, Some(&password))
            .await
            .1
            .contains("is revoked")
    );
    assert_eq!(describe(&anonymous, Some(&password)).await.0, Code::Ok);
    broker.alter(Change::SetPassword(new_password("ada"))).await;
    by_password.expect_cut_off().await;
    assert_eq!(
        describe(&anonymous, Some(&password)).await.0,
        Code::Unauthenticated
    );

    let renewed = OpenStream::new(&broker.channel(&broker.certify("ada")), None).await;
    broker.alter(Change::DeleteUser("ada".to_owned())).await;
    renewed.expect_cut_off().await;
}

#[tokio::test]
async fn certificate_ends_with_its_user() {
    let broker = SecureBroker::start().await;
    broker.create_user("ada").await;
    let old = broker.channel(&broker.certify("ada"));
    assert_eq!(describe(&old, None).await.0, Code::Ok);
    broker.alter(Change::DeleteUser("ada".to_owned())).await;
    broker.create_user("ada").await;
    let (code, text) = describe(&old, None).await;
    assert!(
        code == Code::Unauthenticated && text.contains("earlier user ada"),
        "{text}"
    );
    assert_eq!(
        describe(&broker.channel(&broker.certify("ada")), None).await.0,
        Code::Ok
    );
}

async fn revoked_token_is_refused_on_its_connection() -> bool {
    let broker = SecureBroker::start().await;
    broker.create_user("ada").await;
    let (id, token) = broker.create_token("ada", 0).await;
    let (token, channel) = (format!("Bearer {token}"), broker.channel(&broker.ca()));
    assert_eq!(describe(&channel, Some(&token)).await.0, Code::Ok);
    broker.alter(Change::RevokeToken(id)).await;
    describe(&channel, Some(&token)).await.0 == Code::Unauthenticated
}

#[tokio::test]
async fn revoked_token_opens_nothing() {
    assert!(revoked_token_is_refused_on_its_connection().await);
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn keep_revoked_login_mutant_is_caught() {
    mutant::switch_here(Some(Mutant::KeepRevokedLogin));
    assert!(!revoked_token_is_refused_on_its_connection().await);
}

#[tokio::test]
async fn streams_end_when_token_or_certificate_expires() {
    let broker = SecureBroker::start().await;
    broker.create_user("ada").await;
    let (_, token) = broker.create_token("ada", 5_000).await;
    let by_token = OpenStream::new(&broker.channel(&broker.ca()), Some(&format!("Bearer {token}"))).await;
    let short = Validity {
        until: SystemTime::now() + Duration::from_secs(5),
        ..Validity::days(1)
    };
    let folder = issue(&broker.folder, &Holder::User("ada".parse().unwrap()), short);
    let by_certificate = OpenStream::new(&broker.channel(&folder), None).await;
    tokio::join!(by_token.expect_cut_off(), by_certificate.expect_cut_off());
}

#[tokio::test]
async fn migrating_broker_admits_strangers_but_no_wrong_password() {
    let broker = SecureBroker::start_with(|config| config.security.mode = SecurityMode::Migrating).await;
    let unknown = broker.channel(&broker.certify("ada"));
    for channel in [
        connect(&broker.server).await,
        broker.channel(&broker.ca()),
        unknown,
    ] {
        assert_eq!(describe(&channel, None).await.0, Code::Ok);
        assert_eq!(
            describe(&channel, Some(&basic("ada", "wrong"))).await.0,
            Code::Unauthenticated
        );
    }
}

#[tokio::test]
async fn metrics_need_a_right_and_probes_do_not() {
    let broker = SecureBroker::start().await;
    let address = &broker.server.addresses().http;
    let ada = basic("ada", &broker.create_user("ada").await);
    for path in ["/livez", "/readyz"] {
        assert!(
            get(dial(address, &broker.ca()).await, path, "")
                .await
                .starts_with("HTTP/1.1 200")
        );
    }
    for path in ["/metrics", "/metrics/detail"] {
        let plain = get(TcpStream::connect(address).await.unwrap(), path, "").await;
        assert!(
            plain.starts_with("HTTP/1.1 401") && plain.contains("www-authenticate: Basic"),
            "{plain}"
        );
        let lacking = get(dial(address, &broker.ca()).await, path, &ada).await;
        assert!(
            lacking.starts_with("HTTP/1.1 403") && lacking.contains("acl add ada describe cluster"),
            "{lacking}"
        );
    }
    let metrics = get(dial(address, &broker.ca().join("admin")).await, "/metrics", "").await;
    for line in [
        "tidelog_security_open 0",
        "tidelog_authentications_total{method=\"password\",result=\"success\"} 2",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

async fn ping(channel: &Channel, from: u32) -> Code {
    let mut request = tonic::Request::new(PingRequest {});
    request.metadata_mut().insert("tidelog-from", from.into());
    request.metadata_mut().insert("tidelog-to", 1.into());
    let pinged = RaftClient::new(channel.clone()).ping(request).await;
    pinged.map_or_else(|status| status.code(), |_| Code::Ok)
}

async fn false_sender_is_refused() -> bool {
    let broker = SecureBroker::start().await;
    let three = channel(
        &broker.server.addresses().peer,
        &issue(&broker.folder, &broker_id(3), Validity::days(1)),
    );
    assert_eq!(ping(&three, 3).await, Code::Ok);
    ping(&three, 2).await == Code::PermissionDenied
}

#[tokio::test]
async fn peer_is_the_broker_that_its_certificate_names() {
    assert!(false_sender_is_refused().await);
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn trust_uncertified_peer_mutant_is_caught() {
    mutant::switch_here(Some(Mutant::TrustUncertifiedPeer));
    assert!(!false_sender_is_refused().await);
}

#[tokio::test]
async fn peer_listener_refuses_plain_text_users_and_revoked_brokers() {
    let broker = SecureBroker::start().await;
    let address = &broker.server.addresses().peer;
    let mut plain = TcpStream::connect(address).await.unwrap();
    plain
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    assert_eq!(plain.read(&mut [0]).await.unwrap_or(0), 0);
    let browser = get(TcpStream::connect(address).await.unwrap(), "/", "").await;
    assert!(
        browser.starts_with("HTTP/1.1 400") && browser.ends_with("use https://\n"),
        "{browser}"
    );
    for folder in [broker.ca(), broker.ca().join("admin")] {
        assert_ne!(ping(&channel(address, &folder), 3).await, Code::Ok);
    }
    let folder = issue(&broker.folder, &broker_id(3), Validity::days(1));
    let three = channel(address, &folder);
    assert_eq!(ping(&three, 3).await, Code::Ok);
    revoke(&broker, &folder).await;
    until(async || ping(&three, 3).await != Code::Ok).await;
    assert_ne!(ping(&channel(address, &folder), 3).await, Code::Ok);
}

#[tokio::test]
async fn slow_handshake_and_missing_login_are_closed() {
    let broker = SecureBroker::start_with(|config| {
        config.connection_times.first_request = Duration::from_hours(1);
        config.connection_times.login = Duration::from_secs(5);
        config.connection_times.handshake = Duration::from_secs(4);
    })
    .await;
    let addresses = broker.server.addresses();
    // The HTTP listener has no login timeout, so only the handshake's can close this.
    let mut slow = TcpStream::connect(&addresses.http).await.unwrap();
    slow.write_all(b"\x16\x03\x01\x02\x00\x01").await.unwrap();
    let mut silent = dial(&addresses.kafka["kafka"], &broker.ca()).await;
    let closed = async {
        (
            slow.read(&mut [0]).await.unwrap_or(0),
            silent.read(&mut [0]).await.unwrap_or(0),
        )
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, closed).await.unwrap(), (0, 0));
}

#[tokio::test]
async fn renewed_certificate_is_used_without_restart() {
    let broker = SecureBroker::start().await;
    let folder = issue(&broker.folder, &broker_id(1), Validity::days(7));
    let expires = Certificate::read(&folder.join(CERTIFICATE_FILE))
        .unwrap()
        .expires_ms
        / 1000;
    let (address, admin) = (&broker.server.addresses().http, broker.ca().join("admin"));
    let line = format!("tidelog_tls_certificate_expiry_timestamp_seconds {expires}");
    until(async || {
        get(dial(address, &admin).await, "/metrics", "")
            .await
            .contains(&line)
    })
    .await;
}

#[tokio::test]
async fn stranger_holds_few_and_small_health_calls() {
    let broker = SecureBroker::start().await;
    let mut health = HealthClient::new(broker.channel(&broker.ca()));
    let large = HealthCheckRequest {
        service: "x".repeat(2048),
    };
    assert_eq!(health.check(large).await.unwrap_err().code(), Code::OutOfRange);
    let mut watches = Vec::new();
    for _ in 0..100 {
        watches.extend(health.watch(HealthCheckRequest::default()).await);
    }
    assert_eq!(watches.len(), 16);
}

#[tokio::test]
async fn migrating_broker_lets_no_stranger_make_credentials() {
    let broker = SecureBroker::start_with(|config| config.security.mode = SecurityMode::Migrating).await;
    let change = Some(Change::CreateUser(new_password("admin")));
    let request = v1::AlterSecurityRequest {
        changes: vec![v1::SecurityChange { change }],
        ..Default::default()
    };
    let response = SecurityClient::new(connect(&broker.server).await)
        .alter(request)
        .await;
    let code = response.unwrap().into_inner().error.map(|error| error.code);
    assert_eq!(code, Some(ErrorCode::ClusterAuthorizationFailed.number()));
    broker.create_user("admin").await;
}
