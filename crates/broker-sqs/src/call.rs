//! The context of one action.

use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::queues::QueueService;
use tidelog_broker::service::{Caller, Services};
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::queue::QueueImage;
use tidelog_sqs::limits::QUOTED;
use tidelog_sqs::{Error, ErrorKind, names};
use tidelog_types::{ErrorCode, GroupId};

use crate::errors::refused;

/// Time limit of a change of the metadata. It is below the 30 s for which SDKs wait at least.
pub(crate) const CHANGE_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SqsSettings {
    /// True if the operator vouches for that. Queues may then have SqsManagedSseEnabled.
    pub disks_are_encrypted: bool,
}

pub(crate) struct Call<'a> {
    pub(crate) services: &'a Services,
    pub(crate) settings: SqsSettings,
    pub(crate) caller: Caller,
    /// The scheme and host by which the client came, such as `http://localhost:9324`.
    pub(crate) endpoint: String,
    /// The region that the client has signed for.
    pub(crate) region: &'a str,
}

/// A queue, with the metadata in which it was found.
pub(crate) struct Queue {
    pub(crate) image: Arc<ClusterImage>,
    pub(crate) own: Arc<QueueImage>,
}

impl Queue {
    pub(crate) fn name(&self) -> &GroupId {
        &self.own.name
    }

    pub(crate) fn is_fifo(&self) -> bool {
        names::is_fifo(self.name().as_str())
    }

    pub(crate) fn check_order(&self) -> Result<(), Error> {
        if self.is_fifo() && !self.own.settings.ranking.orders_by_key {
            return Err(Error::invalid(format!(
                "queue \"{}\" is named like a FIFO queue, but keeps no order; set its config share.order=key",
                self.name()
            )));
        }
        Ok(())
    }

    /// Returns the queue's topic, if it has exactly one.
    pub(crate) fn topic(&self) -> Option<&Arc<TopicImage>> {
        match self.own.topics[..] {
            [only] => self.image.topic(only.id),
            _ => None,
        }
    }
}

impl Call<'_> {
    pub(crate) fn queues(&self) -> &QueueService {
        &self.services.queues
    }

    /// Finds a queue on which the caller is about to perform this operation.
    pub(crate) fn find(&self, operation: Operation, name: &str) -> Result<Queue, Error> {
        let name = name.parse().map_err(|_| {
            let text = format!("queue \"{name:.QUOTED$}\" does not exist; check the name");
            Error::new(ErrorKind::QueueDoesNotExist, text)
        })?;
        let (image, own) = self
            .queues()
            .find(&self.caller, operation, &name)
            .map_err(refused)?;
        own.check_alive(ErrorCode::GroupIdNotFound).map_err(refused)?;
        Ok(Queue { image, own })
    }

    /// Finds a queue that a parameter names by its ARN. A missing one gets an error of this kind.
    pub(crate) fn find_named(&self, name: &str, missing: ErrorKind) -> Result<Queue, Error> {
        self.find(Operation::Describe, name)
            .map_err(|error| match error.kind {
                ErrorKind::QueueDoesNotExist => Error::new(missing, error.message),
                _ => error,
            })
    }

    pub(crate) fn url(&self, queue: &str) -> String {
        names::url(&self.endpoint, queue)
    }

    pub(crate) fn arn(&self, queue: &str) -> String {
        names::arn(self.region, queue)
    }
}
