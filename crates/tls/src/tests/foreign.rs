//! Tests of certificates and keys that other tools made.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "yasna needs closures over any lifetime"
)]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};

use super::*;

const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// A certificate with its key.
struct Pair {
    params: CertificateParams,
    key: KeyPair,
    pem: String,
}

impl Pair {
    /// Makes a certificate for `tidelog://NAME`. Without `by` it is self-signed.
    fn new(name: &str, by: Option<&Self>, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(["alpha".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let uri = format!("tidelog://{name}").try_into().unwrap();
        params.subject_alt_names.push(SanType::URI(uri));
        change(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let made = match by {
            Some(by) => params.signed_by(&key, &Issuer::from_params(&by.params, &by.key)),
            None => params.self_signed(&key),
        };
        let pem = made.unwrap().pem();
        Self { params, key, pem }
    }

    fn holder(name: &str, by: Option<&Self>) -> Self {
        Self::new(name, by, |_| {})
    }

    fn authority(name: &str, by: Option<&Self>) -> Self {
        Self::new(name, by, |params| params.is_ca = CA)
    }

    fn folder(&self, trusted: &[&Self]) -> TempDir {
        folder(&pems(trusted), &self.pem, self.key.serialize_pem())
    }
}

fn pems(all: &[&Pair]) -> String {
    all.iter().map(|pair| pair.pem.as_str()).collect()
}

fn folder(trusted: &str, chain: &str, key: impl AsRef<[u8]>) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let file = |name| folder.path().join(name);
    std::fs::write(file(CA_FILE), trusted).unwrap();
    std::fs::write(file(CERTIFICATE_FILE), chain).unwrap();
    std::fs::write(file(KEY_FILE), key).unwrap();
    std::fs::set_permissions(file(KEY_FILE), Permissions::from_mode(0o600)).unwrap();
    folder
}

#[tokio::test]
async fn certificate_that_is_no_ca_signs_nothing() {
    let root = Pair::authority("root", None);
    let signers = [
        Pair::new("user/ada", Some(&root), |params| {
            params.is_ca = IsCa::ExplicitNoCa;
        }),
        Pair::holder("user/ada", None),
        Pair::new("user/ada", None, |params| {
            (params.is_ca, params.key_usages) = (CA, vec![KeyUsagePurpose::DigitalSignature]);
        }),
    ];
    for signer in &signers {
        let trusted = [&root, signer];
        let own = Pair::holder("broker/1", Some(&root)).folder(&trusted);
        let broker = load(own.path(), 1).unwrap();
        for (name, auth) in [
            ("user/admin", ClientAuth::Optional),
            ("broker/2", ClientAuth::Broker),
        ] {
            let made = Pair::holder(name, Some(signer)).folder(&trusted);
            let (_, holder) = dial(&broker, auth, made.path(), "alpha").await;
            assert!(holder.unwrap_err().contains("is not a CA"), "{name}");
        }

        let made = Pair::holder("broker/1", Some(signer));
        let problem = load(made.folder(&trusted).path(), 1).unwrap_err().problem;
        assert!(problem.contains("is not a CA"), "{problem}");
        // It starts once it is pinned in its own folder. Clients and brokers still refuse it.
        let pinned = made.folder(&[&root, signer, &made]);
        let impostor = load(pinned.path(), 1).unwrap();
        let (failure, _) = dial(&impostor, ClientAuth::Optional, own.path(), "alpha").await;
        assert!(failure.unwrap().contains("is not a CA"));
        let (client, server) = sockets().await;
        let (dialled, _) = tokio::join!(
            broker.connect(id(1), client),
            impostor.accept(server, ClientAuth::Broker)
        );
        assert!(dialled.unwrap_err().to_string().contains("is not a CA"));
    }
}

#[tokio::test]
async fn self_signed_certificate_vouches_for_itself() {
    let (own, user) = (Pair::holder("broker/1", None), Pair::holder("user/ada", None));
    let (at_broker, at_user) = (own.folder(&[&own, &user]), user.folder(&[&own]));
    let broker = load(at_broker.path(), 1).unwrap();
    let admitted = dial(&broker, ClientAuth::Optional, at_user.path(), "alpha").await;
    assert_eq!(admitted, (None, Ok(Some(ada()))));
    let (failure, _) = dial(&broker, ClientAuth::Optional, at_user.path(), "beta").await;
    assert!(failure.unwrap().contains("not valid for the host beta"));
    let namesake = Pair::holder("user/ada", None).folder(&[&own]);
    let (_, holder) = dial(&broker, ClientAuth::Optional, namesake.path(), "alpha").await;
    assert!(holder.unwrap_err().contains("not signed by the CA"));
}

#[test]
fn only_a_ca_issues_certificates() {
    let signer = Pair::holder("user/ada", None);
    let folder = signer.folder(&[&signer]);
    std::fs::rename(folder.path().join(KEY_FILE), folder.path().join(CA_KEY_FILE)).unwrap();
    let refusal = Authority::open_or_create(folder.path()).err().unwrap();
    assert!(refusal.problem.contains("is not a CA"), "{refusal}");
}

#[test]
fn expiry_is_the_earliest_on_the_path_to_the_ca() {
    let until =
        |days| move |params: &mut CertificateParams| params.not_after = Validity::days(days).until.into();
    let authority = |name: &str, days, by: Option<&Pair>| {
        Pair::new(name, by, |params| {
            params.is_ca = CA;
            until(days)(params);
        })
    };
    let replaced = authority("old", 1, None);
    for (days, first) in [
        ([9, 20, 30], ChainLink::Own),
        ([20, 9, 30], ChainLink::Intermediate),
        ([20, 30, 9], ChainLink::Authority),
    ] {
        let root = authority("root", days[2], None);
        let middle = authority("middle", days[1], Some(&root));
        let own = Pair::new("broker/1", Some(&middle), until(days[0]));
        let files = folder(
            &pems(&[&replaced, &root]),
            &pems(&[&own, &middle]),
            own.key.serialize_pem(),
        );
        let (link, certificate) = load(files.path(), 1).unwrap().first_to_expire();
        assert_eq!((link, certificate.remaining_ms() / 86_400_000), (first, 8));
    }
}

/// Returns a key as Java writes it: PKCS #8 without the public half.
fn as_keytool(key: &KeyPair) -> String {
    let mut outer = der::items(key.serialized_der()).unwrap();
    let inner = yasna::parse_der(&outer[2], |inner| inner.read_bytes()).unwrap();
    let sequence = |items: &[Vec<u8>]| {
        yasna::construct_der(|all| {
            all.write_sequence(|all| items.iter().for_each(|item| all.next().write_der(item)));
        })
    };
    let inner = sequence(&der::items(&inner).unwrap()[..2]);
    outer[2] = yasna::construct_der(|field| field.write_bytes(&inner));
    let text = BASE64_STANDARD.encode(sequence(&outer));
    format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n")
}

#[tokio::test]
async fn keytool_keys_and_byte_order_marks_are_taken() {
    let (old, root) = (Pair::authority("old", None), Pair::authority("root", None));
    let [own, user] = ["broker/1", "user/ada"].map(|name| {
        let pair = Pair::holder(name, Some(&root));
        let trusted = format!("\u{feff}{}\u{feff}{}", old.pem, root.pem);
        folder(&trusted, &pair.pem, format!("\u{feff}{}", as_keytool(&pair.key)))
    });
    let admitted = dial(
        &load(own.path(), 1).unwrap(),
        ClientAuth::Optional,
        user.path(),
        "alpha",
    )
    .await;
    assert_eq!(admitted, (None, Ok(Some(ada()))));
}

#[test]
fn foreign_files_are_refused_with_their_cause() {
    let root = Pair::authority("root", None);
    let middle = Pair::authority("middle", Some(&root));
    let (own, below) = (
        Pair::holder("broker/1", Some(&root)),
        Pair::holder("broker/1", Some(&middle)),
    );
    let ended = Pair::new("ended", Some(&root), |params| {
        (params.is_ca, params.not_after) = (CA, expired().until.into());
    });
    let (late, alone) = (
        Pair::holder("broker/1", Some(&ended)),
        Pair::authority("broker/1", None),
    );
    let with = |chain: &[&Pair], key: &KeyPair| folder(&root.pem, &pems(chain), key.serialize_pem());
    let fixture = |name: &str| {
        let file = format!("fixtures/{name}");
        std::fs::read_to_string(file).unwrap()
    };
    let made = |name| {
        let both = fixture(name);
        folder(&fixture("p384-ca.pem"), &both, &both)
    };
    for (files, cause) in [
        (
            with(&[&middle, &below], &below.key),
            "wrong order; move certificate 2",
        ),
        (with(&[&below], &below.key), "intermediate certificate is missing"),
        (
            with(&[&late, &ended], &late.key),
            "intermediate certificate in this file has expired",
        ),
        (alone.folder(&[&alone]), "is a CA certificate"),
        (
            folder(&root.pem, &own.pem, as_keytool(&below.key)),
            "does not belong",
        ),
        (
            folder(&root.pem, &own.pem, own.key.serialize_der()),
            "binary file",
        ),
        (folder(&root.pem, &own.pem, b"\xFF\xFE-\0-\0"), "UTF-16"),
        (made("p521-key.pem"), "P-521 is not supported"),
        (made("sha512-signature.pem"), "ECDSA with SHA-512"),
    ] {
        let problem = load(files.path(), 1).unwrap_err().problem;
        assert!(problem.contains(cause), "{cause}: {problem}");
    }
}

#[tokio::test]
async fn name_constraint_is_obeyed_and_explained() {
    let permitting = |host: &str| {
        Pair::new(host, None, |params| {
            params.is_ca = CA;
            params.name_constraints = Some(rcgen::NameConstraints {
                permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName(host.to_owned())],
                excluded_subtrees: Vec::new(),
            });
        })
    };
    let (fitting, other) = (permitting("alpha"), permitting("beta"));
    let signed = |name, by| Pair::holder(name, Some(by)).folder(&[&fitting, &other]);
    let (own, refused) = (signed("broker/1", &fitting), signed("broker/1", &other));
    let broker = load(own.path(), 1).unwrap();
    let (_, holder) = dial(&broker, ClientAuth::Optional, refused.path(), "alpha").await;
    for text in [holder.unwrap_err(), load(refused.path(), 1).unwrap_err().problem] {
        assert!(text.contains("breaks a name constraint of its CA"), "{text}");
    }
}

#[test]
fn faults_of_intermediates_are_explained() {
    let no_intermediates = IsCa::Ca(BasicConstraints::Constrained(0));
    for (role, words) in [
        (no_intermediates, "(pathlen)"),
        (IsCa::ExplicitNoCa, "without CA:TRUE"),
    ] {
        let root = Pair::authority("root", None);
        let upper = Pair::new("upper", Some(&root), |params| params.is_ca = role);
        let lower = Pair::authority("lower", Some(&upper));
        let own = Pair::holder("broker/1", Some(&lower));
        let made = folder(&root.pem, &pems(&[&own, &lower, &upper]), own.key.serialize_pem());
        let problem = load(made.path(), 1).unwrap_err().problem;
        assert!(problem.contains(words), "{problem}");
    }
}

#[test]
fn common_name_names_a_host_only_on_request_and_without_dns_names() {
    use HostCheck::{AlternativeNames, OrCommonName};
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, UnixTime};

