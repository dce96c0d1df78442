use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;
use tidelog_cluster::FeatureLevel;
use tidelog_cluster::schemas::SettingsEdit;
use tidelog_types::{
    AclOperation, Compatibility, ErrorCode, Refusal, SchemaId, SchemaReference, SchemaSettings, SchemaVersion,
};

use super::rig::{cluster, cluster_at, record, subject};
use crate::{Draft, Origin, SchemaKey, Which};

fn code<T>(result: Result<T, Refusal>) -> Option<ErrorCode> {
    result.err().map(|refusal| refusal.code)
}

fn level(name: &str, compatibility: Compatibility) -> SettingsEdit {
    SettingsEdit {
        subject: Some(subject(name)),
        set: SchemaSettings {
            compatibility: Some(compatibility),
            ..SchemaSettings::default()
        },
        ..SettingsEdit::default()
    }
}

/// True if an id is never handed out again (S1).
async fn id_names_one_schema() -> bool {
    let [one] = cluster();
    let first = one.register("a", &record(&["id:int"])).await.unwrap();
    for permanent in [false, true] {
        one.calls().delete(&subject("a"), None, permanent).await.unwrap();
    }
    one.register("a", &record(&["id:string"])).await.unwrap() != first
}

/// True if a broker with old metadata catches up before it answers (S3).
async fn lagging_broker_denies_nothing() -> bool {
    let [one, by_id, by_subject, by_text] = cluster();
    let (name, draft) = (subject("a"), record(&["id:int"]));
    let id = SchemaId(one.register("a", &draft).await.unwrap());
    by_id.calls().schema(SchemaKey::Id(id)).await.is_ok()
        && by_subject
            .calls()
            .version(&name, Which::Latest, false)
            .await
            .is_ok()
        && by_text.calls().look_up(&name, &draft, false).await.is_ok()
}

/// S4. Each of the two successors is compatible with the first version, but not with the other.
async fn lagging_broker_judges_again() -> bool {
    let [one, two] = cluster();
    for node in [&one, &two] {
        node.register("a", &record(&["id:int"])).await.unwrap();
    }
    one.register("a", &record(&["id:int", "size:int=0"]))
        .await
        .unwrap();
    code(two.register("a", &record(&["id:int", "size:string=\"\""])).await)
        == Some(ErrorCode::IncompatibleSchema)
}

#[tokio::test(start_paused = true)]
async fn invariants_hold_on_lagging_brokers() {
    assert!(id_names_one_schema().await);
    assert!(lagging_broker_denies_nothing().await);
    assert!(lagging_broker_judges_again().await);
}

#[cfg(feature = "mutants")]
#[tokio::test(start_paused = true)]
async fn mutants_break_their_invariants() {
    use tidelog_types::mutant::{Mutant, switch_here};

    switch_here(Some(Mutant::ReuseSchemaId));
    assert!(!id_names_one_schema().await);
    switch_here(Some(Mutant::DenySchemaUnasked));
    assert!(!lagging_broker_denies_nothing().await);
    switch_here(Some(Mutant::IgnoreSchemaRevision));
    assert!(!lagging_broker_judges_again().await);
    switch_here(None);
}

#[tokio::test(start_paused = true)]
async fn refusal_says_what_breaks_whom() {
    let [one] = cluster();
    one.register("orders-value", &record(&["id:int"])).await.unwrap();
    let refusal = one
        .register("orders-value", &record(&["id:int", "currency:string"]))
        .await
        .unwrap_err();
    assert_eq!(
        refusal.message,
        "orders-value is BACKWARD. Consumers with this schema could not read records of version 1: the field \
         Order.currency is new and has no default. Give it a default."
    );
}

