//! Tests of certificates and keys that other tools made.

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
            params.is_ca = IsCa::ExplicitNoCa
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
    assert!(failure.unwrap().contains("not for the host beta"));
    let namesake = Pair::holder("user/ada", None).folder(&[&own]);
    let (_, holder) = dial(&broker, ClientAuth::Optional, namesake.path(), "alpha").await;
    assert!(holder.unwrap_err().contains("not from the CA"));
}

#[test]
fn only_a_ca_issues_certificates() {
    let signer = Pair::holder("user/ada", None);
    let folder = signer.folder(&[&signer]);
    std::fs::rename(folder.path().join(KEY_FILE), folder.path().join(CA_KEY_FILE)).unwrap();
    let refusal = Authority::open_or_create(folder.path()).err().unwrap();
    assert!(refusal.problem.contains("is not a CA"), "{refusal}");
}
