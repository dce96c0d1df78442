//! Logins over Kafka's protocol, byte by byte.

use bytes::{Buf, BufMut, Bytes};
use tidelog_broker::service::login::scram::testing::prove;
use tidelog_cluster::security::Mechanism;
use tidelog_proto::v1::security_change::Change;
use tidelog_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::secure::{SecureBroker, dial, until};
use super::*;

const METADATA: i16 = 3;
const HANDSHAKE: i16 = 17;
const API_VERSIONS: i16 = 18;
const AUTHENTICATE: i16 = 36;
const WRONG: &str = "wrong user name or password";
const SCRAMS: [(&str, Mechanism); 2] = [
    ("SCRAM-SHA-256", Mechanism::ScramSha256),
    ("SCRAM-SHA-512", Mechanism::ScramSha512),
];

struct Kafka(Stream);

#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    code: i16,
    /// The error message, or else the broker's token.
    text: String,
    lifetime_ms: i64,
}

fn string(bytes: &mut Bytes, length: i64) -> String {
    String::from_utf8(bytes.split_to(length.max(0) as usize).to_vec()).unwrap()
}

impl Kafka {
    async fn connect(broker: &SecureBroker) -> Self {
        Self::with_certs(broker, &broker.ca()).await
    }

    async fn with_certs(broker: &SecureBroker, certs: &Path) -> Self {
        Self(dial(&broker.server.addresses().kafka["kafka"], certs).await)
    }

