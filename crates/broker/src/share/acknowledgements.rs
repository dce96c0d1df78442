//! Sends the acknowledgements of many workers of a queue in one request, and so with one write.
//! Nothing waits for company: acknowledgements gather only while earlier ones are under way.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_share::command::Acknowledgement;
use tidelog_share::limits::{MAX_ACKNOWLEDGED_RECORDS, MAX_ACKNOWLEDGEMENTS};
use tidelog_share::{Reply, Request};
use tidelog_types::{QueueId, Refusal};
use tokio::sync::oneshot;

use super::calls::unexpected;
use super::coordinators::QueueCoordinators;

/// Maximum number of one queue's requests that are under way.
const MAX_IN_FLIGHT: usize = 2;
/// Time for which a request is repeated. It covers the election of a new coordinator.
const PATIENCE: Duration = Duration::from_secs(10);

/// The acknowledgements that failed, by index.
pub type Failures = Vec<(u32, Refusal)>;

/// The unsent acknowledgements of all queues. Cheap to clone.
#[derive(Clone)]
pub(super) struct Acknowledgements {
    coordinators: QueueCoordinators,
    lines: Arc<Mutex<HashMap<QueueId, Line>>>,
}

#[derive(Default)]
struct Line {
    unsent: VecDeque<Part>,
    in_flight: usize,
}

/// One caller's acknowledgements.
struct Part {
    all: Vec<Acknowledgement>,
    done: oneshot::Sender<Result<Failures, Refusal>>,
}

impl Acknowledgements {
    pub(super) fn new(coordinators: QueueCoordinators) -> Self {
        Self {
            coordinators,
            lines: Arc::default(),
        }
    }

    /// Queues acknowledgements at once. The future waits until they are replicated.
    pub(super) fn send(
        &self,
        queue: QueueId,
        all: Vec<Acknowledgement>,
    ) -> impl Future<Output = Result<Failures, Refusal>> + use<> {
        let (done, result) = oneshot::channel();
        let mut lines = self.lines.lock();
        let line = lines.entry(queue).or_default();
        line.unsent.push_back(Part { all, done });
        if line.in_flight < MAX_IN_FLIGHT {
            line.in_flight += 1;
            tokio::spawn(self.clone().drain(queue));
        }
        async { result.await.unwrap_or_else(|_| Err(unexpected())) }
    }

    async fn drain(self, queue: QueueId) {
        while let Some(parts) = self.take(queue) {
            let (mut all, mut callers) = (Vec::new(), Vec::new());
            for mut part in parts {
                let first = all.len() as u32;
                all.append(&mut part.all);
                callers.push((first..all.len() as u32, part.done));
            }
            let result = match self
                .coordinators
                .decide(queue, Request::Acknowledge(all), PATIENCE)
                .await
            {
                Ok(Reply::Acknowledged(failures)) => Ok(failures),
                other => other.and_then(|_| Err(unexpected())),
            };
            if let Err(error) = &result {
                self.fail_unsent(queue, error);
            }
            for (range, done) in callers {
                let own = |failures: &Failures| {
                    let own = failures.iter().filter(|(index, _)| range.contains(index));
                    own.map(|(index, why)| (index - range.start, why.clone()))
                        .collect()
                };
                let _ = done.send(result.as_ref().map(own).map_err(Clone::clone));
            }
        }
    }

    /// Takes as many parts as one request can carry. Returns `None` if there are none.
    fn take(&self, queue: QueueId) -> Option<Vec<Part>> {
        let mut lines = self.lines.lock();
        let line = lines.get_mut(&queue)?;
        let (mut parts, mut count, mut records) = (Vec::new(), 0, 0_u64);
        while let Some(part) = line.unsent.front() {
            count += part.all.len();
            records = part
                .all
                .iter()
                .fold(records, |sum, one| sum.saturating_add(one.span.count()));
            if !parts.is_empty() && (count > MAX_ACKNOWLEDGEMENTS || records > MAX_ACKNOWLEDGED_RECORDS) {
                break;
            }
            parts.extend(line.unsent.pop_front());
        }
        if !parts.is_empty() {
            return Some(parts);
        }
        line.in_flight -= 1;
        if line.in_flight == 0 {
            lines.remove(&queue);
        }
        None
    }

    /// Fails the acknowledgements that wait behind a failed request, so that an outage does not let
    /// them pile up.
    fn fail_unsent(&self, queue: QueueId, error: &Refusal) {
        if let Some(line) = self.lines.lock().get_mut(&queue) {
            for part in line.unsent.drain(..) {
                let _ = part.done.send(Err(error.clone()));
            }
        }
    }
}
