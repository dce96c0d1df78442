//! Tests of folders and handshakes, over loopback.

mod foreign;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tidelog_types::BrokerId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const HOUR: Duration = Duration::from_hours(1);

struct Ca(TempDir);

impl Ca {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn issue(&self, holder: &Holder, validity: Validity) -> PathBuf {
        let authority = Authority::open_or_create(self.0.path()).unwrap();
        authority.issue(holder, &["alpha".to_owned()], validity).unwrap()
    }

    fn broker(&self, number: u32) -> BrokerCerts {
        load(
            &self.issue(&Holder::Broker(id(number)), Validity::days(1)),
            number,
        )
        .unwrap()
    }
}

fn id(number: u32) -> BrokerId {
    BrokerId::new(number).unwrap()
}

fn ada() -> Holder {
    Holder::User("ada".parse().unwrap())
}

fn load(folder: &Path, number: u32) -> Result<BrokerCerts, CertsError> {
    BrokerCerts::load(folder, id(number), vec!["alpha".to_owned()])
}

fn expired() -> Validity {
    let until = SystemTime::now() - HOUR;
    Validity {
        from: until - HOUR,
        until,
    }
}

fn not_begun() -> Validity {
    let from = SystemTime::now() + HOUR;
    Validity {
        from,
        until: from + HOUR,
    }
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

/// Connects a client, and returns each side's view: the client's failure, and the holder that the
/// broker saw.
async fn dial(
    broker: &BrokerCerts,
    auth: ClientAuth,
    folder: &Path,
    host: &str,
) -> (Option<String>, Result<Option<Holder>, String>) {
    let (client, server) = sockets().await;
    let certs = Arc::new(ClientCerts::load(folder).unwrap());
    let dialling = async {
        match certs.connect(host, client).await {
            Ok(mut stream) => stream
                .read(&mut [0])
                .await
                .err()
                .and_then(|error| TlsFailure::of_read(&error)),
            Err(failure) => Some(failure),
        }
    };
    let accepting = async {
        let (_, certificate) = broker
            .accept(server, auth)
            .await
            .map_err(|failure| failure.to_string())?;
        Ok(certificate.and_then(|certificate| certificate.holder))
    };
    let (failure, holder) = tokio::join!(dialling, accepting);
    (failure.map(|failure| failure.to_string()), holder)
}

#[tokio::test]
async fn client_is_named_by_its_certificate() {
    let ca = Ca::new();
    let (broker, user) = (ca.broker(1), ca.issue(&ada(), Validity::days(1)));
    for host in ["alpha", "localhost", "127.0.0.1", "[::1]"] {
        assert_eq!(
            dial(&broker, ClientAuth::Optional, &user, host).await,
            (None, Ok(Some(ada())))
        );
    }
    assert_eq!(
        dial(&broker, ClientAuth::Optional, ca.0.path(), "alpha").await,
        (None, Ok(None))
    );
}

#[tokio::test]
async fn bad_certificates_fail_with_a_remedy_on_both_sides() {
    let (ca, other) = (Ca::new(), Ca::new());
    let broker = ca.broker(1);
    let fails = async |folder: &Path, host, client: &str, server: &str| {
        let (failure, holder) = dial(&broker, ClientAuth::Optional, folder, host).await;
        assert!(
            failure.as_ref().is_some_and(|text| text.contains(client)),
            "{failure:?}"
        );
        assert!(
            holder.as_ref().is_err_and(|text| text.contains(server)),
            "{holder:?}"
        );
    };
    fails(&ca.issue(&ada(), expired()), "alpha", "as expired", "has expired").await;
    fails(
        &ca.issue(&ada(), not_begun()),
        "alpha",
        "not valid yet",
        "not valid yet",
    )
    .await;
    let foreign = other.issue(&ada(), Validity::days(1));
    fails(&foreign, "alpha", "not signed by the CA", "does not trust").await;
    std::fs::copy(ca.0.path().join(CA_FILE), foreign.join(CA_FILE)).unwrap();
    fails(&foreign, "alpha", "does not trust", "not signed by the CA").await;
    fails(ca.0.path(), "beta", "--broker ID=beta", "does not trust").await;
}

#[tokio::test]
async fn peer_listener_admits_only_brokers() {
    let ca = Ca::new();
    let broker = ca.broker(1);
    let user = ca.issue(&ada(), Validity::days(1));
    let (_, holder) = dial(&broker, ClientAuth::Broker, &user, "alpha").await;
    assert!(holder.unwrap_err().contains("is not a broker certificate"));
    let (_, holder) = dial(&broker, ClientAuth::Broker, ca.0.path(), "alpha").await;
    assert!(holder.unwrap_err().contains("sent no certificate"));
}

#[tokio::test]
async fn dialling_broker_checks_id_and_revocation() {
    let ca = Ca::new();
    let (one, two) = (ca.broker(1), ca.broker(2));
    let connect = async |to| {
        let (client, server) = sockets().await;
        let (dialled, _) = tokio::join!(
            one.connect(id(to), client),
            two.accept(server, ClientAuth::Broker)
        );
        dialled
            .map(|(_, certificate)| certificate.digest)
            .map_err(|failure| failure.to_string())
    };
    assert_eq!(connect(2).await, Ok(two.certificate().digest));
    assert!(
        connect(3)
            .await
            .unwrap_err()
            .contains("names broker 2, not broker 3")
    );
    let revoked = two.certificate();
    one.set_revocations(Arc::new(move |digest| *digest == revoked.digest));
    assert!(connect(2).await.unwrap_err().contains("is revoked"));
    one.invalidated(&two.certificate()).await;
}

#[tokio::test]
async fn large_transfer_arrives_unchanged() {
    let ca = Ca::new();
    let (one, two) = (ca.broker(1), ca.broker(2));
    let (client, server) = sockets().await;
    let sent: Vec<u8> = (0..3_000_000u32).map(|number| (number % 251) as u8).collect();
    let writing = async {
        let (mut stream, _) = one.connect(id(2), client).await.unwrap();
        for part in sent.chunks(700_001) {
            stream.write_all(part).await.unwrap();
            stream.flush().await.unwrap();
        }
    };
    let reading = async {
        let (mut stream, _) = two.accept(server, ClientAuth::Broker).await.unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        received
    };
    assert!(tokio::join!(writing, reading).1 == sent);
}

#[test]
fn unusable_folder_is_refused_with_a_remedy() {
    let (ca, other) = (Ca::new(), Ca::new());
    let one = Holder::Broker(id(1));
    let problem = |folder: &Path, number| load(folder, number).unwrap_err().to_string();
    assert!(problem(&ca.issue(&one, expired()), 1).contains(
        "has expired; create a new broker certificate with `tidelog cert CA_FOLDER --broker 1=alpha`"
    ));
    assert!(problem(&ca.issue(&one, not_begun()), 1).contains("not valid yet"));
    assert!(problem(&ca.issue(&ada(), Validity::days(1)), 1).contains("names user ada"));
    assert!(problem(ca.0.path(), 1).contains("such as certs/broker-1"));
    let folder = ca.issue(&one, Validity::days(1));
    assert!(problem(&folder, 2).contains("names broker 1, but this is broker 2"));
    assert!(problem(&folder.join(CA_FILE), 1).contains("this is a file"));
    let uncovered = BrokerCerts::load(&folder, id(1), vec!["beta".to_owned()]);
    assert!(
        uncovered
            .unwrap_err()
            .problem
            .contains("not valid for this broker's advertised host \"beta\"")
    );
    std::fs::set_permissions(folder.join(KEY_FILE), Permissions::from_mode(0o644)).unwrap();
    assert!(problem(&folder, 1).contains("chmod 600"));
    assert!(problem(&folder, 1).contains("defaultMode: 0440"));
    let folder = ca.issue(&one, Validity::days(1));
    std::fs::copy(
        other.issue(&one, Validity::days(1)).join(CA_FILE),
        folder.join(CA_FILE),
    )
    .unwrap();
    assert!(problem(&folder, 1).contains("not signed by the CA"));
}

#[test]
fn reload_keeps_old_certificate_until_new_files_are_whole() {
    let ca = Ca::new();
    let broker = ca.broker(1);
    let old = broker.certificate();
    assert_eq!(broker.reload(), Ok(false));
    let folder = ca.0.path().join("broker-1");
    let old_key = std::fs::read(folder.join(KEY_FILE)).unwrap();
    ca.issue(&Holder::Broker(id(1)), Validity::days(2));
    assert_eq!(Certificate::read(&folder.join(PREVIOUS_FILE)).unwrap(), old);
    for (name, problem) in [
        (CERTIFICATE_FILE, "not a complete certificate"),
        (KEY_FILE, "not a complete"),
    ] {
        let whole = std::fs::read(folder.join(name)).unwrap();
        std::fs::write(folder.join(name), &whole[..whole.len() / 2]).unwrap();
        assert!(broker.reload().unwrap_err().problem.contains(problem));
        std::fs::write(folder.join(name), whole).unwrap();
    }
    let new_key = std::fs::read(folder.join(KEY_FILE)).unwrap();
    std::fs::write(folder.join(KEY_FILE), old_key).unwrap();
    assert!(broker.reload().unwrap_err().problem.contains("does not belong"));
    assert_eq!(broker.certificate(), old);
    std::fs::write(folder.join(KEY_FILE), new_key).unwrap();
    assert_eq!(broker.reload(), Ok(true));
    assert!(broker.certificate().expires_ms > old.expires_ms);
}

#[test]
fn user_cannot_take_a_reserved_folder() {
    for name in ["broker-1", "..", ".", "ca.key", "ca.crt"] {
        let user = Holder::User(name.parse().unwrap());
        assert!(Authority::folder_of(Path::new("certs"), &user).is_err(), "{name}");
    }
}

#[test]
fn every_replaced_certificate_is_kept() {
    let ca = Ca::new();
    let made =
        [(); 4].map(|()| Certificate::read(&ca.issue(&ada(), Validity::days(1)).join(CERTIFICATE_FILE)));
    let files = [
        "replaced-1.crt",
        "replaced-2.crt",
        PREVIOUS_FILE,
        CERTIFICATE_FILE,
    ];
    assert_eq!(
        files.map(|name| Certificate::read(&ca.0.path().join("ada").join(name))),
        made
    );
}

#[tokio::test]
async fn certificate_is_distrusted_only_when_its_ca_is_removed() {
    let (old, new) = (Ca::new(), Ca::new());
    let own = new.issue(&Holder::Broker(id(1)), Validity::days(1));
    let users = [&old, &new].map(|ca| ca.issue(&ada(), Validity::days(1)));
    let trusted = [&old, &new].map(|ca| std::fs::read_to_string(ca.0.path().join(CA_FILE)).unwrap());
    for folder in users.iter().chain([&own]) {
        std::fs::write(folder.join(CA_FILE), trusted.concat()).unwrap();
    }
    let broker = load(&own, 1).unwrap();
    let mut shown = Vec::new();
    for folder in &users {
        let ((client, server), certs) = (sockets().await, Arc::new(ClientCerts::load(folder).unwrap()));
        let (_, accepted) = tokio::join!(
            certs.connect("alpha", client),
            broker.accept(server, ClientAuth::Optional)
        );
        shown.push(accepted.unwrap().1.unwrap());
    }
    let ends = async |certificate| {
        let waiting = tokio::time::timeout(Duration::ZERO, broker.distrusted(certificate));
        waiting.await.is_ok()
    };
    assert_eq!((ends(&shown[0]).await, ends(&shown[1]).await), (false, false));
    std::fs::write(own.join(CA_FILE), &trusted[1]).unwrap();
    assert!(broker.reload().unwrap());
    assert_eq!((ends(&shown[0]).await, ends(&shown[1]).await), (true, false));
}

#[test]
fn keys_are_p256() {
    let ca = Ca::new();
    let user = ca.issue(&ada(), Validity::days(1));
    for file in [ca.0.path().join(CA_KEY_FILE), user.join(KEY_FILE)] {
        let key = rcgen::KeyPair::from_pem(&std::fs::read_to_string(file).unwrap()).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
