//! Frees a worker's locks on an operator's request.

use tidelog_cluster::level;
use tidelog_share::limits::STEP_ENTRIES;
use tidelog_share::{Reply, Request};
use tidelog_types::{GroupId, Refusal};

use super::{PATIENCE, QueueService, authorize_topics};
use crate::service::access::Operation;
use crate::service::audit::Deed;
use crate::service::{Caller, client_id};
use crate::share::calls::unexpected;

/// Maximum number of requests to the coordinator for one call.
const MAX_STEPS: usize = 50;

impl QueueService {
    /// Releases the messages that workers of this name hold, and returns their number.
    pub async fn free_locks(&self, caller: &Caller, name: &GroupId, worker: &str) -> Result<u64, Refusal> {
        let _turn = self.shared.reads.take(&caller.party(), 1).await;
        let (image, queue) = self.find(caller, Operation::Read, name)?;
        authorize_topics(caller, Operation::Read, &image, &queue)?;
        level::check_freeing_locks(&image)?;
        // A long name is cut like the worker's own.
        let worker = client_id(worker);
        // A worker that still runs gets records again, and must not be chased until they are dead.
        let report = self.report(&queue, PATIENCE).await?;
        let listed = report.workers.iter().find(|one| one.name == worker);
        let held = listed.map_or(u64::MAX, |one| one.acquired);
        let (request, mut freed) = (Request::FreeLocks(worker.clone()), 0);
        let line = caller.audit(
            Deed::new("worker's locks freed")
                .queue(name)
                .detail(format!("worker {worker}")),
        );
        for _ in 0..MAX_STEPS {
            let Reply::Changed(records) = self.decide(queue.id, request.clone()).await? else {
                return Err(unexpected());
            };
            freed += records;
            if records < STEP_ENTRIES as u64 || freed >= held {
                break;
            }
        }
        line.end_with(freed);
        Ok(freed)
    }
}
