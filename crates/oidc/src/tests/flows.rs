//! The logins of the console and the command line, at a provider on loopback.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::{DeviceError, DeviceFlow, DeviceSettings, FlowError, Grant, lifetime_s};

/// A provider that answers each POST with the next response of its script.
struct Remote {
    url: String,
    /// The head and the body of each POST.
    posts: Arc<Mutex<Vec<String>>>,
    folder: TempDir,
}

impl Remote {
    async fn start(mut discovery: Value, script: Vec<(u16, Value)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        for name in [
            "jwks_uri",
            "authorization_endpoint",
            "token_endpoint",
            "device_authorization_endpoint",
        ] {
            discovery[name] = json!(format!("{url}/{name}"));
        }
        if discovery["issuer"].is_null() {
            discovery["issuer"] = json!(url);
        }
        let (posts, mut script) = (Arc::new(Mutex::new(Vec::new())), VecDeque::from(script));
        let seen = Arc::clone(&posts);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (mut socket, mut request) = (BufReader::new(socket), String::new());
                while socket.read_line(&mut request).await.unwrap() > 2 {}
                let length = request
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                (&mut socket)
                    .take(length.unwrap_or(0))
                    .read_to_string(&mut request)
                    .await
                    .unwrap();
                let (status, body) = if request.starts_with("POST") {
                    seen.lock().push(request);
                    script.pop_front().unwrap()
                } else if request.starts_with("GET /jwks_uri") {
                    (200, json!({"keys": [jwk(1)]}))
                } else {
                    (200, discovery.clone())
                };
                let response = format!("HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{body}");
                socket.write_all(response.as_bytes()).await.unwrap();
            }
        });
        Self {
            url,
            posts,
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Returns a broker's providers once they have the keys. The issuer's own address is never
    /// asked.
    async fn broker(&self, settings: Settings) -> Arc<Providers> {
        let secret = self.folder.path().join("secret");
        std::fs::write(&secret, "a:b c\n").unwrap();
        let settings = Settings {
            discovery_url: self.url.clone(),
            console_secret_file: secret,
            ..settings
        };
        let providers = Arc::new(Providers::open(&[settings], self.folder.path()).unwrap());
        let followed = Arc::clone(&providers);
        tokio::spawn(async move { followed.follow().await });
        for _ in 0..60 {
            let verdict = providers.verify(&token(1, json!({})), NOW_MS).await;
            if !verdict.is_err_and(|error| error.is_temporary()) {
                return providers;
            }
        }
        panic!("the keys were not fetched");
    }

    async fn device(&self) -> DeviceFlow {
        let settings = DeviceSettings {
            issuer: self.url.clone(),
            client: "cli".to_owned(),
            ..DeviceSettings::default()
        };
        DeviceFlow::open(&settings).await.unwrap()
    }

    /// Returns the way in which each POST carried the secret.
    fn ways(&self) -> Vec<&'static str> {
        let basic = format!("Basic {}", STANDARD.encode("console:a%3Ab+c"));
        let way = |post: &String| match (post.contains(&basic), post.contains("client_secret=a%3Ab+c")) {
            (true, false) => "basic",
            (false, true) => "form",
            _ => "wrong",
        };
        self.posts.lock().iter().map(way).collect()
    }
}

fn text(changes: Value) -> String {
    String::from_utf8(token(1, changes)).unwrap()
}

fn granted(access: Value) -> (u16, Value) {
    (
        200,
        json!({"id_token": text(json!({"aud": "console"})), "access_token": text(access)}),
    )
}

fn refused(status: u16, code: &str) -> (u16, Value) {
    (status, json!({ "error": code }))
}

async fn redeem(providers: &Providers) -> Result<(), FlowError> {
    let flow = providers.code_flow().unwrap();
    flow.redeem(Grant::RefreshToken("r"), Ipv4Addr::LOCALHOST.into())
        .await
        .map(drop)
}

#[tokio::test]
async fn secret_goes_in_the_way_that_the_provider_takes() {
    let script = vec![
        refused(401, "invalid_client"),
        granted(json!({})),
        refused(400, "invalid_grant"),
    ];
    let remote = Remote::start(json!({ "issuer": ISSUER }), script).await;
    let broker = remote.broker(settings()).await;
    assert_eq!(redeem(&broker).await, Ok(()));
    assert_eq!(
        redeem(&broker).await,
        Err(FlowError::Refused("invalid_grant".to_owned()))
    );
    assert_eq!(remote.ways(), ["form", "basic", "basic"]);

    let only_basic =
        json!({"issuer": ISSUER, "token_endpoint_auth_methods_supported": ["client_secret_basic"]});
    let remote = Remote::start(only_basic, vec![refused(400, "invalid_client"); 4]).await;
    let broker = remote.broker(settings()).await;
    assert!(redeem(&broker).await.is_err() && redeem(&broker).await.is_err());
    assert_eq!(remote.ways(), ["basic", "form", "basic", "form"]);
}

