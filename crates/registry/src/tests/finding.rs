use tidelog_types::SchemaFormat;

use super::rig::{cluster, record, subject};
use crate::Draft;

#[tokio::test(start_paused = true)]
async fn every_call_finds_a_version_in_another_spelling() {
    let [one, two] = cluster();
    let (name, sent) = (subject("a"), record(&["id:int"]));
    let file = Draft {
        text: sent.text.replace(r#""int""#, r#""int","aliases":[]"#),
        ..Draft::default()
    };
    one.register("a", &file).await.unwrap();
    one.register("a", &record(&["id:long"])).await.unwrap();
    assert_eq!(two.calls().look_up(&name, &sent, false).await.unwrap().id.0, 1);
    assert_eq!(one.register("a", &sent).await, Ok(1));
    assert_eq!(one.calls().check(&name, &sent, None).await, Ok(Vec::new()));
    assert!(
        !one.calls()
            .rehearse(vec![(name, sent)])
            .await
            .unwrap()
            .unwrap()
            .is_new
    );
}

#[tokio::test(start_paused = true)]
async fn descriptor_finds_its_file_unless_a_record_could_be_misread() {
    let entry = "repeated AEntry a = 1;
        message AEntry { option map_entry = true; bool key = 1; bool value = 2; }";
    for (name, nested, is_found) in [
        ("a-value", "message X {}", true),
        ("a-value", "message X {} message Y {}", false),
        ("common.proto", "message X {} message Y {}", true),
    ] {
        let [one] = cluster();
        let [file, sent] = ["map<bool, bool> a = 1;", entry].map(|map| Draft {
            format: SchemaFormat::Protobuf,
            text: format!(r#"syntax = "proto3"; message M {{ {map} {nested} }}"#),
            ..Draft::default()
        });
        one.register(name, &file).await.unwrap();
        assert_eq!(
            one.calls().look_up(&subject(name), &sent, false).await.is_ok(),
            is_found
        );
        assert_eq!(one.register(name, &sent).await, Ok(2));
    }
}
