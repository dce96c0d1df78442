//! Reads a source's configs, groups, sizes and users.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::TopicPartition;

use super::client::Source;
use super::connection::{Result, SourceError, accepted};
use super::logs::by_partition;
use super::wire::{Api, Reader, Writer};

const CONFIGS: Api = Api::classic("DescribeConfigs", 32, 2);
const GROUPS: [Api; 2] = [
    Api::flexible("ListGroups", 16, 5),
    Api::flexible("ListGroups", 16, 4),
];
const OFFSETS: Api = Api::classic("OffsetFetch", 9, 5);
const SIZES: Api = Api::classic("DescribeLogDirs", 35, 1);
const ACLS: Api = Api::classic("DescribeAcls", 29, 1);
const USERS: Api = Api::flexible("DescribeUserScramCredentials", 50, 0);
const QUOTAS: Api = Api::classic("DescribeClientQuotas", 48, 0);
const NOT_COORDINATOR: i16 = 16;
const SECURITY_DISABLED: i16 = 54;
/// Maximum number of the resources of one request for configs.
const MAX_RESOURCES: usize = 500;

/// The effective values by name. Each is true if the topic itself sets it.
pub(crate) type Configs = BTreeMap<String, (String, bool)>;

#[derive(Default)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// Such as `consumer` or `connect`. It is empty for a group that only has offsets.
    pub(crate) protocol: String,
    /// Such as `classic`, `share` or `streams`. It is empty before Kafka 3.8.
    pub(crate) kind: String,
    coordinator: Arc<str>,
}

/// The numbers are those of Kafka's protocol.
pub(crate) struct Acl {
    pub(crate) resource: (i8, String),
    pub(crate) is_prefix: bool,
    pub(crate) principal: String,
    pub(crate) host: String,
    pub(crate) operation: i8,
    pub(crate) is_deny: bool,
}

impl Source {
    pub(crate) async fn topic_configs(
        &mut self,
        names: &[&str],
    ) -> Result<BTreeMap<String, Result<Configs>>> {
        let mut all = BTreeMap::new();
        for part in names.chunks(MAX_RESOURCES) {
            all.extend(self.configs(&self.any(), 2, part).await?);
        }
        Ok(all)
    }

    /// Returns the configs of the first broker.
    pub(crate) async fn broker_configs(&mut self) -> Result<Configs> {
        let Some((id, address)) = self.brokers.clone().pop_first() else {
            return Ok(Configs::new());
        };
        let found = self.configs(&address, 4, &[&id.to_string()]).await?.pop();
        found.map_or_else(|| Ok(Configs::new()), |(_, configs)| configs)
    }

    async fn configs(
        &mut self,
        address: &str,
        kind: i8,
        names: &[&str],
    ) -> Result<Vec<(String, Result<Configs>)>> {
        let mut request = Writer::new(CONFIGS);
        request.count(names.len());
        for name in names {
            request.i8(kind).text(name).null_list();
        }
        request.i8(0);
        let config = |one: &mut Reader| {
            let (name, value, origin) = (one.text(), one.text(), one.skip(1).i8());
            one.skip(1)
                .list(|synonym| (synonym.text(), synonym.text(), synonym.i8()));
            (name, (value, origin == 1))
        };
        let resource = |one: &mut Reader| {
            let (code, _cause, name, configs) = (one.i16(), one.text(), one.skip(1).text(), one.list(config));
            (
                name,
                accepted(CONFIGS, code).map(|()| configs.into_iter().collect()),
            )
        };
        self.call(address, request, |response| response.skip(4).list(resource))
            .await
    }

    /// Asks each broker, so it fails while one is listed and does not answer.
    pub(crate) async fn groups(&mut self) -> Result<Vec<Group>> {
        let mut all = Vec::new();
        for address in self.brokers.clone().into_values() {
            let api = self.best(&address, GROUPS).await?;
            let mut request = Writer::new(api);
            for _filter in 4..=api.version {
                request.count(0);
            }
            let group = |one: &mut Reader| {
                let (name, protocol, _state) = (one.text(), one.text(), one.text());
                let kind = if api.version > 4 {
                    one.text().to_ascii_lowercase()
                } else {
                    String::new()
                };
                Group {
                    name,
                    protocol,
                    kind,
                    coordinator: Arc::clone(&address),
                }
            };
            let (code, own) = self
                .call(&address, request, |response| {
                    (response.skip(4).i16(), response.list(group))
                })
                .await?;
            accepted(api, code)?;
            all.extend(own);
        }
        Ok(all)
    }

