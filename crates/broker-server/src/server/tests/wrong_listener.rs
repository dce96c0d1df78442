//! Tests of the explanations that clients get when they connect to the wrong listener.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_stream::StreamExt as _;
use tonic::Code;
use tonic_reflection::pb::{v1 as reflection, v1alpha as older};

use super::*;

async fn channel(address: &str) -> Channel {
    Channel::from_shared(format!("http://{address}"))
        .unwrap()
        .connect()
        .await
        .unwrap()
}

async fn exchange(address: &str, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_listener_responds_with_hint() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path(), free_port())).await.unwrap();
    let client = server.addresses().client["default"].clone();
    let (peer, http) = (server.addresses().peer.clone(), server.addresses().http.clone());

    let get = b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n";
    for (address, what) in [
        (&client, "a client listener of broker 1"),
        (&peer, "the peer listener of broker 1"),
    ] {
        let answer = exchange(address, get).await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        for part in [what, &client, &http] {
            assert!(answer.contains(part), "{part} is missing in: {answer}");
        }
    }
    let api_versions = b"\0\0\0\x16\0\x12\0\x03\0\0\0\x01\0\x07rdkafka\0\0\0\0\0";
    for address in [&client, &peer, &http] {
        for foreign in [&api_versions[..], b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03"] {
            assert_eq!(exchange(address, foreign).await, "", "{address}");
        }
    }
    for address in [&peer, &http, &server.addresses().kafka["kafka"]] {
        let channel = channel(address).await;
        let described = AdminClient::new(channel.clone())
            .describe_cluster(v1::DescribeClusterRequest {})
            .await;
        let fetched = LogClient::new(channel).fetch(v1::FetchRequest::default()).await;
        for status in [described.unwrap_err(), fetched.unwrap_err()] {
            assert_eq!(status.code(), Code::Unimplemented, "{status}");
            assert!(status.message().contains("of broker 1"), "{status}");
            assert!(status.message().contains(&client), "{status}");
        }
    }
    let described = AdminClient::new(channel(&client).await)
        .describe_cluster(v1::DescribeClusterRequest {})
        .await;
    described.expect("the right one goes on");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reflection_serves_both_versions() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path(), free_port())).await.unwrap();
    let channel = connect(&server).await;
    let now = reflection::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(
            reflection::server_reflection_request::MessageRequest::ListServices(String::new()),
        ),
    };
    let mut client = reflection::server_reflection_client::ServerReflectionClient::new(channel.clone());
    let mut answers = client
        .server_reflection_info(tokio_stream::iter([now]))
        .await
        .unwrap()
        .into_inner();
    let answer = format!("{:?}", answers.next().await.unwrap().unwrap());
    assert!(
        answer.contains("tidelog.v1.Groups") && answer.contains("grpc.health.v1.Health"),
        "{answer}"
    );
    assert!(!answer.contains("tidelog.internal"), "{answer}");

    let before = older::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(older::server_reflection_request::MessageRequest::ListServices(
            String::new(),
        )),
    };
    let mut client = older::server_reflection_client::ServerReflectionClient::new(channel);
    let mut answers = client
        .server_reflection_info(tokio_stream::iter([before]))
        .await
        .unwrap()
        .into_inner();
    let answer = format!("{:?}", answers.next().await.unwrap().unwrap());
    assert!(
        answer.contains("tidelog.v1.Groups") && answer.contains("grpc.health.v1.Health"),
        "{answer}"
    );
    assert!(!answer.contains("tidelog.internal"), "{answer}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_listeners_refuse_what_a_web_page_can_send() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path(), free_port())).await.unwrap();
    let addresses = server.addresses();
    for address in [
        &addresses.client["default"],
        &addresses.peer,
        &addresses.kafka["kafka"],
    ] {
        let socket = TcpStream::connect(address).await.unwrap();
        let (sender, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        for (kind, origin, expected) in [
            (None, None, 415),
            (Some("text/plain"), None, 415),
            (Some("text/plain;application/grpc"), None, 415),
            (Some("application/grpc-web+proto"), None, 415),
            (Some("application/grpc"), Some("http://other.test"), 403),
            (Some("application/grpc"), Some("null"), 403),
            (Some("application/grpc"), None, 200),
            (Some("application/grpc+proto"), None, 200),
        ] {
            let mut request =
                hyper::Request::post(format!("http://{address}/tidelog.v1.Admin/DescribeCluster"));
            for (name, value) in [("content-type", kind), ("origin", origin)] {
                if let Some(value) = value {
                    request = request.header(name, value);
                }
            }
            let mut sender = sender.clone().ready().await.unwrap();
            let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
            // A refusal may end the stream first.
            let _ = body.send_data(vec![0; 5].into(), true);
            let status = response.await.unwrap().status();
            assert_eq!(status, expected, "{address} {kind:?} {origin:?}");
        }
    }
    server.shutdown().await;
}
