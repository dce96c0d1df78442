//! Admin.DescribeLoad, Admin.DescribeHistory, and the connections in Admin.DescribeBroker.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::v1;

use super::unary;
use crate::admin_types::load::{BrokerLoad, GroupLoad, HistoryQuery, LoadHistory, TopicLag, TopicLoad};
use crate::connection::Channel;
use crate::error::Result;

/// Fetches all pages of a broker's load, or `only` that of one group. Each has the timeout.
pub(crate) async fn load(channel: Channel, only: Option<&str>, timeout: Duration) -> Result<BrokerLoad> {
    let (mut load, mut token) = (BrokerLoad::default(), String::new());
    loop {
        let page = Some(v1::PageRequest { size: 0, token });
        let group_id = only.map(str::to_owned);
        let response = unary(
            channel.clone(),
            v1::DescribeLoadRequest { group_id, page },
            timeout,
        )
        .await?;
        load.broker_id = response.broker_id;
        load.groups_loading |= response.groups_loading;
        load.may_describe_cluster = response.may_describe_cluster;
        load.down_since_ms.extend(response.down_since_ms);
        load.topics
            .extend(response.topics.into_iter().map(|topic| TopicLoad {
                name: topic.name,
                size_bytes: topic.size_bytes,
                offsets: topic.offsets,
                records_per_second: topic.records_per_second,
            }));
        load.groups.extend(response.groups.into_iter().map(group));
        token = response.next_token;
        if token.is_empty() {
            return Ok(load);
        }
    }
}

fn group(group: v1::GroupLoad) -> GroupLoad {
    let lag = |one: v1::TopicLag| TopicLag {
        topic: one.topic,
        lag: one.lag,
        lost: one.lost,
        beyond_end: one.beyond_end,
        progress: one.progress.unwrap_or_default().into(),
    };
    GroupLoad {
        group_id: group.group_id,
        state: group.state,
        members: group.members,
        topics: group.topics.into_iter().map(lag).collect(),
        grows_since_ms: group.grows_since_ms,
        growth_per_second: group.growth_per_second,
    }
}

pub(crate) async fn listeners(channel: Channel, timeout: Duration) -> Result<BTreeMap<String, u64>> {
    Ok(unary(channel, v1::DescribeBrokerRequest {}, timeout)
        .await?
        .listener_connections)
}

pub(crate) async fn history(channel: Channel, query: HistoryQuery, timeout: Duration) -> Result<LoadHistory> {
    let HistoryQuery { day, topics, groups } = query;
    let response = unary(
        channel,
        v1::DescribeHistoryRequest { day, topics, groups },
        timeout,
    )
    .await?;
    let values = |all: Vec<v1::Series>| all.into_iter().map(|series| series.values).collect();
    Ok(LoadHistory {
        last_ms: response.last_ms,
        step: Duration::from_millis(response.step_ms.into()),
        length: response.length as usize,
        topics: values(response.topics),
        groups: values(response.groups),
        produced: response.produced.unwrap_or_default().values,
        fetched: response.fetched.unwrap_or_default().values,
    })
}
