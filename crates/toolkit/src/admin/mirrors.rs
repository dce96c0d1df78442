//! Mirrors, which copy another cluster's topics with their offsets.

use std::sync::LazyLock;
use std::time::Duration;

use tidelog_client::Result;
use tidelog_client::admin::v1;
use tidelog_client::admin::v1::alter_mirror_request::Edit;
use tidelog_types::limits::MIRROR_SILENCE_MS;
use tidelog_types::{TopicId, TopicName};

use super::{Tools, malformed};

/// Reads the parts of a mirror that may be missing.
pub trait MirrorExt {
    /// True if it has reported in the last 30 seconds.
    fn is_running(&self) -> bool;
    /// Returns its last report, or an empty one.
    fn report(&self) -> &v1::MirrorReport;
    /// Returns the last request to watch topics before their promotion, or an empty one.
    fn watch(&self) -> &v1::MirrorWatch;
}

impl MirrorExt for v1::Mirror {
    fn is_running(&self) -> bool {
        u128::from(self.silence_ms) <= MIRROR_SILENCE_MS as u128
    }

    fn report(&self) -> &v1::MirrorReport {
        static NONE: LazyLock<v1::MirrorReport> = LazyLock::new(Default::default);
        self.report.as_ref().unwrap_or(&NONE)
    }

    fn watch(&self) -> &v1::MirrorWatch {
        static NONE: LazyLock<v1::MirrorWatch> = LazyLock::new(Default::default);
        self.watch.as_ref().unwrap_or(&NONE)
    }
}

/// A topic that a mirror has created, with its name and ids checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorTopic {
    pub name: TopicName,
    pub topic_id: TopicId,
    pub source_topic_id: TopicId,
    pub partitions: u32,
    pub is_promoted: bool,
    /// The most offsets that the source deleted before they were copied.
    pub skipped: u64,
    /// The end up to which each partition was copied before the promotion.
    pub promoted_ends: Vec<u64>,
}

impl Tools<'_> {
    /// Changes a mirror, and returns it. `epoch` is that of the run that makes the change, or 0.
    pub async fn alter_mirror(self, name: &str, epoch: u64, edit: Edit) -> Result<v1::Mirror> {
        let is_report = matches!(edit, Edit::Report(_));
        let request = v1::AlterMirrorRequest {
            name: name.to_owned(),
            epoch,
            edit: Some(edit),
        };
        // `call` also refreshes the client's metadata, which a report does not change.
        let response = if is_report {
            self.insist(request).await
        } else {
            match self.call(request.clone()).await {
                Err(error) if error.is_outcome_unknown() => self.insist(request).await,
                outcome => outcome,
            }
        };
        Ok(response?.mirror.unwrap_or_default())
    }

    /// Lists all mirrors, and the topics that the mirror `topics_of` has created, by name.
    pub async fn list_mirrors(self, topics_of: Option<&str>) -> Result<(Vec<v1::Mirror>, Vec<MirrorTopic>)> {
        let mut topics = Vec::<MirrorTopic>::new();
        loop {
            let request = v1::ListMirrorsRequest {
                topics_of: topics_of.unwrap_or_default().to_owned(),
                after: topics.last().map_or_default(|last| last.name.to_string()),
            };
            let page = self.call_within(Duration::MAX, request).await?;
            for topic in page.topics {
                topics.push(checked(topic)?);
            }
            if !page.has_more_topics {
                return Ok((page.mirrors, topics));
            }
        }
    }
}

fn checked(topic: v1::MirrorTopic) -> Result<MirrorTopic> {
    let id = |bytes: &[u8]| TopicId::from_slice(bytes).ok_or_else(|| malformed("topic id"));
    Ok(MirrorTopic {
        name: topic.name.parse().map_err(|_| malformed("topic name"))?,
        topic_id: id(&topic.topic_id)?,
        source_topic_id: id(&topic.source_topic_id)?,
        partitions: topic.partitions,
        is_promoted: topic.promoted,
        skipped: topic.skipped,
        promoted_ends: topic.promoted_ends,
    })
}
