//! InitProducer: gives an idempotent producer a new id, or the next epoch of its current id.

use std::time::Duration;

use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_types::{ErrorCode, ProducerEpoch, ProducerId, ProducerIdentity, Refusal};

use super::LogService;
use super::producer_ids::UNSET_ID;
use crate::service::Caller;

/// Maximum time for reserving a block of ids. The caller's timeout may be shorter.
pub const TIMEOUT: Duration = Duration::from_secs(10);

impl LogService {
    /// Bumps the epoch of the producer `current`. Allocates a new producer id instead if `current`
    /// has no id or has used up its epochs. Any broker can handle this request. Takes at most
    /// `within`, capped at [`TIMEOUT`].
    pub async fn init_producer(
        &self,
        caller: &Caller,
        current: Option<ProducerIdentity>,
        within: Duration,
    ) -> Result<ProducerIdentity, Refusal> {
        caller.authorize_producer_id()?;
        let shared = &self.shared;
        if let Some(current) = current
            && let Some(raised) = raised(current, shared.metadata.image().next_producer_id.0)?
        {
            tracing::debug!(%caller, id = %raised.id, epoch = %raised.epoch, "bumped a producer's epoch");
            return Ok(raised);
        }
        let id = self.new_producer_id(within).await?;
        tracing::debug!(%caller, %id, "assigned a new producer id");
        Ok(ProducerIdentity {
            id,
            epoch: ProducerEpoch(0),
        })
    }

    /// Returns a producer id that was never used.
    pub(in crate::service) async fn new_producer_id(&self, within: Duration) -> Result<ProducerId, Refusal> {
        let shared = &self.shared;
        // A former metadata leader with a hanging disk would keep each caller until its timeout.
        let Some(epoch) = shared
            .replicas
            .broker_epoch()
            .filter(|_| !shared.replicas.is_fenced())
        else {
            let text = "this broker is not registered with the cluster yet";
            return Err(
                Refusal::new(ErrorCode::LeaderNotAvailable, text).with_advice("retry, or use another broker")
            );
        };
        let broker = BrokerIncarnation {
            broker: shared.replicas.local(),
            epoch,
        };
        shared.producer_ids.next(broker, within.min(TIMEOUT)).await
    }
}

/// Returns `current` with its epoch bumped. Returns `None` if its epochs are used up or its id is
/// [unset](UNSET_ID).
///
/// Bumping an epoch needs no consensus, because partitions fence the old epoch when they see the
/// new one (KIP-360). `next_unallocated` is the lowest id that has not been allocated, as far as
/// this broker knows. That id and higher ones are refused, because they will be given to other
/// producers.
fn raised(
    current: ProducerIdentity,
    next_unallocated: ProducerId,
) -> Result<Option<ProducerIdentity>, Refusal> {
    let ProducerIdentity { id, epoch } = current;
    if id == UNSET_ID {
        return Ok(None);
    }
    if id >= next_unallocated {
        let text = format!("producer id {id} is unknown to this broker");
        return Err(Refusal::new(ErrorCode::UnknownProducerId, text)
            .with_advice("send the request without an id to get a new one"));
    }
    let next = epoch.0.checked_add(1).filter(|next| i16::try_from(*next).is_ok());
    Ok(next.map(|next| ProducerIdentity {
        id,
        epoch: ProducerEpoch(next),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raise(id: u64, epoch: u16) -> Result<Option<(u64, u16)>, ErrorCode> {
        let current = ProducerIdentity {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        };
        match raised(current, ProducerId(1000)) {
            Ok(raised) => Ok(raised.map(|raised| (raised.id.0, raised.epoch.0))),
            Err(error) => Err(error.code),
        }
    }

    #[test]
    fn epoch_is_raised_only_for_allocated_ids() {
        assert_eq!(raise(1, 0), Ok(Some((1, 1))));
        assert_eq!(raise(999, 32_766), Ok(Some((999, 32_767))));
        // The epochs are exhausted, so a new id is needed.
        assert_eq!(raise(999, 32_767), Ok(None));
        // A client without an id sends id 0.
        assert_eq!(raise(0, 0), Ok(None));
        for id in [1000, i64::MAX as u64, 1 << 63, u64::MAX] {
            assert_eq!(raise(id, 0), Err(ErrorCode::UnknownProducerId), "{id}");
        }
    }
}
