//! The settings of a new queue.

use std::collections::BTreeMap;

use tidelog_types::setting::queue::DEAD_LETTER_TOPIC;

/// A queue to create. If its topics have records already, `share.auto.offset.reset` must say
/// whether it gets them: `earliest` or `latest`.
///
/// ```
/// use tidelog_client::NewQueue;
///
/// let queue = NewQueue::new("payment", ["orders"])
///     .config("share.delivery.count.limit", "3")
///     .dead_letters("payment-dead");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewQueue {
    pub(crate) name: String,
    pub(crate) topics: Vec<String>,
    pub(crate) configs: BTreeMap<String, String>,
    pub(crate) creates_dead_letters: bool,
}

impl NewQueue {
    /// Creates the settings for a queue on up to 100 existing topics. Without any, it works like
    /// [`with_own_topic`](Self::with_own_topic).
    pub fn new<S: Into<String>>(name: impl Into<String>, topics: impl IntoIterator<Item = S>) -> Self {
        Self {
            name: name.into(),
            topics: topics.into_iter().map(Into::into).collect(),
            configs: BTreeMap::new(),
            creates_dead_letters: false,
        }
    }

    /// Creates the settings for a job queue. It reads the topic of its own name, which is created
    /// with it if that is missing.
    pub fn with_own_topic(name: impl Into<String>) -> Self {
        Self::new(name, Vec::<String>::new())
    }

    /// Adds a config, by its name in `docs/using/queues.md`.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }

    /// Copies dead records to `topic`. That topic and a queue of its name are created if they are
    /// missing.
    #[must_use]
    pub fn dead_letters(mut self, topic: impl Into<String>) -> Self {
        self.creates_dead_letters = true;
        self.config(DEAD_LETTER_TOPIC, topic)
    }
}
