//! Converts the requests to a coordinator.

use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::internal::v1::share_decide::Request as Wire;
use tidelog_proto::internal::v1::{self as peer, ShareOutcome, ShareRange, ShareRanges};
use tidelog_share::command::{Acknowledgement, Acquire, Credit, DeadAction, Outcome};
use tidelog_share::peek::{Peek, States};
use tidelog_share::{Grant, Request, SessionId};
use tidelog_types::LeaderEpoch;

use super::parts::{duration, ms, position_from, position_to, range_from, range_to};
use crate::coordinator::actors;
use crate::share::codec::{labels_from, labels_to};

fn list_to<T>(all: Vec<T>, convert: fn(T) -> ShareRange) -> ShareRanges {
    ShareRanges {
        ranges: all.into_iter().map(convert).collect(),
    }
}

fn list_from<T>(all: &ShareRanges, convert: fn(&ShareRange) -> Option<T>) -> Option<Vec<T>> {
    all.ranges.iter().map(convert).collect()
}

pub(super) fn to(request: Request) -> Wire {
    match request {
        Request::Acquire(acquire) => Wire::Acquire(peer::ShareAcquire {
            session: acquire.session.0,
            grant: acquire.grant.0,
            max_records: acquire.max_records,
            lock_ms: acquire.lock.map(ms),
            wait_ms: ms(acquire.wait),
            worker: acquire.worker.to_string(),
            only: acquire.only.map(|only| list_to(only, range_to)),
            catch_up: acquire.catch_up.map(|ends| list_to(ends, position_to)),
            actor: acquire.actor.as_deref().map(actors::encode),
            credit: acquire.credit.map(|one| peer::ShareCredit {
                records: one.records,
                includes_held: one.includes_held,
                priority: one.priority,
                is_amqp: one.is_amqp,
            }),
            keeps_key_together: acquire.keeps_key_together,
        }),
        Request::Acknowledge(all) => Wire::Acknowledge(peer::ShareAcknowledgements {
            all: all.into_iter().map(acknowledgement_to).collect(),
        }),
        Request::Resume { old, new, held } => Wire::Resume(peer::ShareResume {
            old: old.0,
            new: new.map(|session| session.0),
            held: held.into_iter().map(position_to).collect(),
        }),
        Request::Trimmed(partition, offset) => Wire::Trimmed(position_to((partition, offset))),
        Request::Purge(ends) => Wire::Purge(list_to(ends, position_to)),
        Request::PurgeWaiting(ends) => Wire::PurgeWaiting(list_to(ends, position_to)),
        Request::Close(ends) => Wire::Close(list_to(ends, position_to)),
        Request::SetStart(starts) => Wire::SetStart(list_to(starts, position_to)),
        Request::Dead(action, only) => Wire::Dead(peer::ShareDead {
            discard: action == DeadAction::Discard,
            only: only.map(|only| list_to(only, range_to)),
        }),
        Request::Reopen(records) => {
            Wire::Reopen(list_to(records, |(partition, offset, labels)| ShareRange {
                labels: labels_to(labels),
                ..position_to((partition, offset))
            }))
        }
        Request::Hold(partition, until) => Wire::Hold(position_to((partition, until))),
        Request::Describe => Wire::Describe(true),
        Request::History => Wire::History(true),
        Request::Peek(peek) => Wire::Peek(peer::SharePeek {
            from: Some(position_to((peek.partition, peek.from))),
            limit: peek.limit,
            available: peek.states.available,
            delayed: peek.states.delayed,
            acquired: peek.states.acquired,
        }),
        Request::CountRefused(copies) => Wire::CountRefused(copies),
        Request::FreeLocks(worker) => Wire::FreeLocks(worker.to_string()),
        Request::LogEnds(ends) => Wire::LogEnds(list_to(ends, position_to)),
        Request::Inspect(partition, offset) => Wire::Inspect(position_to((partition, offset))),
        Request::ListDead { from, limit } => Wire::ListDead(peer::ShareList {
            from: from.map(position_to),
            limit,
        }),
        Request::ListOpen { from, limit } => Wire::ListOpen(peer::ShareList {
            from: Some(position_to(from)),
            limit,
        }),
    }
}

