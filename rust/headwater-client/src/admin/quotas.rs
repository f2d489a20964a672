//! Quotas of users, client ids and IP addresses (KIP-546, KIP-599, KIP-612).

use std::collections::BTreeMap;
use std::fmt;

use headwater_macros::boxed;
use headwater_protocol::Str;
use headwater_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, OpData, RequestEntryData,
};
use headwater_protocol::messages::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};

use super::{Admin, ItemResults, fail_if_controller_moved};
use crate::client::Destination;
use crate::error::ClientError;

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;

/// Whom a quota applies to: a user, a client id, both together, or an IP address.
///
/// Maps each of these types to a name. `None` is the default, which applies to every name that has no quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity(pub BTreeMap<String, Option<String>>);

impl QuotaEntity {
    /// The types of entities.
    pub const TYPES: [&str; 3] = ["user", "client-id", "ip"];

    /// Returns the entity of one user.
    pub fn user(name: &str) -> Self {
        Self::read([("user", Some(name))])
    }

    fn read<'a>(parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Self {
        Self(parts.into_iter().map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect())
    }
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // In reverse, so that the user comes before the client id.
        let parts = self.0.iter().rev().map(|(kind, name)| match name {
            Some(name) => format!("{kind} {name}"),
            None => format!("default {kind}"),
        });
        formatter.write_str(&parts.collect::<Vec<_>>().join(" "))
    }
}

/// Quotas by Kafka's key, such as `producer_byte_rate`.
pub type Quotas = BTreeMap<String, f64>;

/// New quotas by Kafka's key; `None` removes one.
pub type QuotaChanges = BTreeMap<String, Option<f64>>;

impl Admin {
    /// Returns the quotas of the entities that have all parts of `filter`. An empty filter selects all.
    #[boxed]
    pub async fn describe_client_quotas(
        &self,
        filter: &QuotaEntity,
    ) -> Result<BTreeMap<QuotaEntity, Quotas>, ClientError> {
        let operation = || "listing quotas".to_owned();
        let attempt = || async {
            let components = filter.0.iter().map(|(kind, name)| ComponentData {
                entity_type: Str::from(kind),
                match_type: if name.is_some() { MATCH_EXACT } else { MATCH_DEFAULT },
                r#match: name.as_deref().map(Str::from),
            });
            let request = DescribeClientQuotasRequest { components: components.collect(), strict: false };
            let answer = self.client.send(&Destination::Any, request).await?;
            ClientError::check_with(answer.error_code, answer.error_message.as_deref(), operation)?;
            let entries = answer.entries.iter().flatten().map(|entry| {
                let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
                let quotas = entry.values.iter().map(|quota| (quota.key.to_string(), quota.value));
                (QuotaEntity::read(parts), quotas.collect())
            });
            Ok(entries.collect())
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Changes the given quotas and keeps the others, or only validates the request.
    #[boxed]
    pub async fn alter_client_quotas(
        &self,
        changes: &BTreeMap<QuotaEntity, QuotaChanges>,
        validate_only: bool,
    ) -> Result<ItemResults<QuotaEntity, ()>, ClientError> {
        let operation = || "changing quotas".to_owned();
        let attempt = || async {
            let request =
                AlterClientQuotasRequest { entries: changes.iter().map(entry).collect(), validate_only };
            let answer = self.client.send(&Destination::Controller, request).await?;
            let mut outcomes = ItemResults::new();
            for entry in &answer.entries {
                let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
                let entity = QuotaEntity::read(parts);
                let message = entry.error_message.as_deref();
                let outcome =
                    ClientError::check_with(entry.error_code, message, || format!("quotas of {entity}"));
                outcomes.insert(entity, outcome);
            }
            fail_if_controller_moved(outcomes.values())?;
            Ok(outcomes)
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }
}

fn entry((entity, changes): (&QuotaEntity, &QuotaChanges)) -> RequestEntryData {
    let parts = entity.0.iter().map(|(kind, name)| EntityData {
        entity_type: Str::from(kind),
        entity_name: name.as_deref().map(Str::from),
    });
    let ops = changes.iter().map(|(key, value)| OpData {
        key: Str::from(key),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
    });
    RequestEntryData { entity: parts.collect(), ops: ops.collect() }
}