    /// Returns the committed offsets with their metadata.
    pub(crate) async fn group_offsets(
        &mut self,
        group: &Group,
    ) -> Result<Vec<(TopicPartition, u64, String)>> {
        let mut request = Writer::new(OFFSETS);
        request.text(&group.name).null_list();
        let read = |response: &mut Reader| {
            (
                by_partition(response.skip(4), |one| (one.i64(), one.skip(4).text(), one.i16())),
                response.i16(),
            )
        };
        let (found, code) = self.call(&group.coordinator, request, read).await?;
        accepted(OFFSETS, code)?;
        let mut all = Vec::new();
        for (partition, (offset, metadata, code)) in found {
            accepted(OFFSETS, code)?;
            all.extend(
                u64::try_from(offset)
                    .ok()
                    .map(|offset| (partition, offset, metadata)),
            );
        }
        Ok(all)
    }

    /// Asks each broker until the group's coordinator responds. Only that one can say that a group
    /// has no offsets.
    pub(crate) async fn offsets_by_name(&mut self, name: &str) -> Result<Vec<(TopicPartition, u64, String)>> {
        for coordinator in self.brokers.clone().into_values() {
            let group = Group {
                name: name.to_owned(),
                coordinator,
                ..Group::default()
            };
            match self.group_offsets(&group).await {
                Err(SourceError::Refusal(_, NOT_COORDINATOR)) => {}
                result => return result,
            }
        }
        Err(SourceError::Refusal(OFFSETS.name, NOT_COORDINATOR))
    }

    /// Returns the bytes of each partition's largest replica.
    pub(crate) async fn sizes(&mut self) -> Result<BTreeMap<TopicPartition, u64>> {
        let mut all = BTreeMap::<_, u64>::new();
        for address in self.brokers.clone().into_values() {
            let mut request = Writer::new(SIZES);
            request.null_list();
            let folder = |one: &mut Reader| {
                one.skip(2).text();
                by_partition(one, |replica| (replica.i64(), replica.skip(8).i8()).0)
            };
            let folders = self
                .call(&address, request, |response| response.skip(4).list(folder))
                .await?;
            // This version refuses with an empty list.
            accepted(SIZES, if folders.is_empty() { 31 } else { 0 })?;
            for (partition, size) in folders.into_iter().flatten() {
                let largest = all.entry(partition).or_default();
                *largest = size.try_into().unwrap_or(0).max(*largest);
            }
        }
        Ok(all)
    }

    pub(crate) async fn acls(&mut self) -> Result<Vec<Acl>> {
        let mut request = Writer::new(ACLS);
        request
            .i8(1)
            .null_text()
            .i8(1)
            .null_text()
            .null_text()
            .i8(1)
            .i8(1);
        let resource = |one: &mut Reader| {
            let (resource, is_prefix) = ((one.i8(), one.text()), one.i8() == 4);
            one.list(|acl| Acl {
                resource: (resource.0, resource.1.chars().take(300).collect()),
                is_prefix,
                principal: acl.text(),
                host: acl.text(),
                operation: acl.i8(),
                is_deny: acl.i8() == 2,
            })
        };
        let all = self.listing(request, resource, SECURITY_DISABLED).await?;
        Ok(all.into_iter().flatten().collect())
    }

    /// Returns the names that have a SCRAM password.
    pub(crate) async fn users(&mut self) -> Result<Vec<String>> {
        let mut request = Writer::new(USERS);
        // Both mean all users, but Kafka 4.4 does not respond when it refuses a null list.
        request.count(0);
        let user = |one: &mut Reader| {
            (
                one.text(),
                one.skip(2).text(),
                one.list(|secret| secret.skip(1).i32()),
            )
                .0
        };
        self.listing(request, user, 0).await
    }

    /// Returns each quota's holder, as types with names, and its values.
    pub(crate) async fn quotas(&mut self) -> Result<Vec<(Pairs<String>, Pairs<f64>)>> {
        let mut request = Writer::new(QUOTAS);
        request.count(0).i8(0);
        let quota = |one: &mut Reader| {
            let holder = one.list(|part| (part.text(), part.text()));
            (
                holder,
                one.list(|value| (value.text(), f64::from_bits(value.i64().cast_unsigned()))),
            )
        };
        self.listing(request, quota, 0).await
    }

    /// Reads a response with an error and one array. The code `empty` stands for no elements.
    async fn listing<T>(
        &mut self,
        request: Writer,
        element: impl FnMut(&mut Reader) -> T,
        empty: i16,
    ) -> Result<Vec<T>> {
        let read = |response: &mut Reader| (response.skip(4).i16(), response.text(), response.list(element));
        let api = request.api;
        let (code, _cause, all) = self.call(&self.any(), request, read).await?;
        accepted(api, if code == empty { 0 } else { code }).map(|()| all)
    }
}

type Pairs<T> = Vec<(String, T)>;
