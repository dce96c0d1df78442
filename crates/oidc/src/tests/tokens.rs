use std::assert_matches;

use futures::FutureExt as _;

use super::*;
use crate::{Identity, TokenError, fuzz, is_jwt};

const FIXTURES: &str = include_str!("../../fixtures/signed.txt");

fn fixture_keys() -> Vec<Value> {
    let set: Value = serde_json::from_str(FIXTURES.lines().nth(1).unwrap()).unwrap();
    set["keys"].as_array().unwrap().clone()
}

fn fixture_tokens() -> impl Iterator<Item = (&'static str, &'static str)> {
    FIXTURES.lines().skip(2).map(|line| line.split_once(' ').unwrap())
}

async fn verify_with(keys: Vec<Value>, token: &[u8]) -> Result<Identity, TokenError> {
    let folder = tempfile::tempdir().unwrap();
    let fetch = Box::new(move || std::future::ready(Ok(documents(keys.clone()))).boxed());
    let verified = providers(folder.path(), fetch).verify(token, NOW_MS).await;
    verified.map(|verified| verified.identity)
}

async fn verify(changes: Value) -> Result<Identity, TokenError> {
    verify_with(vec![jwk(1)], &token(1, changes)).await
}

#[tokio::test(start_paused = true)]
async fn each_algorithm_takes_only_its_own_signature() {
    for (name, token) in fixture_tokens() {
        let user = verify_with(fixture_keys(), token.as_bytes())
            .await
            .map(|found| found.user.to_string());
        let expected = if name == "weak" {
            Err(TokenError::Signature)
        } else {
            Ok("sso:ada".to_owned())
        };
        assert_eq!(user, expected, "{name}");
        let mut parts: Vec<_> = token.split('.').map(str::to_owned).collect();
        parts[1] = BASE64.encode(claims(json!({"sub": "admin"})).to_string());
        let forged = verify_with(fixture_keys(), parts.join(".").as_bytes()).await;
        assert_eq!(forged, Err(TokenError::Signature), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn key_decides_its_use_and_its_algorithm() {
    let (_, token) = fixture_tokens().next().unwrap();
    let with = async |field: &str, value: Value| {
        let mut keys = fixture_keys();
        keys[0][field] = value;
        keys.push(json!({"kty": "oct", "k": "c2VjcmV0"}));
        verify_with(keys, token.as_bytes()).await.map(drop)
    };
    let unknown = Err(TokenError::UnknownKey("rsa".to_owned()));
    assert_eq!(with("use", json!("enc")).await, unknown);
    assert_eq!(with("alg", json!("RSA-OAEP")).await, unknown);
    assert_eq!(with("key_ops", json!(["encrypt"])).await, unknown);
    assert_eq!(with("alg", json!("PS256")).await, Err(TokenError::Signature));
    let modulus = BASE64.decode(fixture_keys()[0]["n"].as_str().unwrap()).unwrap();
    assert_eq!(
        with("n", json!(BASE64.encode([&[0], &modulus[..]].concat()))).await,
        Ok(())
    );
}

#[tokio::test(start_paused = true)]
async fn header_cannot_choose_a_secret_or_bring_a_key() {
    let with = async |key, header| {
        verify_with(vec![jwk(1)], &signed(key, header, claims(json!({}))))
            .await
            .map(drop)
    };
    assert_eq!(
        with(1, json!({"alg": "HS256", "kid": "k1"})).await,
        Err(TokenError::Algorithm)
    );
    assert_matches!(
        with(1, json!({"alg": "none"})).await,
        Err(TokenError::Malformed(_))
    );
    let extended = json!({"alg": "EdDSA", "crit": ["x"], "x": 1});
    assert_matches!(with(1, extended).await, Err(TokenError::Malformed(_)));
    let own_key = json!({"alg": "EdDSA", "jwk": jwk(2), "jku": "https://id.example/other"});
    assert_eq!(with(2, own_key).await, Err(TokenError::Signature));
    assert_eq!(with(1, json!({"alg": "EdDSA"})).await, Ok(()));
    let unsigned =
        [json!({"alg": "none"}), claims(json!({}))].map(|part| BASE64.encode(part.to_string()) + ".");
    assert_eq!(
        verify_with(vec![jwk(1)], unsigned.concat().as_bytes()).await,
        Err(TokenError::Algorithm)
    );
}

#[tokio::test(start_paused = true)]
async fn refusal_names_its_cause() {
    let link = json!({"groups": "src1"});
    let groups: Vec<_> = (0..501).map(|number| number.to_string()).collect();
    for (changes, words) in [
        (json!({"exp": 1000}), "user sso:ada: the token expired 0 s ago"),
        (json!({"aud": "console", "azp": "other"}), "is for \"console\""),
        (json!({"events": {}}), "notification"),
        (json!({"exp": -1e300}), "expired"),
        (json!({"exp": null}), "must expire"),
        (json!({"exp": "2000"}), "not a number"),
        (json!({"exp": 1e300}), "at most a day"),
        (json!({"iat": -90_000}), "at most a day"),
        (json!({"nbf": 1061}), "valid only in 61 s"),
        (json!({"iat": 1061}), "valid only in 61 s"),
        (json!({"iss": "https://id.example/"}), "does not trust"),
        (json!({"iss": null}), "no issuer"),
        (json!({"aud": null}), "audience mapper"),
        (
            json!({"aud": ["account"]}),
            "is for \"account\", not for \"tidelog\"",
        ),
        (json!({"aud": "other", "azp": "console"}), "is for \"other\""),
        (json!({"sub": null}), "user_claim"),
        (json!({"sub": "a\nb"}), "cannot be used"),
        (json!({"groups": [{"name": "payments"}]}), "list of texts"),
        (json!({"groups": groups}), "more than 500"),
        (json!({"_claim_names": link}), "link in place of its groups"),
        (json!({"hasgroups": true}), "link in place of its groups"),
        (json!({"cnf": {"jkt": "x"}}), "plain bearer token"),
        (json!({"more": "x".repeat(11_000)}), "fewer groups"),
    ] {
        let error = verify(changes).await.unwrap_err();
        assert!(
            error.to_string().contains(words) && !error.is_temporary(),
            "{words}: {error}"
        );
    }
    assert!(
        verify(json!({"nbf": 1060, "iat": 1060, "exp": 87_460.5}))
            .await
            .is_ok()
    );
}

#[tokio::test(start_paused = true)]
async fn claims_give_the_user_its_teams_and_the_console() {
    let groups = ["/payments", "payments", "/eng/süd", "Domain Users", "*", ""];
    let found = verify(json!({"sub": "admin", "groups": groups})).await.unwrap();
    assert_eq!((found.user.as_str(), found.is_console), ("sso:admin", false));
    let teams: Vec<_> = found.teams.iter().filter_map(|team| team.team()).collect();
    assert_eq!(teams, ["Domain Users", "eng/süd", "payments"]);
    assert_eq!(verify(json!({"groups": "one"})).await.unwrap().teams.len(), 1);
    for changes in [
        json!({"aud": "console"}),
        json!({"aud": ["tidelog", "console"]}),
        json!({"azp": "console"}),
        json!({"cid": "console"}),
    ] {
        assert!(verify(changes).await.unwrap().is_console);
    }
}

#[test]
fn claim_may_be_a_path_and_an_email_must_be_verified() {
    let settings = Settings {
        user_claim: "email".into(),
        groups_claim: "realm_access.roles".to_owned(),
        team_prefix: "role-".to_owned(),
        ..settings()
    };
    let of = |is_verified: bool| {
        let changes =
            json!({"email": "a@b.example", "email_verified": is_verified, "realm_access": {"roles": ["x"]}});
        crate::token::Claims(claims(changes)).identity(&settings, NOW_MS)
    };
    assert_eq!(of(true).unwrap().0.teams[0].as_str(), "team:role-x");
    assert!(of(false).unwrap_err().to_string().contains("verified"));
}

#[test]
fn passwords_and_own_tokens_are_no_jwts() {
    assert!(is_jwt(&token(1, json!({}))));
    for secret in [
        "eyes.wide.open",
        &format!("tidelog_{}.a.b", "x".repeat(40)),
        &"ey.".repeat(20),
    ] {
        assert!(!is_jwt(secret.as_bytes()), "{secret}");
    }
}

#[test]
fn fuzz_target_survives_damaged_fixtures() {
    let (_, token) = fixture_tokens().find(|(name, _)| *name == "EdDSA").unwrap();
    let mut both = claims(json!({"groups": ["a"], "iat": 1}));
    both["keys"] = json!([fixture_keys().pop()]);
    let whole = format!("{token}\n{both}").into_bytes();
    for at in 0..whole.len() {
        fuzz::target(&whole[..at]);
        for byte in [b'.', b'9', b'-', 0xff] {
            let mut damaged = whole.clone();
            damaged[at] = byte;
            fuzz::target(&damaged);
        }
    }
}