pub(super) fn from(request: Wire) -> Option<Request> {
    Some(match request {
        Wire::Acquire(acquire) => Request::Acquire(acquire_from(acquire)?),
        Wire::Acknowledge(list) => {
            let all = list.all.into_iter().map(acknowledgement_from);
            Request::Acknowledge(all.collect::<Option<_>>()?)
        }
        Wire::Resume(resume) => Request::Resume {
            old: SessionId(resume.old),
            new: resume.new.map(SessionId),
            held: resume.held.iter().map(position_from).collect::<Option<_>>()?,
        },
        Wire::Trimmed(at) => {
            position_from(&at).map(|(partition, offset)| Request::Trimmed(partition, offset))?
        }
        Wire::Purge(ends) => Request::Purge(list_from(&ends, position_from)?),
        Wire::PurgeWaiting(ends) => Request::PurgeWaiting(list_from(&ends, position_from)?),
        Wire::Close(ends) => Request::Close(list_from(&ends, position_from)?),
        Wire::SetStart(starts) => Request::SetStart(list_from(&starts, position_from)?),
        Wire::Dead(dead) => {
            let action = if dead.discard {
                DeadAction::Discard
            } else {
                DeadAction::Redrive
            };
            match dead.only {
                Some(only) => Request::Dead(action, Some(list_from(&only, range_from)?)),
                None => Request::Dead(action, None),
            }
        }
        Wire::Reopen(records) => Request::Reopen(list_from(&records, |range| {
            let (partition, offset) = position_from(range)?;
            Some((partition, offset, labels_from(range.labels)))
        })?),
        Wire::Hold(at) => position_from(&at).map(|(partition, until)| Request::Hold(partition, until))?,
        Wire::Describe(_) => Request::Describe,
        Wire::History(_) => Request::History,
        Wire::Peek(peek) => {
            let (partition, from) = position_from(&peek.from?)?;
            let states = States {
                available: peek.available,
                delayed: peek.delayed,
                acquired: peek.acquired,
            };
            Request::Peek(Peek {
                partition,
                from,
                states,
                limit: peek.limit,
            })
        }
        Wire::CountRefused(copies) => Request::CountRefused(copies),
        Wire::FreeLocks(worker) => Request::FreeLocks(worker.into()),
        Wire::LogEnds(ends) => Request::LogEnds(list_from(&ends, position_from)?),
        Wire::Inspect(at) => {
            position_from(&at).map(|(partition, offset)| Request::Inspect(partition, offset))?
        }
        Wire::ListDead(list) => Request::ListDead {
            from: match list.from {
                Some(from) => Some(position_from(&from)?),
                None => None,
            },
            limit: list.limit,
        },
        Wire::ListOpen(list) => Request::ListOpen {
            from: position_from(&list.from?)?,
            limit: list.limit,
        },
    })
}

fn acquire_from(acquire: peer::ShareAcquire) -> Option<Acquire> {
    Some(Acquire {
        session: SessionId(acquire.session),
        grant: Grant(acquire.grant),
        max_records: acquire.max_records,
        lock: acquire.lock_ms.map(duration),
        wait: duration(acquire.wait_ms),
        worker: acquire.worker.into(),
        actor: actors::decode(acquire.actor).ok()?,
        credit: acquire.credit.map(|one| Credit {
            records: one.records,
            includes_held: one.includes_held,
            priority: one.priority,
            is_amqp: one.is_amqp,
        }),
        keeps_key_together: acquire.keeps_key_together,
        only: match acquire.only {
            Some(only) => Some(list_from(&only, range_from)?),
            None => None,
        },
        catch_up: match acquire.catch_up {
            Some(ends) => Some(list_from(&ends, position_from)?),
            None => None,
        },
    })
}

fn acknowledgement_to(one: Acknowledgement) -> peer::ShareAcknowledgement {
    let (is_requeue, is_deletion) = (one.outcome == Outcome::Requeue, one.outcome == Outcome::Delete);
    let (outcome, time, reason) = match one.outcome {
        Outcome::Accept | Outcome::Delete => (ShareOutcome::Accept, None, None),
        Outcome::Release { delay, reason } => (ShareOutcome::Release, delay, reason),
        Outcome::Requeue => (ShareOutcome::Release, Some(Duration::ZERO), None),
        Outcome::Reject { reason } => (ShareOutcome::Reject, None, reason),
        Outcome::Renew { lock } => (ShareOutcome::Renew, lock, None),
        Outcome::Unused => (ShareOutcome::Unused, None, None),
        Outcome::Unread => (ShareOutcome::Unread, None, None),
        Outcome::Missing => (ShareOutcome::Missing, None, None),
    };
    peer::ShareAcknowledgement {
        range: Some(range_to((one.partition, one.span))),
        grant: one.grant.0,
        epoch: one.epoch.0,
        outcome: outcome.into(),
        is_requeue,
        is_deletion,
        duration_ms: time.map(ms),
        reason: reason.as_deref().map(Into::into),
    }
}

fn acknowledgement_from(one: peer::ShareAcknowledgement) -> Option<Acknowledgement> {
    let (kind, time) = (one.outcome(), one.duration_ms.map(duration));
    let (partition, span) = range_from(&one.range?)?;
    let reason = one.reason.map(Arc::from);
    Some(Acknowledgement {
        partition,
        span,
        grant: Grant(one.grant),
        epoch: LeaderEpoch(one.epoch),
        outcome: match kind {
            ShareOutcome::Unspecified => return None,
            ShareOutcome::Accept if one.is_deletion => Outcome::Delete,
            ShareOutcome::Accept => Outcome::Accept,
            ShareOutcome::Release if one.is_requeue => Outcome::Requeue,
            ShareOutcome::Release => Outcome::Release { delay: time, reason },
            ShareOutcome::Reject => Outcome::Reject { reason },
            ShareOutcome::Renew => Outcome::Renew { lock: time },
            ShareOutcome::Unused => Outcome::Unused,
            ShareOutcome::Unread => Outcome::Unread,
            ShareOutcome::Missing => Outcome::Missing,
        },
    })
}
