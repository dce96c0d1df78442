use std::assert_matches;
use std::time::Duration;

use futures::FutureExt as _;
use tidelog_cluster::security::{Entry, Key, Token, User};
use tidelog_cluster::{Change, ClusterImage, MetadataIndex};
use tokio::sync::watch;

use super::*;
use crate::clock::{WallClock, machine_ms};
use crate::health::Health;
use crate::service::Principal;
use crate::service::access::authorizer::{Authorizer, SecuritySettings};
use crate::service::login::sigv4::fuzz::with_request;
use crate::service::login::sigv4::tests::{SECRET, signed_at};

const ID: AccessKeyId = AccessKeyId(7);
const HOUR_MS: i64 = 3_600_000;

struct FakeHealth(watch::Receiver<bool>);

impl Health for FakeHealth {
    fn unready_reasons(&self) -> Vec<String> {
        self.0.borrow().then(|| "fenced".to_owned()).into_iter().collect()
    }

    fn since_contact(&self) -> Option<Duration> {
        None
    }
}

/// A broker's logins, with one access key of the user `ada`.
struct Rig {
    logins: Arc<Logins>,
    images: watch::Sender<Arc<ClusterImage>>,
    is_caught_up: watch::Sender<bool>,
    is_fenced: watch::Sender<bool>,
}

fn attempt() -> Attempt<'static> {
    Attempt {
        address: ([127, 0, 0, 1], 1).into(),
        certificate: None,
    }
}

impl Rig {
    fn new(mode: SecurityMode) -> Self {
        let images = watch::Sender::new(Arc::default());
        let (is_caught_up, is_fenced) = (watch::Sender::new(true), watch::Sender::new(false));
        let settings = SecuritySettings {
            mode,
            ..SecuritySettings::default()
        };
        let authorizer = Authorizer::new(settings, images.subscribe(), Arc::default());
        let health = Arc::new(FakeHealth(is_fenced.subscribe()));
        let logins = Logins::new(
            authorizer,
            WallClock::agreeing(),
            is_caught_up.subscribe(),
            health,
            (None, Arc::default()),
        );
        let rig = Self {
            logins,
            images,
            is_caught_up,
            is_fenced,
        };
        let user = Entry::User("ada".parse().unwrap(), Arc::new(User::default()));
        rig.apply(Change::SecuritySet(user));
        rig.set_key(machine_ms() + HOUR_MS);
        rig
    }

    fn apply(&self, change: Change) {
        self.images.send_modify(|image| {
            let index = MetadataIndex(image.index.0 + 1);
            Arc::make_mut(image).replay(index, &[change]);
        });
    }

    fn set_key(&self, expires_ms: i64) {
        let terms = Token {
            user: "ada".parse().unwrap(),
            expires_ms,
            note: String::new(),
        };
        let key = AccessKey {
            terms,
            secret: SECRET,
        };
        self.apply(Change::SecuritySet(Entry::AccessKey(ID, Arc::new(key))));
    }

    fn revoke(&self) {
        self.apply(Change::SecurityRemoved(Key::AccessKey(ID)));
    }

    fn begin(&self, request: &str, is_private: bool) -> Result<SignedLogin, LoginError> {
        with_request(request, |head, _| {
            self.logins.begin_signed(head, is_private, attempt())
        })
    }

    fn finish(&self, signed: SignedLogin, request: &str) -> Result<Option<Login>, LoginError> {
        with_request(request, |_, body| {
            self.logins.finish_signed(signed, body, attempt())
        })
    }

    fn principal(&self, request: &str, is_private: bool) -> Result<Principal, LoginError> {
        let login = self.finish(self.begin(request, is_private)?, request)?;
        Ok(login.map_or(Principal::Anonymous, |login| login.principal()))
    }
}

#[test]
fn each_mode_admits_or_refuses_bad_signatures() {
    use SignatureError::{Mismatch, Missing, PlainText};
    let good = signed_at(machine_ms());
    let modes = [SecurityMode::Secure, SecurityMode::Migrating, SecurityMode::Open];
    let [secure, migrating, open] = modes.map(Rig::new);
    let ada = Ok(Principal::User("ada".parse().unwrap()));
    assert_eq!(secure.principal(&good, true), ada);
    assert_eq!(migrating.principal(&good, true), ada);
    assert_eq!(open.principal(&good, true), Ok(Principal::Anonymous));
    for (request, is_private, error) in [
        (good.clone(), false, PlainText.into()),
        (good.replace("orders", "others"), true, Mismatch.into()),
        (good.replace("authorization", "x"), true, Missing.into()),
        (good.replace("0007/", "0008/"), true, LoginError::AccessKey),
        (good.replace(&ID.to_string(), "-"), true, LoginError::AccessKey),
    ] {
        assert_eq!(secure.principal(&request, is_private), Err(error));
        for lenient in [&migrating, &open] {
            assert_eq!(lenient.principal(&request, is_private), Ok(Principal::Anonymous));
        }
    }
}

#[test]
fn old_signature_and_expired_key_fail_before_the_body() {
    let rig = Rig::new(SecurityMode::Secure);
    let old = rig.begin(&signed_at(machine_ms() - HOUR_MS), true).err();
    assert_matches!(old, Some(LoginError::Signature(SignatureError::Expired { .. })));
    rig.set_key(machine_ms() - HOUR_MS);
    let expired = rig.begin(&signed_at(machine_ms()), true).err();
    assert_eq!(expired, Some(LoginError::AccessKey));
}

#[tokio::test]
async fn revocation_ends_requests_at_every_step() {
    let (rig, request) = (Rig::new(SecurityMode::Secure), signed_at(machine_ms()));
    let [uploading, served] = [(); 2].map(|()| rig.begin(&request, true).unwrap());
    let login = rig.finish(served, &request).unwrap().unwrap();
    assert!(rig.logins.remaining(&login) <= Some(Duration::from_hours(1)));
    let mut ended = std::pin::pin!(rig.logins.invalidated(&login));
    assert!(ended.as_mut().now_or_never().is_none());
    rig.revoke();
    assert!(ended.now_or_never().is_some());
    assert_eq!(rig.finish(uploading, &request).err(), Some(LoginError::AccessKey));
    assert_eq!(rig.principal(&request, true), Err(LoginError::AccessKey));
}

#[test]
fn broker_with_old_metadata_asks_for_a_retry() {
    let (rig, request) = (Rig::new(SecurityMode::Secure), signed_at(machine_ms()));
    rig.revoke();
    rig.is_fenced.send_replace(true);
    assert_eq!(rig.principal(&request, true), Err(LoginError::OutOfTouch));
    rig.is_caught_up.send_replace(false);
    assert_eq!(rig.principal(&request, true), Err(LoginError::Starting));
}

#[tokio::test]
async fn secret_of_access_key_is_no_token_or_password() {
    let rig = Rig::new(SecurityMode::Secure);
    assert_eq!(
        rig.logins
            .by_token(&SECRET, attempt())
            .now_or_never()
            .unwrap()
            .err(),
        Some(LoginError::Token)
    );
    let by_password = rig.logins.by_password("ada", &SECRET, attempt()).await;
    assert_eq!(by_password.err(), Some(LoginError::Password));
}
