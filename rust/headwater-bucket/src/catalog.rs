//! The catalog: schemas, ACLs and other things that can be large and seldom change. Manifests share it until they do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Serialize, Deserialize)]
pub(crate) struct Catalog {
    pub(crate) schemas: BTreeMap<String, Value>,
    pub(crate) cluster: Cluster,
}

/// What belongs to the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its ACLs.
    pub acls: Vec<Acl>,
    /// Its quotas.
    pub quotas: Vec<Quotas>,
    /// The names of its users.
    pub users: Vec<String>,
    /// The settings for all brokers.
    pub settings: BTreeMap<String, String>,
    /// The settings of each group.
    pub group_settings: BTreeMap<String, BTreeMap<String, String>>,
    /// The compatibility level of the schema registry.
    pub compatibility: Option<String>,
}

/// An ACL, with Kafka's names of fields and values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Acl {
    pub principal: String,
    pub resource_type: String,
    pub resource_name: String,
    pub pattern_type: String,
    pub permission: String,
    pub operation: String,
    pub host: String,
}

/// The quotas of a user, a client id or an address.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quotas {
    /// Its names by type; `None` is the default entity.
    pub entity: BTreeMap<String, Option<String>>,
    /// The limits by name; `None` if one is not a finite number.
    pub quotas: BTreeMap<String, Option<f64>>,
}
