//! Settings of topics, brokers and groups.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use headwater_error::nearest;
use headwater_macros::boxed;
use headwater_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use headwater_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use headwater_protocol::{ErrorCode, Str};

use super::{Admin, ConfigChange, ConfigEntry, ConfigResource, ItemResults};
use crate::client::Destination;
use crate::error::ClientError;

/// The source of a config that is set for the group itself.
const GROUP_SOURCE: i8 = 8;

impl ConfigResource {
    /// Returns Kafka's resource type and the resource name.
    fn wire(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (2, name.clone()),
            Self::Broker(id) => (4, id.map(|id| id.to_string()).unwrap_or_default()),
            Self::Group(name) => (32, name.clone()),
        }
    }

    fn read(kind: i8, name: &str) -> Option<Self> {
        match kind {
            2 => Some(Self::Topic(name.to_owned())),
            4 if name.is_empty() => Some(Self::Broker(None)),
            4 => name.parse().ok().map(|id| Self::Broker(Some(id))),
            32 => Some(Self::Group(name.to_owned())),
            _ => None,
        }
    }

    /// Settings of a broker must be requested from that broker, all others from any.
    fn destination(&self) -> Destination {
        match self {
            Self::Broker(Some(id)) => Destination::Node(*id),
            _ => Destination::Any,
        }
    }
}

