//! Features of Kafka that Tidelog lacks: a listing is empty, and a change is refused with a reason.

use anyhow::{Result, bail, ensure};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiKey, UpdateFeaturesRequest};
use tidelog_tests::kafka::KafkaClient;

/// Exercises one of these features' APIs in the given version.
pub(crate) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let (code, message, expected) = match key {
        ApiKey::UpdateFeatures => {
            let kept = client.call(version, &group_version(1)).await?;
            ensure!(
                kept.error_code == 0 && kept.results.len() == usize::from(version < 2),
                "{kept:?}"
            );
            let answer = client.call(version, &group_version(0)).await?;
            (answer.error_code, answer.error_message, (42, "feature"))
        }
        other => bail!("{other:?} is announced, and this test does not ask it"),
    };
    let message = message.unwrap_or_default();
    ensure!(
        code == expected.0 && message.contains(expected.1),
        "{key:?} {version}: {code} {message}"
    );
    Ok(())
}

fn group_version(level: i16) -> UpdateFeaturesRequest {
    let update = FeatureUpdateKey::default()
        .with_feature("group.version".into())
        .with_max_version_level(level);
    UpdateFeaturesRequest::default().with_feature_updates(vec![update])
}
