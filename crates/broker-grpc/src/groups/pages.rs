//! Pagination of group descriptions and offsets, which for a large group do not fit in one
//! response.

use tidelog_broker::service::groups::GroupOffsets;
use tidelog_group::{GroupDescription, NamedOffset};
use tidelog_proto::v1;
use tidelog_types::{Refusal, TopicPartition};

use super::convert;
use crate::page::Page;
use crate::refusals::invalid_token;

/// The last entry of the previous page. Members sort before offsets.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Last {
    Nothing,
    Member(String),
    Offset(TopicPartition),
}

impl Last {
    fn of(token: &str) -> Result<Self, Refusal> {
        let parsed = match token.split_once('/') {
            None => token.is_empty().then_some(Self::Nothing),
            Some(("member", member)) => Some(Self::Member(member.to_owned())),
            Some(("offset", partition)) => partition.rsplit_once('/').and_then(|(topic, partition)| {
                Some(Self::Offset(TopicPartition {
                    topic: topic.parse().ok()?,
                    partition: tidelog_types::PartitionIndex(partition.parse().ok()?),
                }))
            }),
            Some(_) => None,
        };
        parsed.ok_or_else(invalid_token)
    }

    fn token(members: &[v1::GroupMember], offsets: &[v1::CommittedOffset]) -> String {
        match (members.last(), offsets.last()) {
            (_, Some(offset)) => format!("offset/{}/{}", offset.topic, offset.partition),
            (Some(member), None) => format!("member/{}", member.member_id),
            (None, None) => String::new(),
        }
    }
}

/// Returns the requested page of a group's offsets.
pub(super) fn offsets(
    offsets: GroupOffsets,
    topics: &tidelog_group::Topics,
    page: Option<v1::PageRequest>,
) -> Result<v1::OffsetsResponse, Refusal> {
    let mut page = Page::of(page);
    let last = Last::of(page.token())?;
    let mut response = v1::OffsetsResponse::default();
    if last == Last::Nothing {
        response.from_log_start = convert::by_topic(&offsets.from_log_start, topics);
    }
    if page.fill(&mut response.offsets, after(offsets.committed, &last)) {
        response.next_token = Last::token(&[], &response.offsets);
    }
    Ok(response)
}

/// Returns the requested page of a group's members and offsets. Every page repeats the group-level
/// fields, such as the state.
pub(super) fn description(
    group: &str,
    mut description: GroupDescription,
    topics: &tidelog_group::Topics,
    page: Option<v1::PageRequest>,
) -> Result<v1::DescribeGroupResponse, Refusal> {
    let mut page = Page::of(page);
    let last = Last::of(page.token())?;
    let members = std::mem::take(&mut description.members);
    let offsets = std::mem::take(&mut description.offsets);
    let mut response = convert::description(group, &description);
    if last == Last::Nothing {
        response.uncommitted = convert::by_topic(&description.uncommitted, topics);
    }
    let members = members
        .iter()
        .filter(|member| Last::Member(member.member.to_string()) > last)
        .map(|member| convert::group_member(member, topics));
    let more =
        page.fill(&mut response.members, members) || page.fill(&mut response.offsets, after(offsets, &last));
    if more {
        response.next_token = Last::token(&response.members, &response.offsets);
    }
    Ok(response)
}

/// Returns the offsets after `last`, sorted by topic and partition.
fn after(mut offsets: Vec<NamedOffset>, last: &Last) -> impl Iterator<Item = v1::CommittedOffset> {
    offsets.retain(|offset| Last::Offset(offset.partition.clone()) > *last);
    offsets.sort_unstable_by(|a, b| a.partition.cmp(&b.partition));
    offsets.into_iter().map(convert::committed)
}

#[cfg(test)]
mod tests {
    use tidelog_types::ErrorCode;

    use super::*;

    #[test]
    fn page_tokens_round_trip_and_invalid_ones_fail() {
        let partition = TopicPartition {
            topic: "a-b.c".parse().unwrap(),
            partition: tidelog_types::PartitionIndex(17),
        };
        let offset = v1::CommittedOffset {
            topic: "a-b.c".into(),
            partition: 17,
            ..Default::default()
        };
        let member = v1::GroupMember {
            member_id: "m/1".into(),
            ..Default::default()
        };
        let token = Last::token(std::slice::from_ref(&member), &[offset]);
        assert_eq!(Last::of(&token).unwrap(), Last::Offset(partition));
        assert_eq!(
            Last::of(&Last::token(&[member], &[])).unwrap(),
            Last::Member("m/1".into())
        );
        assert_eq!(Last::of("").unwrap(), Last::Nothing);
        for bad in ["x", "member", "offset/a", "offset/a/b", "offset//1", "topic/a/1"] {
            assert_eq!(
                Last::of(bad).unwrap_err().code,
                ErrorCode::InvalidRequest,
                "{bad}"
            );
        }
    }
}