#[tokio::test]
async fn login_with_tokens_of_two_users_becomes_a_risk() {
    let script = [
        json!({}),
        json!({"sub": "other", "aud": "graph"}),
        json!({"sub": "other"}),
    ];
    let remote = Remote::start(json!({ "issuer": ISSUER }), script.map(granted).into()).await;
    let broker = remote.broker(settings()).await;
    for count in [0, 0, 1] {
        redeem(&broker).await.unwrap();
        assert_eq!(broker.statuses().next().unwrap().risks.len(), count);
    }
}

#[tokio::test]
async fn token_with_a_pairwise_subject_is_refused() {
    let discovery = json!({"issuer": ISSUER, "subject_types_supported": ["pairwise"]});
    let remote = Remote::start(discovery, Vec::new()).await;
    let broker = remote.broker(settings()).await;
    let refusal = broker.verify(&token(1, json!({})), NOW_MS).await.unwrap_err();
    assert!(refusal.to_string().contains("set user_claim"), "{refusal}");
}

#[tokio::test]
async fn groups_in_another_claim_are_a_risk_until_a_token_has_the_named_one() {
    let remote = Remote::start(json!({ "issuer": ISSUER }), Vec::new()).await;
    let broker = remote.broker(settings()).await;
    for (claims, count) in [
        (json!({}), 0),
        (json!({"roles": ["temps"]}), 1),
        (json!({}), 1),
        (json!({"groups": []}), 0),
        (json!({"roles": ["temps"]}), 0),
    ] {
        broker.verify(&token(1, claims), NOW_MS).await.unwrap();
        assert_eq!(broker.statuses().next().unwrap().risks.len(), count);
    }
}

#[tokio::test]
async fn browser_is_sent_with_the_further_parameters() {
    let remote = Remote::start(json!({ "issuer": ISSUER }), Vec::new()).await;
    let console_parameters = [("access_type".to_owned(), "offline".to_owned())].into();
    let broker = remote
        .broker(Settings {
            console_parameters,
            ..settings()
        })
        .await;
    assert!(
        broker
            .code_flow()
            .unwrap()
            .authorization_url()
            .unwrap()
            .ends_with("&access_type=offline")
    );
}

fn code(expires_in: u64) -> (u16, Value) {
    let address = "https://id.example/device";
    (
        200,
        json!({"device_code": "d", "user_code": "A\u{1b}B", "verification_url": address, "interval": 0, "expires_in": expires_in}),
    )
}

#[tokio::test]
async fn device_flow_polls_through_a_wait_and_an_outage() {
    let tokens = json!({"id_token": text(json!({})), "access_token": "opaque", "refresh_token": "r"});
    let script = vec![
        code(600),
        refused(428, "authorization_pending"),
        (503, json!({})),
        (200, tokens),
    ];
    let remote = Remote::start(json!({"scopes_supported": ["offline_access"]}), script).await;
    let flow = remote.device().await;
    let code = flow.begin().await.unwrap();
    assert!(code.address.ends_with("/device") && !code.user_code.contains('\u{1b}'));
    let tokens = flow.finish(code).await.unwrap();
    assert!(tokens.id_token.is_some() && tokens.access_token.is_none() && tokens.refresh_token.is_some());
    assert!(remote.posts.lock()[0].ends_with("scope=openid+profile+email+offline_access&client_id=cli"));
    assert_eq!(flow.revoke("r").await, Ok(false));
}

#[tokio::test]
async fn device_flow_ends_with_a_refusal_or_with_its_code() {
    let script = vec![code(600), refused(400, "access_denied"), code(0)];
    let flow = Remote::start(json!({}), script).await.device().await;
    for error in [
        DeviceError::Refused("access_denied".to_owned()),
        DeviceError::Expired,
    ] {
        assert_eq!(flow.finish(flow.begin().await.unwrap()).await.err(), Some(error));
    }
}

#[test]
fn clock_that_is_behind_does_not_prolong_a_token() {
    let token = text(json!({"iat": 1700}));
    assert_eq!(
        [0, 1900, 2100].map(|now_s| lifetime_s(&token, now_s)),
        [300, 100, 0]
    );
}

#[tokio::test]
async fn renewal_repeats_the_scope_unless_the_provider_refuses_that() {
    let remote = Remote::start(json!({}), vec![refused(400, "invalid_scope"), granted(json!({}))]).await;
    assert!(remote.device().await.renew("r").await.unwrap().id_token.is_some());
    let posts = remote.posts.lock();
    let scopes = posts
        .iter()
        .map(|post| post.contains("scope=openid+profile+email"));
    assert!(scopes.eq([true, false]));
}

#[tokio::test]
async fn device_flow_goes_on_whatever_status_says_that_it_is_pending() {
    let pending = [401, 429, 429, 429, 429].map(|status| refused(status, "authorization_pending"));
    let script = [&[code(600)][..], &pending, &[granted(json!({}))]].concat();
    let flow = Remote::start(json!({}), script).await.device().await;
    assert!(flow.finish(flow.begin().await.unwrap()).await.is_ok());
}