impl Admin {
    /// Returns one setting of each of these topics that exists, and whose settings the user may see.
    #[boxed]
    pub async fn topic_setting(
        &self,
        topics: &[&str],
        name: &str,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        const TOPIC: i8 = 2;
        let resource = |topic: &&str| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: (*topic).into(),
            configuration_keys: Some(vec![name.into()]),
        };
        let request =
            DescribeConfigsRequest { resources: topics.iter().map(resource).collect(), ..Default::default() };
        let operation = || format!("reading `{name}` of topics");
        let attempt = || self.client.send(&Destination::Any, request.clone());
        let results = self.client.retrying(self.limit(), &operation, attempt).await?.results;
        let values = results.iter().filter_map(|topic| {
            let entry = topic.configs.iter().find(|entry| *entry.name == *name)?;
            Some((topic.resource_name.to_string(), entry.value.as_ref()?.to_string()))
        });
        Ok(values.collect())
    }

    /// Returns settings with their synonyms and documentation.
    #[boxed]
    pub async fn describe_configs(
        &self,
        resources: &[ConfigResource],
    ) -> Result<ItemResults<ConfigResource, Vec<ConfigEntry>>, ClientError> {
        let mut by_destination: BTreeMap<Destination, Vec<&ConfigResource>> = BTreeMap::new();
        for resource in resources {
            by_destination.entry(resource.destination()).or_default().push(resource);
        }
        let calls = by_destination.iter().map(|(to, resources)| self.describe_configs_at(to, resources));
        let mut outcomes = ItemResults::new();
        for part in join_all(calls).await {
            outcomes.extend(part?);
        }
        Ok(outcomes)
    }

    async fn describe_configs_at(
        &self,
        to: &Destination,
        resources: &[&ConfigResource],
    ) -> Result<ItemResults<ConfigResource, Vec<ConfigEntry>>, ClientError> {
        let operation = || "describing configs".to_owned();
        let attempt = || async {
            let resource = |resource: &&ConfigResource| {
                let (resource_type, name) = resource.wire();
                DescribeConfigsResource {
                    resource_type,
                    resource_name: name.into(),
                    configuration_keys: None,
                }
            };
            let request = |version| DescribeConfigsRequest {
                resources: resources.iter().map(resource).collect(),
                include_synonyms: true,
                include_documentation: version >= 3,
            };
            let timeout = self.client.config().request_timeout();
            let (_, answer) = self.client.send_versioned(to, i16::MAX, timeout, request).await?;
            let outcomes = answer.results.iter().filter_map(|result| {
                let resource = ConfigResource::read(result.resource_type, &result.resource_name)?;
                let message = result.error_message.as_deref();
                let checked = ClientError::check_with(result.error_code, message, || resource.to_string());
                Some((resource, checked.map(|()| result.configs.iter().map(entry).collect())))
            });
            Ok(outcomes.collect())
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Changes individual settings; all others keep their values.
    #[boxed]
    pub async fn alter_configs(
        &self,
        changes: &BTreeMap<ConfigResource, Vec<ConfigChange>>,
        validate_only: bool,
    ) -> Result<ItemResults<ConfigResource, ()>, ClientError> {
        let mut outcomes = ItemResults::new();
        for (resource, changes) in changes {
            let to = match resource.destination() {
                Destination::Any => Destination::Controller,
                to => to,
            };
            outcomes.insert(resource.clone(), self.alter_at(&to, resource, changes, validate_only).await);
        }
        Ok(outcomes)
    }

    /// Changes settings of one resource, after checking that those to delete exist. Use it for names from a user,
    /// because brokers accept the deletion of a misspelled setting.
    #[boxed]
    pub async fn alter_configs_checked(
        &self,
        resource: ConfigResource,
        changes: Vec<ConfigChange>,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let deleted = Vec::from_iter(changes.iter().filter_map(|change| match change {
            ConfigChange::Delete(name) => Some(name),
            _ => None,
        }));
        if !deleted.is_empty() {
            self.check_exist(&resource, &deleted).await?;
        }
        let changes = BTreeMap::from([(resource, changes)]);
        self.alter_configs(&changes, validate_only).await?.into_values().collect()
    }

    async fn check_exist(&self, resource: &ConfigResource, names: &[&String]) -> Result<(), ClientError> {
        let mut known = self.config_names(resource.clone()).await?;
        let first_unknown = |known: &[String]| names.iter().find(|name| !known.contains(name));
        // The defaults of all brokers only list the settings that were changed.
        if *resource == ConfigResource::Broker(None)
            && first_unknown(&known).is_some()
            && let Some(node) = self.describe_cluster().await?.nodes.first()
        {
            known.extend(self.config_names(ConfigResource::Broker(Some(node.id))).await?);
        }
        let Some(name) = first_unknown(&known) else { return Ok(()) };
        // Many settings of a topic have the name of the broker's default, without `log.`.
        let of_topic = name.strip_prefix("log.").filter(|name| known.iter().any(|known| known == name));
        let message = match nearest(of_topic.unwrap_or(name), known.iter().map(String::as_str)) {
            Some(similar) => format!("there is no setting {name} to reset; did you mean {similar}?"),
            None => format!("there is no setting {name} to reset"),
        };
        let subject = resource.to_string();
        Err(ClientError::Rejected { code: ErrorCode::InvalidConfig, subject, message: Some(message) })
    }

    async fn config_names(&self, resource: ConfigResource) -> Result<Vec<String>, ClientError> {
        let mut described = self.describe_configs(&[resource]).await?.into_values();
        let entries = described.next().transpose()?.unwrap_or_default();
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    /// Changes settings of a broker that is not running. Apache Kafka rejects this.
    #[boxed]
    pub async fn alter_configs_of_fenced(
        &self,
        node_id: i32,
        changes: &[ConfigChange],
    ) -> Result<(), ClientError> {
        self.alter_at(&Destination::Controller, &ConfigResource::Broker(Some(node_id)), changes, false).await
    }

    async fn alter_at(
        &self,
        to: &Destination,
        resource: &ConfigResource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let operation = || "altering configs".to_owned();
        let attempt = || async {
            let (resource_type, name) = resource.wire();
            let configs = changes.iter().map(alterable).collect();
            let request = IncrementalAlterConfigsRequest {
                resources: vec![AlterConfigsResource { resource_type, resource_name: name.into(), configs }],
                validate_only,
            };
            let answer = self.client.send(to, request).await?;
            let Some(result) = answer.responses.first() else {
                return Err(ClientError::Malformed {
                    node: "the cluster".into(),
                    api: "IncrementalAlterConfigs",
                    reason: "no result".into(),
                });
            };
            let message = result.error_message.as_deref();
            ClientError::check_with(result.error_code, message, || resource.to_string())
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }
}

fn alterable(change: &ConfigChange) -> AlterableConfig {
    let (config_operation, name, value) = match change {
        ConfigChange::Set(name, value) => (0, name, Some(value)),
        ConfigChange::Delete(name) => (1, name, None),
        ConfigChange::Append(name, value) => (2, name, Some(value)),
        ConfigChange::Subtract(name, value) => (3, name, Some(value)),
    };
    AlterableConfig { name: name.into(), config_operation, value: value.map(Str::from) }
}

fn entry(config: &DescribeConfigsResourceResult) -> ConfigEntry {
    let text = |text: &Option<Str>| text.as_deref().map(str::to_owned);
    ConfigEntry {
        name: config.name.to_string(),
        value: text(&config.value),
        source: config.config_source,
        read_only: config.read_only,
        sensitive: config.is_sensitive,
        config_type: config.config_type,
        documentation: text(&config.documentation),
        synonyms: config
            .synonyms
            .iter()
            .map(|synonym| (synonym.name.to_string(), text(&synonym.value), synonym.source))
            .collect(),
    }
}

/// All configs that a broker supports for a resource.
pub(crate) struct Configs(Vec<ConfigEntry>);

impl Configs {
    pub(crate) async fn read(
        admin: &Admin,
        at: Destination,
        of: &ConfigResource,
    ) -> Result<Self, ClientError> {
        let entries = Box::pin(admin.describe_configs_at(&at, &[of])).await?.remove(of).transpose()?;
        Ok(Self(entries.unwrap_or_default()))
    }

    pub(crate) fn find(&self, name: &str) -> Option<&ConfigEntry> {
        self.0.iter().find(|entry| entry.name == name)
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.find(name)?.value.as_deref()
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.find(name).is_some_and(|entry| entry.source == GROUP_SOURCE)
    }
}
