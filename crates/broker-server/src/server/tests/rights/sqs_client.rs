//! Clients of the SQS listener that sign with access keys.

#[path = "../../../../../../tests/src/sqs/request.rs"]
mod request;

use serde_json::{Value, json};
use tidelog_cluster::security::{AccessKey, Edit, Token};
use tidelog_types::AccessKeyId;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::rig::Rig;
use crate::server::tests::TIMEOUT;
use request::{Key, form_request, request, status_and_body};

pub(super) fn url(queue: &str) -> String {
    format!("http://localhost/000000000000/{queue}")
}

pub(super) struct Sqs {
    pub(super) address: String,
    pub(super) key: Key,
}

impl Sqs {
    /// Gives a user a new access key.
    pub(super) async fn of(rig: &Rig, user: &str) -> Self {
        let id = AccessKeyId(uuid::Uuid::new_v4().as_u64_pair().0);
        let secret = "s".repeat(AccessKey::SECRET_BYTES);
        let key = AccessKey {
            terms: Token {
                user: user.parse().unwrap(),
                expires_ms: i64::MAX,
                note: String::new(),
            },
            secret: secret.as_bytes().try_into().unwrap(),
        };
        rig.edit(vec![Edit::AddAccessKey(id, key)]).await;
        let id = id.to_string();
        Self {
            address: rig.broker.server.addresses().sqs.clone().unwrap(),
            key: Key { id, secret },
        }
    }

    /// Returns the status and the body of the response.
    pub(super) async fn call(&self, action: &str, body: &Value) -> (u16, String) {
        let socket = TcpStream::connect(&self.address).await.unwrap();
        self.call_on(socket, action, body).await
    }

    pub(super) async fn call_on(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin,
        action: &str,
        body: &Value,
    ) -> (u16, String) {
        exchange(io, action, &request(Some(&self.key), action, body)).await
    }

    /// Like [`Self::call`], for a form that is signed for this service.
    pub(super) async fn post(&self, service: &str, action: &str, form: &[(&str, &str)]) -> (u16, String) {
        let socket = TcpStream::connect(&self.address).await.unwrap();
        exchange(
            socket,
            action,
            &form_request(Some(&self.key), service, action, form),
        )
        .await
    }

    /// Returns the result of an action that must succeed.
    pub(super) async fn ok(&self, action: &str, body: Value) -> Value {
        let (status, body) = self.call(action, &body).await;
        assert_eq!(status, 200, "{action}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    pub(super) async fn send(&self, queue: &str, body: &str) {
        let message = json!({"QueueUrl": url(queue), "MessageBody": body});
        self.ok("SendMessage", message).await;
    }

    /// Waits for one message, and locks it for an hour.
    pub(super) async fn receive(&self, queue: &str) -> Value {
        let poll = json!({
            "QueueUrl": url(queue),
            "WaitTimeSeconds": 20,
            "VisibilityTimeout": 3600,
            "MessageSystemAttributeNames": ["ApproximateReceiveCount"],
        });
        let message = self.ok("ReceiveMessage", poll).await["Messages"][0].take();
        assert!(message.is_object(), "{queue} delivers nothing");
        message
    }
}

async fn exchange(mut io: impl AsyncRead + AsyncWrite + Unpin, action: &str, request: &str) -> (u16, String) {
    let mut response = String::new();
    io.write_all(request.as_bytes()).await.unwrap();
    io.flush().await.unwrap();
    let read = tokio::time::timeout(2 * TIMEOUT, io.read_to_string(&mut response)).await;
    let read = read.unwrap();
    let (status, body) = status_and_body(&response).unwrap_or_else(|| panic!("{action}: {read:?}"));
    (status, body.to_owned())
}
