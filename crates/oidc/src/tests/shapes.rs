//! The tokens of common providers, with the settings of `docs/operating/sign-on.md`.

use futures::FutureExt as _;

use super::*;
use crate::risks::names_by_application;
use crate::token::Claims;

fn with(keys: Value) -> Settings {
    let mut all = serde_json::to_value(settings()).unwrap();
    all.as_object_mut()
        .unwrap()
        .extend(keys.as_object().unwrap().clone());
    serde_json::from_value(all).unwrap()
}

/// Returns the user, with a mark for the console, or else the refusal.
fn login(settings: &Settings, changes: Value) -> String {
    match Claims(claims(changes)).identity(settings, NOW_MS) {
        Ok((found, _)) if found.is_console => format!("{} at the console", found.user),
        Ok((found, _)) => found.user.to_string(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn second_claim_stands_only_for_an_absent_audience() {
    let cognito = with(json!({"audience": ["billing", "export"], "audience_claim": "client_id"}));
    assert_eq!(
        login(&cognito, json!({"aud": null, "client_id": "export"})),
        "sso:ada"
    );
    assert_eq!(
        login(&cognito, json!({"aud": "console"})),
        "sso:ada at the console"
    );
    for changes in [
        json!({"aud": "other", "client_id": "billing"}),
        json!({"aud": null, "client_id": "other"}),
    ] {
        assert!(login(&cognito, changes).contains("not for \"billing, export\""));
    }
    assert!(login(&settings(), json!({"aud": null, "client_id": "tidelog"})).contains("no audience"));
}

#[test]
fn shared_application_counts_as_console_unless_another_client_asked() {
    let shared = with(json!({"console_client": "tidelog"}));
    assert_eq!(login(&shared, json!({})), "sso:ada at the console");
    assert_eq!(
        login(&shared, json!({"azp": "tidelog"})),
        "sso:ada at the console"
    );
    assert_eq!(login(&shared, json!({"azp": "billing"})), "sso:ada");
    let both = json!({"aud": ["tidelog", "console"], "azp": "billing"});
    assert_eq!(login(&settings(), both), "sso:ada at the console");
}

#[test]
fn only_an_absent_claim_falls_back_to_the_next() {
    let okta = with(json!({"user_claim": ["uid", "sub"]}));
    assert_eq!(
        login(&okta, json!({"sub": "ada@example.com", "uid": "00u1"})),
        "sso:00u1"
    );
    assert_eq!(login(&okta, json!({"sub": "00u1"})), "sso:00u1");
    let access = json!({"sub": "ada@example.com", "uid": "00u1", "cid": "cli"});
    assert!(login(&settings(), access.clone()).contains("several user names"));
    assert_eq!(login(&okta, access), "sso:00u1");
    assert!(login(&okta, json!({"uid": 7})).contains("not a string"));
    assert!(login(&okta, json!({"sub": null})).contains("\"uid, sub\" is missing"));
    let by_email = with(json!({"user_claim": ["email", "sub"]}));
    assert!(login(&by_email, json!({"email": "a@b.example"})).contains("verified"));
}

#[test]
fn each_required_claim_needs_one_of_its_values() {
    for (required, good, bad) in [
        (
            json!({"hd": ["a.example", "b.example"]}),
            json!({"hd": "b.example"}),
            json!({"hd": "b.example.org"}),
        ),
        (
            json!({"hd": "a.example", "ok": "true"}),
            json!({"hd": "a.example", "ok": true}),
            json!({"ok": true}),
        ),
        (
            json!({"owner": "12"}),
            json!({"owner": 12}),
            json!({"owner": "x 12"}),
        ),
        (
            json!({"repo": "shop/*"}),
            json!({"repo": "shop/web"}),
            json!({"repo": "shops/web"}),
        ),
        (
            json!({"scope": "use"}),
            json!({"scope": "openid use"}),
            json!({"scope": "misuse"}),
        ),
        (
            json!({"k8s.roles": "a"}),
            json!({"k8s": {"roles": ["b", "a"]}}),
            json!({"k8s": {"roles": [["a"]]}}),
        ),
    ] {
        let settings = with(json!({ "required_claims": required }));
        assert_eq!(login(&settings, good), "sso:ada", "{required}");
        for changes in [bad, json!({}), json!({"aud": "console"})] {
            assert!(
                login(&settings, changes).contains("required_claims"),
                "{required}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn access_tokens_may_have_the_second_issuer_that_the_provider_names() {
    const SECOND: &str = "http://id.example/adfs/services/trust";
    let (folder, mut named) = (tempfile::tempdir().unwrap(), documents(vec![jwk(1)]));
    named.discovery.access_token_issuer = Some(SECOND.to_owned());
    let providers = providers(
        folder.path(),
        Box::new(move || std::future::ready(Ok(named.clone())).boxed()),
    );
    for (key, issuer, is_valid) in [
        (1, ISSUER, true),
        (1, SECOND, true),
        (2, SECOND, false),
        (1, "other", false),
    ] {
        let result = providers
            .verify(&token(key, json!({ "iss": issuer })), NOW_MS)
            .await;
        assert_eq!(result.is_ok(), is_valid, "{issuer}");
    }
}

#[test]
fn public_issuer_is_refused_until_a_claim_is_required() {
    let count = |required: Value| {
        let google = with(json!({"issuer": "https://accounts.google.com", "required_claims": required}));
        usize::from(Settings::validate(&[google]).is_err())
    };
    assert_eq!(
        [
            json!({}),
            json!({"hd": "*"}),
            json!({"email_verified": "true"}),
            json!({"hd": "a.example"})
        ]
        .map(count),
        [1, 1, 1, 0]
    );
    Settings::validate(&[settings()]).unwrap();
}

#[test]
fn pairwise_subjects_are_a_risk_with_several_applications() {
    for (keys, types, count) in [
        (json!({}), json!(["pairwise"]), 1),
        (
            json!({"console_client": "", "audience": ["a", "b"]}),
            json!(["pairwise"]),
            1,
        ),
        (json!({}), json!(["public", "pairwise"]), 0),
        (json!({"user_claim": "oid"}), json!(["pairwise"]), 0),
        (json!({"console_client": ""}), json!(["pairwise"]), 0),
        (json!({"console_client": "tidelog"}), json!(["pairwise"]), 0),
    ] {
        let discovery = Discovery {
            subject_types_supported: types,
            ..Discovery::default()
        };
        assert_eq!(
            usize::from(names_by_application(&with(keys.clone()), &discovery)),
            count,
            "{keys}"
        );
    }
}

#[test]
fn fallback_behind_a_claim_of_a_scope_is_refused() {
    let count =
        |claims: Value| usize::from(Settings::validate(&[with(json!({ "user_claim": claims }))]).is_err());
    let all = [json!(["email", "sub"]), json!(["uid", "sub"]), json!("email")];
    assert_eq!(all.map(count), [1, 0, 0]);
}

#[test]
fn required_email_must_be_verified() {
    let required = with(json!({"required_claims": {"email": "a@a.example"}}));
    let verdict = |is_verified| {
        login(
            &required,
            json!({"email": "a@a.example", "email_verified": is_verified}),
        )
    };
    assert!(verdict(true) == "sso:ada" && verdict(false).contains("not marked as verified"));
}