    let root = Pair::authority("root", None);
    for (name, has_dns_names, hosts, host, is_taken) in [
        ("Kafka-1.shop", false, OrCommonName, "kafka-1.shop", true),
        ("*.shop", false, OrCommonName, "kafka-1.shop", true),
        ("*.shop", false, OrCommonName, "a.kafka-1.shop", false),
        ("kafka-2.shop", false, OrCommonName, "kafka-1.shop", false),
        ("kafka-1.shop", true, OrCommonName, "kafka-1.shop", false),
        ("kafka-1.shop", false, AlternativeNames, "kafka-1.shop", false),
        ("other", true, HostCheck::None, "kafka-1.shop", true),
    ] {
        let own = Pair::new(name, Some(&root), |params| {
            params.subject_alt_names.retain(|_| has_dns_names);
        });
        let files = own.folder(&[&root]);
        let read = folder::Folder::read_with(files.path(), Identity::Shown).unwrap();
        let trust = Arc::new(trust::Trust::new(files.path(), &read).unwrap());
        let (own, host) = (
            CertificateDer::from_pem_slice(own.pem.as_bytes()).unwrap(),
            host.try_into().unwrap(),
        );
        let verdict =
            trust::ServerVerifier { trust, hosts }.verify_server_cert(&own, &[], &host, &[], UnixTime::now());
        assert_eq!(verdict.is_ok(), is_taken, "{name} for {host:?}: {verdict:?}");
    }
}
