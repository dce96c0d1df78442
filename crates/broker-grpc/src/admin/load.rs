//! Converts a broker's load and its history to protobuf messages.

use tidelog_broker::service::Caller;
use tidelog_broker::service::load::{GroupLoad, Histories, Load};
use tidelog_proto::v1;

use crate::page::Page;

/// Fills a page with topics, then with groups. Its token is `t` or `g`, and the last name.
pub(super) fn page(
    caller: &Caller,
    load: Load,
    request: v1::DescribeLoadRequest,
) -> v1::DescribeLoadResponse {
    let mut page = Page::of(request.page);
    let token = page.token().to_owned();
    let after_group = token.strip_prefix('g');
    let after_topic = token.strip_prefix('t').unwrap_or_default();
    let mut response = v1::DescribeLoadResponse {
        broker_id: load.broker.get(),
        groups_loading: load.groups.is_none(),
        may_describe_cluster: caller.may_describe_cluster(),
        down_since_ms: load
            .down_since_ms
            .into_iter()
            .map(|(id, ms)| (id.get(), ms))
            .collect(),
        ..Default::default()
    };
    let topics = load
        .topics
        .into_iter()
        .filter(|(name, _)| after_group.is_none() && name.as_str() > after_topic);
    let topics = topics.map(|(name, topic)| v1::TopicLoad {
        name: name.into(),
        size_bytes: topic.size_bytes,
        offsets: topic.offsets,
        records_per_second: topic.records_per_second,
    });
    let groups = load
        .groups
        .into_iter()
        .flatten()
        .filter(|group| group.summary.group.as_str() > after_group.unwrap_or_default());
    if page.fill(&mut response.topics, topics) {
        response.next_token = format!("t{}", response.topics.last().map_or("", |topic| &topic.name));
    } else if page.fill(&mut response.groups, groups.map(group)) {
        response.next_token = format!("g{}", response.groups.last().map_or("", |group| &group.group_id));
    }
    response
}

fn group(load: GroupLoad) -> v1::GroupLoad {
    let topics = load.topics.into_iter().map(|(topic, report)| v1::TopicLag {
        topic: topic.into(),
        lag: report.lag.lag,
        lost: report.lag.lost,
        beyond_end: report.lag.beyond_end,
        progress: Some(report.progress.into()),
    });
    v1::GroupLoad {
        group_id: load.summary.group.into(),
        state: load.summary.phase.name().to_owned(),
        members: load.summary.member_count as u32,
        topics: topics.collect(),
        grows_since_ms: load.growth.map(|(since_ms, _)| since_ms),
        growth_per_second: load.growth.map_or(0.0, |(_, rise)| rise),
    }
}

pub(super) fn history(history: Histories) -> v1::DescribeHistoryResponse {
    let series = |values| v1::Series { values };
    v1::DescribeHistoryResponse {
        last_ms: history.axis.last_ms,
        step_ms: history.axis.step_ms as u32,
        length: history.axis.length as u32,
        topics: history.topics.into_iter().map(series).collect(),
        groups: history.groups.into_iter().map(series).collect(),
        produced: Some(series(history.produced)),
        fetched: Some(series(history.fetched)),
    }
}
