//! DescribeClientQuotas and AlterClientQuotas (KIP-546). Only users and their default have quotas,
//! and only the two byte rates.

use std::collections::BTreeSet;

use tidelog_broker::service::security::Scope;
use tidelog_cluster::security::{Edit, Quota, Rate, SecurityImage};
use tidelog_kafka::messages::describe_client_quotas_request::ComponentData;
use tidelog_kafka::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use tidelog_kafka::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_request as change,
    alter_client_quotas_response as result,
};
use tidelog_types::{ErrorCode, Refusal, UserName};

use crate::call::Call;
use crate::convert::text;

const USER: &str = "user";
const IP: &str = "ip";
const ENTITY_TYPES: [&str; 3] = [USER, "client-id", IP];
const KEYS: [(&str, Rate); 2] = [
    ("producer_byte_rate", Rate::Produce),
    ("consumer_byte_rate", Rate::Fetch),
];
/// The match types of a filter's component.
const EXACT_NAME: i8 = 0;
const DEFAULT_NAME: i8 = 1;
const ANY_NAME: i8 = 2;

pub(crate) async fn describe(
    call: Call,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let security = call.api.security.view(&call.caller, Scope::Quotas);
    let entries = security.and_then(|security| matching(&security, &request));
    let (code, message) = call.outcome(&entries);
    DescribeClientQuotasResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_entries(entries.ok())
}

fn matching(
    security: &SecurityImage,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<EntryData>, Refusal> {
    check_filter(&request.components)?;
    let is_selected = |user: Option<&UserName>| match &request.components[..] {
        [] => !request.strict,
        [only] if only.entity_type.as_str() == USER => {
            only.match_type == ANY_NAME || only._match.as_deref() == user.map(UserName::as_str)
        }
        _ => false,
    };
    let quotas = security.quotas().filter(|(user, _)| is_selected(*user));
    // Kafka has no quota of stored bytes.
    let entries = quotas.map(|(user, quota)| entry(user, quota));
    Ok(entries.filter(|entry| !entry.values.is_empty()).collect())
}

/// Refuses the filters that Kafka refuses, with its error codes.
fn check_filter(components: &[ComponentData]) -> Result<(), Refusal> {
    let mut types = BTreeSet::new();
    for component in components {
        let entity_type = component.entity_type.as_str();
        if entity_type.is_empty() || !types.insert(entity_type) {
            return Err(invalid(
                "invalid quota filter: an entity type is empty or listed twice",
            ));
        }
        if !ENTITY_TYPES.contains(&entity_type) {
            let text = "unknown entity type in a quota filter: use user, client-id or ip";
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
        }
        match (component.match_type, &component._match) {
            (EXACT_NAME, Some(_)) | (DEFAULT_NAME | ANY_NAME, None) => {}
            _ => {
                return Err(invalid("invalid quota filter: match type EXACT requires a name")
                    .with_advice("DEFAULT and ANY must not have one"));
            }
        }
    }
    if types.contains(IP) && types.len() > 1 {
        return Err(invalid("a quota filter cannot combine ip with user or client-id"));
    }
    Ok(())
}

fn entry(user: Option<&UserName>, quota: Quota) -> EntryData {
    let entity = EntityData::default()
        .with_entity_type(text(USER))
        .with_entity_name(user.map(|user| text(user.as_str())));
    let values = KEYS.into_iter().filter_map(|(key, rate)| {
        Some(
            ValueData::default()
                .with_key(text(key))
                .with_value(quota.rate(rate)? as f64),
        )
    });
    EntryData::default()
        .with_entity(vec![entity])
        .with_values(values.collect())
}

pub(crate) async fn alter(call: Call, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let outcomes = match call.api.security.editor(&call.caller, &[Scope::Quotas]) {
        Ok(editor) => {
            let mut seen = BTreeSet::new();
            let groups = request
                .entries
                .iter()
                .map(|entry| edits(entry, &mut seen))
                .collect();
            editor.apply_each(groups, request.validate_only).await
        }
        Err(refusal) => vec![Err(refusal); request.entries.len()],
    };
    let entries = request.entries.into_iter().zip(outcomes).map(|(entry, outcome)| {
        let entity = entry.entity.into_iter().map(|part| {
            result::EntityData::default()
                .with_entity_type(part.entity_type)
                .with_entity_name(part.entity_name)
        });
        let (code, message) = call.outcome(&outcome);
        result::EntryData::default()
            .with_entity(entity.collect())
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

/// Returns one entry's edits. `seen` holds the users of the request's earlier entries.
fn edits(entry: &change::EntryData, seen: &mut BTreeSet<Option<UserName>>) -> Result<Vec<Edit>, Refusal> {
    let user = match &entry.entity[..] {
        [only] if only.entity_type.as_str() == USER => {
            only.entity_name.as_deref().map(str::parse::<UserName>)
        }
        _ => {
            return Err(invalid("quotas for client ids or IP addresses are not supported")
                .with_advice("specify only a user"));
        }
    };
    let user = user.transpose().map_err(|error| invalid(error.to_string()))?;
    if !seen.insert(user.clone()) {
        return Err(invalid("the request alters this user's quota more than once"));
    }
    let mut keys = BTreeSet::new();
    let edit = |op: &change::OpData| {
        let known = KEYS.into_iter().find(|(key, _)| *key == op.key.as_str());
        let (key, rate) =
            known.ok_or_else(|| invalid("the only quotas are producer_byte_rate and consumer_byte_rate"))?;
        if !keys.insert(key) {
            return Err(invalid(format!("the request alters {key} more than once")));
        }
        let is_valid = (1.0..=i64::MAX as f64).contains(&op.value) && op.value.fract() == 0.0;
        if !op.remove && !is_valid {
            return Err(invalid(format!(
                "quota {key} cannot be {}: use a whole number above 0",
                op.value
            )));
        }
        Ok(Edit::SetRate(
            user.clone(),
            rate,
            (!op.remove).then_some(op.value as u64),
        ))
    };
    entry.ops.iter().map(edit).collect()
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text.into())
}
