use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::*;
use crate::{TokenError, VerifiedToken};

#[derive(Default)]
struct Remote {
    /// Without keys it is down.
    keys: Vec<Value>,
    delay: Duration,
    fetches: usize,
}

struct Rig {
    folder: TempDir,
    remote: Arc<Mutex<Remote>>,
    providers: Arc<Providers>,
}

impl Rig {
    async fn start(folder: TempDir, keys: Vec<Value>) -> Self {
        let remote = Arc::new(Mutex::new(Remote {
            keys,
            ..Remote::default()
        }));
        let shared = Arc::clone(&remote);
        let fetch = Box::new(move || {
            let mut remote = shared.lock();
            remote.fetches += 1;
            let (keys, delay) = (remote.keys.clone(), remote.delay);
            let result = if keys.is_empty() {
                Err("it is down".to_owned())
            } else {
                Ok(documents(keys))
            };
            sleep(delay).map(|()| result).boxed()
        });
        let providers = providers(folder.path(), fetch);
        // The paused clock moves on only when the first fetch is stored.
        sleep(Duration::from_secs(1)).await;
        Self {
            folder,
            remote,
            providers,
        }
    }

    async fn with(key: u8) -> Self {
        Self::start(tempfile::tempdir().unwrap(), vec![jwk(key)]).await
    }

    async fn verify(&self, key: u8) -> Result<VerifiedToken, TokenError> {
        self.providers.verify(&token(key, json!({})), NOW_MS).await
    }

    fn trouble(&self) -> String {
        let status = self.providers.statuses().next().unwrap();
        status.trouble.map_or_default(|trouble| trouble.to_string())
    }
}

#[tokio::test(start_paused = true)]
async fn new_key_is_fetched_once_for_all_its_logins() {
    let rig = Rig::with(1).await;
    let old = rig.verify(1).await.unwrap();
    rig.remote.lock().keys.push(jwk(2));
    rig.remote.lock().keys[0]["use"] = json!("sig");
    rig.remote.lock().delay = Duration::from_millis(300);
    let late = sleep(Duration::from_millis(100)).then(|()| rig.verify(2));
    let (early, late) = tokio::join!(join_all((0..20).map(|_| rig.verify(2))), late);
    assert!(early.iter().chain([&late]).all(Result::is_ok));
    assert_eq!(rig.remote.lock().fetches, 2);
    assert!(!old.key.is_withdrawn());
}

#[tokio::test(start_paused = true)]
async fn new_key_may_have_the_id_of_the_old_one() {
    let rig = Rig::with(1).await;
    let (old, mut new) = (rig.verify(1).await.unwrap(), jwk(2));
    new["kid"] = json!("k1");
    rig.remote.lock().keys = vec![new];
    let token = signed(2, json!({"alg": "EdDSA", "kid": "k1"}), claims(json!({})));
    assert!(rig.providers.verify(&token, NOW_MS).await.is_ok());
    assert!(old.key.is_withdrawn());
}

#[tokio::test(start_paused = true)]
async fn strangers_cause_few_fetches_and_lock_no_new_key_out() {
    let rig = Rig::with(1).await;
    assert_eq!(
        rig.verify(9).await.unwrap_err(),
        TokenError::UnknownKey("k9".to_owned())
    );
    rig.remote.lock().keys.push(jwk(2));
    let began = Instant::now();
    for stranger in 10.. {
        assert!(rig.verify(stranger).await.is_err());
        match rig.verify(2).await {
            Ok(_) => break,
            Err(error) => assert!(error.is_temporary(), "{error}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
    assert!(began.elapsed() <= Duration::from_secs(11));
    assert_eq!(rig.remote.lock().fetches, 3);
}

#[tokio::test(start_paused = true)]
async fn refusal_outlasts_fetches_for_other_keys_until_the_next_refresh() {
    let rig = Rig::with(1).await;
    let unknown = TokenError::UnknownKey("k9".to_owned());
    assert_eq!(rig.verify(9).await.unwrap_err(), unknown);
    sleep(Duration::from_secs(11)).await;
    assert!(!rig.verify(8).await.unwrap_err().is_temporary());
    assert_eq!(rig.verify(9).await.unwrap_err(), unknown);
    sleep(Duration::from_mins(6)).await;
    rig.remote.lock().keys.push(jwk(9));
    assert!(rig.verify(9).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn tokens_that_one_fetch_has_served_cause_no_second() {
    let rig = Rig::with(1).await;
    // The last two ask while the provider rests.
    for key in [7, 8, 9] {
        assert!(rig.verify(key).await.is_err());
        sleep(Duration::from_secs(1)).await;
    }
    sleep(Duration::from_mins(1)).await;
    assert_eq!(rig.remote.lock().fetches, 3);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_key_ends_its_logins_within_five_minutes() {
    let rig = Rig::with(1).await;
    let (login, began) = (rig.verify(1).await.unwrap(), Instant::now());
    rig.remote.lock().keys = vec![jwk(2)];
    login.key.withdrawn().await;
    assert!(began.elapsed() <= Duration::from_mins(5));
    assert_eq!(
        rig.verify(1).await.unwrap_err(),
        TokenError::UnknownKey("k1".to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn slow_provider_delays_only_unknown_keys_and_by_a_second() {
    let rig = Rig::with(1).await;
    rig.remote.lock().delay = Duration::from_secs(8);
    let began = Instant::now();
    let known = async {
        sleep(Duration::from_millis(500)).await;
        rig.verify(1).now_or_never()
    };
    let (unknown, known) = tokio::join!(rig.verify(2), known);
    assert!(unknown.unwrap_err().is_temporary() && known.unwrap().is_ok());
    assert_eq!(began.elapsed(), Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn stored_keys_serve_a_start_while_the_provider_is_down() {
    let rig = Rig::start(Rig::with(1).await.folder, Vec::new()).await;
    assert!(rig.verify(1).await.is_ok() && rig.trouble().is_empty());
    assert!(rig.verify(2).await.unwrap_err().is_temporary());
    sleep(Duration::from_mins(1)).await;
    assert!(rig.trouble().contains("new key are refused: it is down"));
    rig.remote.lock().keys = vec![jwk(1)];
    sleep(Duration::from_secs(11)).await;
    assert_eq!(rig.trouble(), "");
}

#[tokio::test(start_paused = true)]
async fn start_without_keys_is_a_trouble_and_refuses_no_token_for_good() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("keys.json"), "{\"discov").unwrap();
    let rig = Rig::start(folder, Vec::new()).await;
    assert!(rig.trouble().contains("its users cannot log in"));
    assert!(rig.verify(1).await.unwrap_err().is_temporary());
}
