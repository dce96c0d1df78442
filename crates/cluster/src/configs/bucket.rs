//! The topic configs that take effect only in a cluster with a bucket.

use super::{EffectiveConfig, TopicConfigs, WITHOUT_EFFECT};

pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub const REMOTE_LOG_COPY_DISABLE: &str = "remote.log.copy.disable";
pub const REMOTE_LOG_DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
const LOCAL_RETENTION_MS: &str = "local.retention.ms";
const SEGMENT_BYTES: &str = "segment.bytes";
const SEGMENT_MS: &str = "segment.ms";

/// The configs that are listed even while they have their defaults.
const ALWAYS_LISTED: [&str; 5] = [
    LOCAL_RETENTION_BYTES,
    LOCAL_RETENTION_MS,
    REMOTE_LOG_COPY_DISABLE,
    REMOTE_LOG_DELETE_ON_DISABLE,
    REMOTE_STORAGE_ENABLE,
];

/// True if the config takes effect with a bucket, although it has none without.
pub fn needs_bucket(name: &str) -> bool {
    ALWAYS_LISTED.contains(&name) || [SEGMENT_BYTES, SEGMENT_MS].contains(&name)
}

/// Adds the defaults of a cluster with a bucket to a topic's effective configs.
pub fn add_bucket_defaults(configs: &mut Vec<EffectiveConfig>) {
    configs.retain(|config| !(config.is_default && ALWAYS_LISTED.contains(&config.name)));
    for &(name, default) in WITHOUT_EFFECT {
        if ALWAYS_LISTED.contains(&name) && configs.iter().all(|config| config.name != name) {
            let value = if name == REMOTE_STORAGE_ENABLE {
                "true"
            } else {
                default
            };
            configs.push(EffectiveConfig {
                name,
                value: value.to_owned(),
                is_default: true,
            });
        }
    }
}

impl TopicConfigs {
    /// True unless the topic has opted out of the bucket.
    pub fn uses_bucket(&self) -> bool {
        self.flag(REMOTE_STORAGE_ENABLE).unwrap_or(true)
    }

    /// True if new records are uploaded.
    pub fn copies_to_bucket(&self) -> bool {
        self.uses_bucket() && self.flag(REMOTE_LOG_COPY_DISABLE) != Some(true)
    }

    /// True if opting out may delete the records that only the bucket has.
    pub fn deletes_on_disable(&self) -> bool {
        self.flag(REMOTE_LOG_DELETE_ON_DISABLE) == Some(true)
    }

    /// Age at which an archived record leaves the disks. `None` keeps it while there is room.
    pub fn local_retention_ms(&self) -> Option<i64> {
        self.chosen_limit(LOCAL_RETENTION_MS)
    }

    /// Size of a local log above which its archived records leave the disks.
    pub fn local_retention_bytes(&self) -> Option<u64> {
        self.chosen_limit(LOCAL_RETENTION_BYTES).map(i64::unsigned_abs)
    }

    pub fn segment_bytes(&self) -> Option<u64> {
        self.chosen_limit(SEGMENT_BYTES).map(i64::unsigned_abs)
    }

    pub fn segment_ms(&self) -> Option<i64> {
        self.chosen_limit(SEGMENT_MS)
    }

    fn flag(&self, key: &str) -> Option<bool> {
        self.set.get(key)?.parse().ok()
    }

    fn chosen_limit(&self, key: &str) -> Option<i64> {
        self.set.get(key)?.parse().ok().filter(|limit| *limit >= 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_is_listed_as_tiered_unless_it_opts_out() {
        for (name, value, shown) in [
            (LOCAL_RETENTION_MS, "-2", "true"),
            (REMOTE_STORAGE_ENABLE, "false", "false"),
        ] {
            let configs = TopicConfigs::trusted([(name.to_owned(), value.to_owned())].into());
            assert_eq!(configs.copies_to_bucket().to_string(), shown);
            assert_eq!(configs.local_retention_ms(), None);
            for mut listed in [configs.effective(3), configs.effective_for_kafka(3)] {
                add_bucket_defaults(&mut listed);
                listed.retain(|config| config.name == REMOTE_STORAGE_ENABLE);
                assert_eq!((listed.len(), listed[0].value.as_str()), (1, shown));
            }
        }
    }
}
