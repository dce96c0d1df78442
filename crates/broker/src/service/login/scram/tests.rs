//! Tests of SCRAM.

use std::assert_matches;

use super::testing::prove;
use super::*;
use crate::service::login::credentials::derive_verifier;

const SHA_256: Mechanism = Mechanism::ScramSha256;

fn exchange(mechanism: Mechanism, server_nonce: &str) -> Exchange {
    let first = ClientFirst::parse(b"n,,n=ada,r=client").unwrap();
    Exchange::new(
        mechanism,
        first,
        derive_verifier(mechanism, b"secret", b"salt", 2),
        server_nonce,
    )
}

fn finish(exchange: &Exchange, password: &str, signed: &str) -> Result<String, ScramError> {
    let message = prove(
        exchange.mechanism,
        password,
        "n=ada,r=client",
        &exchange.challenge,
        signed,
    );
    exchange.finish(message.as_bytes())
}

/// The values are those of RFC 7677, section 3.
#[test]
fn exchange_matches_the_rfc() {
    let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let first = ClientFirst::parse(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
    let verifier = derive_verifier(SHA_256, b"pencil", &salt, 4096);
    let exchange = Exchange::new(SHA_256, first, verifier, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    assert_eq!(
        exchange.challenge,
        format!("{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096")
    );
    let last = format!("c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
    assert_eq!(
        exchange.finish(last.as_bytes()).unwrap(),
        "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    );
}

#[test]
fn only_the_right_password_passes() {
    for mechanism in [SHA_256, Mechanism::ScramSha512] {
        let exchange = exchange(mechanism, "server");
        assert!(finish(&exchange, "secret", "c=biws,r=clientserver").is_ok());
        assert!(finish(&exchange, "secret", "c=biws,r=clientclientserver,x=extension").is_ok());
        assert_eq!(
            finish(&exchange, "Secret", "c=biws,r=clientserver"),
            Err(ScramError::Refused)
        );
        assert_eq!(
            exchange.finish(b"c=biws,r=clientserver,p="),
            Err(ScramError::Refused)
        );
    }
}

fn foreign_nonce_is_refused() -> bool {
    let exchange = exchange(SHA_256, "server");
    let signed = ["c=biws,r=mine", "c=biws,r=client", "c=biws,r=clientservers"];
    signed
        .iter()
        .all(|signed| finish(&exchange, "secret", signed) == Err(ScramError::Refused))
}

#[test]
fn replay_foreign_nonce_and_other_binding_are_refused() {
    assert!(foreign_nonce_is_refused());
    let earlier = exchange(SHA_256, "earlier");
    let recorded = prove(
        SHA_256,
        "secret",
        "n=ada,r=client",
        &earlier.challenge,
        "c=biws,r=clientearlier",
    );
    assert!(earlier.finish(recorded.as_bytes()).is_ok());
    assert_eq!(
        exchange(SHA_256, "later").finish(recorded.as_bytes()),
        Err(ScramError::Refused)
    );
    assert_eq!(
        finish(&earlier, "secret", "c=eSws,r=clientearlier"),
        Err(ScramError::Refused)
    );
}

#[cfg(feature = "mutants")]
#[test]
fn skip_nonce_mutant_is_caught() {
    mutant::switch_here(Some(Mutant::SkipNonce));
    assert!(!foreign_nonce_is_refused());
}

#[test]
fn first_message_must_follow_the_grammar() {
    let parse = |message: &str| ClientFirst::parse(message.as_bytes()).map(|first| first.user);
    for good in [
        "n,,n=ada,r=x",
        "y,,n=ada,r=x",
        "n,a=ada,n=ada,r=x",
        "n,,n=ada,r=x,tokenauth=false",
    ] {
        assert_eq!(parse(good).as_deref(), Ok("ada"), "{good}");
    }
    assert_eq!(parse("n,a=admin,n=ada,r=x"), Err(ScramError::Refused));
    let long = format!("n,,n=ada,r={}", "x".repeat(MAX_MESSAGE_BYTES));
    for bad in [
        "",
        "n,,",
        "p=tls-unique,,n=ada,r=x",
        "n,,m=must,n=ada,r=x",
        "n,,n=ada,r=",
        "n,,r=x,n=ada",
        &long,
    ] {
        assert_matches!(parse(bad), Err(ScramError::Malformed(_)), "{bad}");
    }
}
