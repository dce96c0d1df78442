//! Adds up the brokers' histories. The part of a broker that is down or has restarted is missing.

use futures::future::join_all;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{DescribeHistoryRequest, DescribeHistoryResponse};
use tidelog_client::admin::{Route, v1};

use crate::snapshot::{BROKER_TIMEOUT, Snapshot};

/// Number of values that a small chart in a list has for each of its points.
const VALUES_PER_POINT: usize = 6;

/// The histories of the brokers that answered.
pub(crate) struct Histories(Vec<DescribeHistoryResponse>);

/// Values at equal distances, oldest first.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Series {
    /// The time of the last value, in milliseconds since 1970.
    last: i64,
    step_ms: i64,
    values: Vec<f64>,
}

impl Histories {
    pub(crate) async fn fetch(admin: &Admin, snapshot: &Snapshot, query: DescribeHistoryRequest) -> Self {
        Self::of_brokers(admin, snapshot, None, query).await
    }

    /// Asks `only` one broker, or all.
    pub(crate) async fn of_brokers(
        admin: &Admin,
        snapshot: &Snapshot,
        only: Option<u32>,
        query: DescribeHistoryRequest,
    ) -> Self {
        let admin = admin.clone().timeout(BROKER_TIMEOUT);
        let brokers = snapshot
            .cluster
            .brokers
            .iter()
            .filter(|broker| only.is_none_or(|id| id == broker.broker_id));
        let responsive =
            brokers.filter(|broker| broker.alive && !snapshot.brokers_missing.contains(&broker.broker_id));
        let asking = responsive.map(|broker| {
            tokio::time::timeout(
                BROKER_TIMEOUT,
                admin.call(Route::Broker(&broker.address), query.clone()),
            )
        });
        Self(
            join_all(asking)
                .await
                .into_iter()
                .flatten()
                .flatten()
                .filter(|history| history.length > 0)
                .collect(),
        )
    }

    /// Returns the lag of one group, or the backlog of one queue.
    pub(crate) async fn lag(admin: &Admin, snapshot: &Snapshot, name: String, day: bool) -> Series {
        let query = DescribeHistoryRequest {
            day,
            topics: Vec::new(),
            groups: vec![name],
        };
        let all = Self::fetch(admin, snapshot, query).await;
        let lengths: Vec<_> = all.0.iter().map(|history| history.length as usize).collect();
        all.sum(|history| history.groups.first())
            .measured(&lengths, snapshot.cluster.brokers.len())
    }

    /// Returns the sum of one series over the brokers.
    pub(crate) fn sum(&self, pick: impl Fn(&DescribeHistoryResponse) -> Option<&v1::Series>) -> Series {
        let step_ms = self.0.first().map_or(30_000, |first| first.step_ms.max(1).into());
        let parts = self.0.iter().map(|history| {
            (
                history.last_ms,
                history.length as usize,
                pick(history).map_or(&[][..], |series| &series.values),
            )
        });
        sum(step_ms, &parts.collect::<Vec<_>>())
    }
}

/// Each part has the time of its last value, its length, and its values unless all are 0.
fn sum(step_ms: i64, parts: &[(i64, usize, &[f32])]) -> Series {
    // A broker may not have taken its newest sample yet, and the sum would dip.
    let newest = parts.iter().map(|(last, ..)| *last).max().unwrap_or_default();
    let last = parts
        .iter()
        .map(|(last, ..)| *last)
        .filter(|last| *last >= newest - step_ms)
        .min()
        .unwrap_or_default();
    let ahead = |of: i64| (of - last) / step_ms;
    let length = parts
        .iter()
        .map(|(own, length, _)| (*length as i64 - ahead(*own)).clamp(0, 120))
        .max()
        .unwrap_or_default();
    let value = |back: i64| {
        let own = |(own, _, values): &(i64, usize, &[f32])| {
            values
                .iter()
                .nth_back(usize::try_from(back + ahead(*own)).ok()?)
                .copied()
        };
        tenths(parts.iter().filter_map(own).map(f64::from).sum())
    };
    Series {
        last,
        step_ms,
        values: (0..length).rev().map(value).collect(),
    }
}

/// Rounds to one decimal, which keeps the JSON short.
pub(crate) fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0 + 0.0
}

impl Series {
    /// Drops the zeros at the start if a broker is absent or has a shorter history. That broker may
    /// have held the real values.
    fn measured(mut self, lengths: &[usize], brokers: usize) -> Self {
        if lengths
            .iter()
            .filter(|length| *length + 1 >= self.values.len())
            .count()
            < brokers
        {
            self.values = self
                .values
                .into_iter()
                .skip_while(|value| *value == 0.0)
                .collect();
        }
        self
    }

    /// Returns few means, for a small chart, or nothing if all are 0.
    pub(crate) fn outline(&self) -> Vec<f64> {
        if self.values.iter().all(|value| *value == 0.0) {
            return Vec::new();
        }
        let chunks = self.values.rchunks(VALUES_PER_POINT).rev();
        chunks
            .map(|chunk| tenths(chunk.iter().sum::<f64>() / chunk.len() as f64))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_history_is_not_shown_as_zero() {
        let values = |lengths: &[usize]| {
            sum(10, &[(50, 4, &[0.0, 0.0, 7.0, 0.0])])
                .measured(lengths, 2)
                .values
        };
        assert_eq!(values(&[4, 3]), [0.0, 0.0, 7.0, 0.0]);
        assert_eq!(values(&[4, 1]), [7.0, 0.0]);
        assert_eq!(values(&[4]), [7.0, 0.0]);
    }

    #[test]
    fn parts_are_added_at_equal_times() {
        let parts: [(i64, usize, &[f32]); 3] = [(50, 3, &[1.0, 2.0, 4.0]), (40, 1, &[10.0]), (50, 4, &[])];
        assert_eq!(
            sum(10, &parts),
            Series {
                last: 40,
                step_ms: 10,
                values: vec![0.0, 1.0, 12.0]
            }
        );
        assert!(sum(10, &[]).values.is_empty());
    }
}
