//! Tries each operation on the store.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tidelog_archive::objects::{BucketError, FailureKind};
use uuid::Uuid;

use crate::names::CHECKS;
use crate::status::Operation;
use crate::store::{Lane, Store};

/// Age at which the object of an interrupted check is deleted.
const ABANDONED_AFTER_MS: i64 = 3_600_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckStep {
    pub operation: Operation,
    pub took: Duration,
    pub error: Option<BucketError>,
}

pub(crate) async fn check(store: &Store) -> Vec<CheckStep> {
    let id = Uuid::new_v4();
    let (path, contents) = (format!("{CHECKS}/{id}"), Bytes::from(id.as_bytes().repeat(64)));
    let require = |holds: bool, operation, fault: &str| {
        holds.then_some(()).ok_or_else(|| {
            store.explain(
                operation,
                &path,
                BucketError::new(FailureKind::Unavailable, fault),
            )
        })
    };
    let write = step(Operation::Write, store.put(&path, vec![contents.clone()])).await;
    if write.error.is_some() {
        return vec![write];
    }
    let read = step(Operation::Read, async {
        let found = store.read(Lane::ReadBack, &path, 100, vec![500]).await?;
        require(
            found[0] == contents[100..600],
            Operation::Read,
            "the store returned other bytes than were written",
        )
    })
    .await;
    let mut doomed = vec![path.clone()];
    let list = step(Operation::List, async {
        let mut items = Vec::new();
        store.list(CHECKS, &mut |item| items.push(item)).await?;
        let now_ms = items
            .iter()
            .find(|item| item.path == path)
            .map(|item| item.written_ms);
        for item in items {
            let is_ours = item
                .path
                .split_once('/')
                .is_some_and(|(_, name)| Uuid::try_parse(name).is_ok());
            if is_ours && Some(item.written_ms.saturating_add(ABANDONED_AFTER_MS)) < now_ms {
                doomed.push(item.path);
            }
        }
        require(
            now_ms.is_some(),
            Operation::List,
            "the listing lacks a new object; use a store with consistent listings",
        )
    })
    .await;
    let delete = step(Operation::Delete, async {
        store.delete(doomed).await?;
        require(
            store.get(&path).await.is_err(),
            Operation::Delete,
            "the object is still readable after its deletion",
        )
    })
    .await;
    vec![write, read, list, delete]
}

async fn step(operation: Operation, work: impl Future<Output = Result<(), BucketError>>) -> CheckStep {
    let began = Instant::now();
    let error = work.await.err();
    CheckStep {
        operation,
        took: began.elapsed(),
        error,
    }
}