    /// Returns the next frame, or `None` if the broker has closed the connection.
    async fn next(&mut self) -> Option<Bytes> {
        let length = tokio::time::timeout(TIMEOUT, self.0.read_u32())
            .await
            .unwrap()
            .ok()?;
        let mut frame = vec![0; length as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        Some(frame.into())
    }

    async fn exchange(&mut self, frame: &[u8]) -> Option<Bytes> {
        let length = (frame.len() as u32).to_be_bytes();
        self.0.write_all(&[&length, frame].concat()).await.ok()?;
        self.0.flush().await.ok()?;
        self.next().await
    }

    async fn call(&mut self, key: i16, version: i16, body: &[u8]) -> Option<Bytes> {
        let mut frame = Vec::new();
        frame.put_i16(key);
        frame.put_i16(version);
        // A correlation id and an empty client id.
        frame.put_bytes(0, 6);
        frame.put_slice(body);
        Some(self.exchange(&frame).await?.split_off(4))
    }

    async fn is_served(&mut self) -> bool {
        self.call(METADATA, 1, &[0; 4]).await.is_some()
    }

    async fn handshake(&mut self, version: i16, mechanism: &str) -> (i16, Vec<String>) {
        let body = [&(mechanism.len() as u16).to_be_bytes(), mechanism.as_bytes()].concat();
        let mut response = self.call(HANDSHAKE, version, &body).await.unwrap();
        let code = response.get_i16();
        let offered = (0..response.get_i32()).map(|_| {
            let length = response.get_i16();
            string(&mut response, length.into())
        });
        (code, offered.collect())
    }

    async fn authenticate(&mut self, token: &str) -> Outcome {
        let body = [&(token.len() as u32).to_be_bytes(), token.as_bytes()].concat();
        let mut response = self.call(AUTHENTICATE, 1, &body).await.unwrap();
        let (code, length) = (response.get_i16(), response.get_i16());
        let message = string(&mut response, length.into());
        let length = response.get_i32();
        let text = message + &string(&mut response, length.into());
        Outcome {
            code,
            text,
            lifetime_ms: response.get_i64(),
        }
    }

    async fn plain(&mut self, token: &str) -> Outcome {
        assert_eq!(self.handshake(1, "PLAIN").await.0, 0);
        self.authenticate(token).await
    }

    async fn scram(&mut self, (name, mechanism): (&str, Mechanism), user: &str, password: &str) -> Outcome {
        assert_eq!(self.handshake(1, name).await.0, 0);
        let bare = format!("n={user},r=nonce");
        let challenge = self.authenticate(&format!("n,,{bare}")).await;
        assert_eq!(challenge.code, 0);
        self.authenticate(&final_message(mechanism, password, &bare, &challenge.text))
            .await
    }

    async fn was_refused(&mut self, outcome: Outcome, text: &str) {
        assert!(outcome.code == 58 && outcome.text.contains(text), "{outcome:?}");
        assert_eq!(self.next().await, None);
    }
}

fn final_message(mechanism: Mechanism, password: &str, bare: &str, challenge: &str) -> String {
    let nonce = challenge.split(',').next().unwrap();
    prove(mechanism, password, bare, challenge, &format!("c=biws,{nonce}"))
}

#[tokio::test]
async fn every_mechanism_and_a_certificate_log_in() {
    let broker = SecureBroker::start().await;
    let password = broker.create_user("ada").await;
    let (_, token) = broker.create_token("ada", 3_600_000).await;
    for scram in SCRAMS {
        let mut kafka = Kafka::connect(&broker).await;
        let outcome = kafka.scram(scram, "ada", &password).await;
        assert!(
            outcome.code == 0 && outcome.text.starts_with("v=") && outcome.lifetime_ms == 0,
            "{outcome:?}"
        );
        assert!(kafka.is_served().await);
    }
    for (secret, lifetime_ms) in [(password, 0..=0), (token, 3_000_000..=3_601_000)] {
        let mut kafka = Kafka::connect(&broker).await;
        let outcome = kafka.plain(&format!("\0ada\0{secret}")).await;
        assert!(
            outcome.code == 0 && lifetime_ms.contains(&outcome.lifetime_ms),
            "{outcome:?}"
        );
        assert!(kafka.is_served().await);
    }
    assert!(
        Kafka::with_certs(&broker, &broker.certify("ada"))
            .await
            .is_served()
            .await
    );
    assert!(
        !Kafka::with_certs(&broker, &broker.certify("bob"))
            .await
            .is_served()
            .await
    );
}

#[tokio::test]
async fn tokens_follow_version_0_without_a_header() {
    let broker = SecureBroker::start().await;
    let password = broker.create_user("ada").await;
    let mut kafka = Kafka::connect(&broker).await;
    kafka.handshake(0, "PLAIN").await;
    assert_eq!(
        kafka.exchange(format!("ada\0ada\0{password}").as_bytes()).await,
        Some(Bytes::new())
    );
    assert!(kafka.is_served().await);
    for (password, is_right) in [(password.as_str(), true), ("wrong", false)] {
        let mut kafka = Kafka::connect(&broker).await;
        kafka.handshake(0, "SCRAM-SHA-256").await;
        let challenge = String::from_utf8(kafka.exchange(b"n,,n=ada,r=x").await.unwrap().to_vec()).unwrap();
        let last = final_message(Mechanism::ScramSha256, password, "n=ada,r=x", &challenge);
        assert_eq!(kafka.exchange(last.as_bytes()).await.is_some(), is_right);
        assert_eq!(kafka.is_served().await, is_right);
    }
}

#[tokio::test]
async fn stranger_gets_only_versions_and_mechanisms() {
    let broker = SecureBroker::start().await;
    let mut kafka = Kafka::connect(&broker).await;
    assert!(kafka.call(API_VERSIONS, 0, &[]).await.is_some());
    assert!(!kafka.is_served().await);

    // Only the length of a large request is sent, so the broker cannot have waited for the rest.
    let mut kafka = Kafka::connect(&broker).await;
    kafka.0.write_all(&[0, 0x10, 0, 0, 0, 0]).await.unwrap();
    kafka.0.flush().await.unwrap();
    assert_eq!(kafka.next().await, None);

    let mut kafka = Kafka::connect(&broker).await;
    let offered = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"]
        .map(String::from)
        .to_vec();
    assert_eq!(kafka.handshake(1, "GSSAPI").await, (33, offered));
    assert_eq!(kafka.next().await, None);

    let mut kafka = Kafka::connect(&broker).await;
    assert_eq!(kafka.authenticate("\0ada\0password").await.code, 34);
    assert_eq!(kafka.next().await, None);

    let mut kafka = Kafka::connect(&broker).await;
    kafka.handshake(1, "SCRAM-SHA-256").await;
    kafka.authenticate("n,,n=admin,r=x").await;
    assert!(!kafka.is_served().await);
}

#[tokio::test]
async fn every_wrong_login_gets_the_same_sentence() {
    let broker = SecureBroker::start().await;
    let password = broker.create_user("ada").await;
    broker.create_user("bob").await;
    let (id, token) = broker.create_token("ada", 0).await;
    let (_, expired) = broker.create_token("ada", 1).await;
    let (_, others) = broker.create_token("bob", 0).await;
    broker.alter(Change::RevokeToken(id)).await;
    let plain = [
        "\0ada\0wrong".to_owned(),
        format!("\0nobody\0{password}"),
        format!("\0ada\0{token}"),
        format!("\0ada\0{expired}"),
        format!("\0ada\0{others}"),
        format!("bob\0ada\0{password}"),
    ];
    let plain = plain.iter().map(async |token| {
        let mut kafka = Kafka::connect(&broker).await;
        let outcome = kafka.plain(token).await;
        kafka.was_refused(outcome, WRONG).await;
    });
    join_all(plain).await;
    for (scram, user, password) in [(SCRAMS[0], "ada", "wrong"), (SCRAMS[1], "nobody", &password)] {
        let mut kafka = Kafka::connect(&broker).await;
        let outcome = kafka.scram(scram, user, password).await;
        kafka.was_refused(outcome, WRONG).await;
    }
    let mut kafka = Kafka::connect(&broker).await;
    kafka.handshake(1, "SCRAM-SHA-256").await;
    let outcome = kafka.authenticate("n,a=bob,n=ada,r=x").await;
    kafka.was_refused(outcome, WRONG).await;
}

#[tokio::test]
async fn second_login_must_keep_user_and_mechanism() {
    let broker = SecureBroker::start().await;
    let (ada, bob) = (broker.create_user("ada").await, broker.create_user("bob").await);
    let token = format!("\0ada\0{ada}");
    let mut kafka = Kafka::connect(&broker).await;
    kafka.plain(&token).await;
    kafka.handshake(1, "PLAIN").await;
    assert!(kafka.is_served().await);
    assert_eq!(kafka.authenticate(&token).await.code, 0);
    let outcome = kafka.plain(&format!("\0bob\0{bob}")).await;
    kafka.was_refused(outcome, "cannot change the user").await;

    let mut kafka = Kafka::connect(&broker).await;
    kafka.plain(&token).await;
    let outcome = kafka.scram(SCRAMS[0], "ada", &ada).await;
    kafka.was_refused(outcome, "cannot change the user").await;
}

#[tokio::test]
async fn session_ends_unless_client_logs_in_again() {
    let limit = Duration::from_millis(500);
    let broker = SecureBroker::start_with(|config| config.kafka.max_session = Some(limit)).await;
    let token = format!("\0ada\0{}", broker.create_user("ada").await);
    let mut kafka = Kafka::connect(&broker).await;
    assert_eq!(kafka.plain(&token).await.lifetime_ms, 500);
    until(async || !kafka.is_served().await).await;
}

#[tokio::test]
async fn idle_connection_is_closed_with_its_token() {
    let broker = SecureBroker::start().await;
    broker.create_user("ada").await;
    let (id, token) = broker.create_token("ada", 0).await;
    let mut kafka = Kafka::connect(&broker).await;
    assert_eq!(kafka.plain(&format!("\0ada\0{token}")).await.code, 0);
    broker.alter(Change::RevokeToken(id)).await;
    assert_eq!(kafka.next().await, None);
}
