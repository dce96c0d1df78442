//! Encodes and decodes the records of classic groups.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_group::{ClassicMember, ClassicProtocol, ClassicValue};
use tidelog_proto::storage::v1 as stored;
use tidelog_types::TopicId;

use super::{CodecError, damaged};

pub(super) fn encode(value: &ClassicValue) -> stored::OffsetsClassic {
    let members = value.members.iter().map(|(id, (member, assignment))| {
        let protocols = member
            .protocols
            .iter()
            .map(|protocol| stored::OffsetsClassicProtocol {
                name: protocol.name.to_string(),
                metadata: Bytes::copy_from_slice(&protocol.metadata),
            });
        stored::OffsetsClassicMember {
            member_id: id.to_string(),
            instance_id: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms: member.session_timeout.as_millis() as u64,
            rebalance_timeout_ms: member.rebalance_timeout.as_millis() as u64,
            protocols: protocols.collect(),
            assignment: Bytes::copy_from_slice(assignment),
        }
    });
    let topic_ids = value.topic_ids.iter().map(|(name, id)| {
        let id = id.map(|id| Bytes::copy_from_slice(id.as_bytes()));
        (name.to_string(), id.unwrap_or_default())
    });
    stored::OffsetsClassic {
        protocol_type: value.protocol_type.to_string(),
        protocol: value.protocol.as_ref().map(ToString::to_string),
        leader: value.leader.as_ref().map(ToString::to_string),
        members: members.collect(),
        generation: value.generation,
        topic_ids: topic_ids.collect(),
    }
}

pub(super) fn decode(value: stored::OffsetsClassic) -> Result<ClassicValue, CodecError> {
    let member = |member: stored::OffsetsClassicMember| {
        let protocols = member.protocols.into_iter().map(|protocol| ClassicProtocol {
            name: protocol.name.into(),
            metadata: Arc::from(&protocol.metadata[..]),
        });
        let value = ClassicMember {
            instance_id: member
                .instance_id
                .map(|id| id.parse().map_err(damaged))
                .transpose()?,
            client_id: member.client_id,
            client_host: member.client_host,
            session_timeout: Duration::from_millis(member.session_timeout_ms),
            rebalance_timeout: Duration::from_millis(member.rebalance_timeout_ms),
            protocols: protocols.collect(),
        };
        let id = member.member_id.parse().map_err(damaged)?;
        Ok((id, (Arc::new(value), Arc::from(&member.assignment[..]))))
    };
    let topic_ids = value.topic_ids.iter();
    let topic_ids = topic_ids.map(|(name, id)| Ok((name.parse().map_err(damaged)?, TopicId::from_slice(id))));
    Ok(ClassicValue {
        topic_ids: Arc::new(topic_ids.collect::<Result<_, CodecError>>()?),
        generation: value.generation,
        protocol_type: value.protocol_type.into(),
        protocol: value.protocol.map(Into::into),
        leader: value.leader.map(|id| id.parse().map_err(damaged)).transpose()?,
        members: value
            .members
            .into_iter()
            .map(member)
            .collect::<Result<_, CodecError>>()?,
    })
}