#[tokio::test(start_paused = true)]
async fn level_chooses_directions_and_versions() {
    use Compatibility::{
        Backward, BackwardTransitive, Forward, ForwardTransitive, Full, FullTransitive, None,
    };

    let versions = [record(&["a:int"]), record(&["a:int=0", "b:int=0"])];
    for (fields, accepting) in [
        (
            &["a:int", "b:int"][..],
            &[None, Backward, Forward, ForwardTransitive, Full][..],
        ),
        (&["b:int=0"], &[None, Backward, BackwardTransitive, Forward, Full]),
        (&["a:int", "c:int"], &[None, Forward, ForwardTransitive]),
        (&["a:long"], &[None, Backward, BackwardTransitive]),
    ] {
        for own in [
            None,
            Backward,
            BackwardTransitive,
            Forward,
            ForwardTransitive,
            Full,
            FullTransitive,
        ] {
            let [one] = cluster();
            one.calls().configure(level("a", own), false).await.unwrap();
            for version in &versions {
                one.register("a", version).await.unwrap();
            }
            let reasons = one
                .calls()
                .check(&subject("a"), &record(fields), Option::None)
                .await
                .unwrap();
            assert_eq!(
                reasons.is_empty(),
                accepting.contains(&own),
                "{own} {fields:?} {reasons:?}"
            );
            assert_eq!(
                one.register("a", &record(fields)).await.is_ok(),
                reasons.is_empty()
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn broker_without_quorum_serves_what_it_knows_and_denies_nothing() {
    let [one] = cluster();
    let draft = record(&["id:int"]);
    one.register("a", &draft).await.unwrap();
    one.broker.is_cut_off.store(true, Relaxed);
    assert_eq!(one.register("a", &draft).await, Ok(1));
    assert!(one.calls().schema(SchemaKey::Id(SchemaId(1))).await.is_ok());
    for code in [
        code(one.calls().schema(SchemaKey::Id(SchemaId(2))).await),
        code(
            one.calls()
                .as_known()
                .version(&subject("b"), Which::Latest, false)
                .await,
        ),
        code(one.calls().list().await),
        code(one.register("a", &record(&["id:string"])).await),
    ] {
        assert_eq!(code, Some(ErrorCode::NotController));
    }
}

#[tokio::test(start_paused = true)]
async fn many_misses_share_few_catch_ups() {
    let [one] = cluster();
    let calls: Vec<_> = (0..100).map(|_| one.calls()).collect();
    let misses = join_all(calls.iter().map(|calls| calls.schema(SchemaKey::Id(SchemaId(7))))).await;
    assert!(
        misses
            .into_iter()
            .all(|miss| code(miss) == Some(ErrorCode::UnknownSchema))
    );
    assert!(one.broker.proposals.load(Relaxed) <= 2);
}

#[tokio::test(start_paused = true)]
async fn level_3_refuses_in_words_and_has_no_schemas() {
    let [one] = cluster_at(FeatureLevel(3));
    let refusal = one.register("a", &record(&[])).await.unwrap_err();
    assert!(
        refusal
            .message
            .starts_with("the schema registry needs feature level 4"),
        "{refusal}"
    );
    assert_eq!(
        code(one.calls().schema(SchemaKey::Id(SchemaId(1))).await),
        Some(ErrorCode::UnknownSchema)
    );
}

#[tokio::test(start_paused = true)]
async fn inlined_schema_finds_the_version_with_references() {
    let [one, two] = cluster();
    let money = r#"{"type":"fixed","name":"Money","size":8}"#;
    one.register(
        "money",
        &Draft {
            text: money.to_owned(),
            ..Draft::default()
        },
    )
    .await
    .unwrap();
    let mut referring = record(&["sum:Money"]);
    let inlined = Draft {
        text: referring.text.replace(r#""Money""#, money),
        ..Draft::default()
    };
    let (name, subject, version) = ("Money".to_owned(), subject("money"), SchemaVersion(0));
    referring.references.push(SchemaReference {
        name,
        subject,
        version,
    });
    assert_eq!(
        two.register("a", &referring).await,
        Ok(2),
        "although that broker lags"
    );
    assert_eq!(one.register("a", &inlined).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn rehearsal_takes_unregistered_references_and_changes_nothing() {
    let [one] = cluster();
    one.register("a", &record(&["sum:long"])).await.unwrap();
    let money = Draft {
        text: r#"{"type":"fixed","name":"Money","size":8}"#.to_owned(),
        ..Draft::default()
    };
    for (fields, expected) in [
        ("sum:Money", Some(ErrorCode::IncompatibleSchema)),
        (r#"tip:Money="""#, None),
    ] {
        let mut order = record(&[fields]);
        order.references.push(SchemaReference {
            name: "Money".to_owned(),
            subject: subject("money"),
            version: SchemaVersion(0),
        });
        let drafts = vec![(subject("money"), money.clone()), (subject("a"), order)];
        assert_eq!(code(one.calls().rehearse(drafts).await), expected);
    }
    assert_eq!(one.calls().last_id(), SchemaId(1));
}

#[tokio::test(start_paused = true)]
async fn import_keeps_a_schema_that_does_not_parse() {
    let [one] = cluster();
    let (name, broken) = (subject("a"), record(&["id:integer"]));
    let origin = Origin {
        id: SchemaId(9),
        guid: None,
        version: None,
        is_deleted: false,
        needs_mode: true,
    };
    assert_eq!(
        code(one.calls().import(&name, &broken, origin).await),
        Some(ErrorCode::SchemaChangeForbidden)
    );
    one.calls()
        .import(
            &name,
            &broken,
            Origin {
                needs_mode: false,
                ..origin
            },
        )
        .await
        .unwrap();
    let (_, stored) = one.calls().schema(SchemaKey::Id(origin.id)).await.unwrap();
    assert_eq!((&stored.text, stored.flaw.is_some()), (&broken.text, true));
    let refusal = one.register("a", &record(&["id:int"])).await.unwrap_err();
    assert!(refusal.message.contains("Version 1 does not parse"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn guid_is_the_md5_of_the_text() {
    let [one] = cluster();
    let draft = Draft {
        text: r#""string""#.to_owned(),
        ..Draft::default()
    };
    let stored = one.calls().register(&subject("a"), &draft).await.unwrap().version;
    assert_eq!(
        stored.content.guid.to_string(),
        "095d71cf-1255-6b9d-5e33-0ad575b3df5d"
    );
}

#[tokio::test(start_paused = true)]
async fn each_call_needs_its_own_right() {
    let [one] = cluster();
    let (name, known, new) = (subject("a"), record(&["id:int"]), record(&["id:long"]));
    one.register("a", &known).await.unwrap();
    one.register("b", &record(&[])).await.unwrap();
    let (reader, writer) = (
        one.calls_with(AclOperation::Read, "a"),
        one.calls_with(AclOperation::Write, "a"),
    );
    assert!(reader.register(&name, &known).await.is_ok() && writer.register(&name, &new).await.is_ok());
    assert_eq!(
        reader
            .list()
            .await
            .unwrap()
            .versions(None, "", (true, false))
            .count(),
        2
    );
    writer
        .configure(level("a", Compatibility::Backward), false)
        .await
        .unwrap();
    assert_eq!(
        writer.settings(Some(&name)).await.unwrap().0,
        SchemaSettings::default(),
        "it stores nothing"
    );
    let origin = Origin {
        id: SchemaId(9),
        guid: None,
        version: None,
        is_deleted: false,
        needs_mode: false,
    };
    for code in [
        code(reader.register(&name, &record(&["id:double"])).await),
        code(reader.schema(SchemaKey::Id(SchemaId(2))).await),
        code(reader.versions(&subject("b"), false).await),
        code(writer.configure(level("a", Compatibility::None), false).await),
        code(writer.delete(&name, None, false).await),
        code(writer.import(&name, &new, origin).await),
    ] {
        assert_eq!(code, Some(ErrorCode::TopicAuthorizationFailed));
    }
}
