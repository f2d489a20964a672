//! Saves and restores what belongs to the whole cluster: settings, quotas, ACLs and the registry's compatibility level.
//!
//! Of users, only the names are saved. Settings of single nodes, of listeners and of logins are left out: they belong
//! to machines, and can hold secrets.

use std::collections::BTreeMap;

use headwater_bucket::State;
use headwater_client::admin::{
    Acl, AclFilter, ConfigChange, ConfigEntry, ConfigResource, QuotaChanges, QuotaEntity,
};
use headwater_client::{Admin, ClientError, ErrorCode, counted};
use headwater_error::Explain;
use headwater_registry::{Registry, Request};
use serde::Serialize;
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::job::Job;

pub(crate) const ACLS: &str = "acls";
pub(crate) const QUOTAS: &str = "quotas";
const USERS: &str = "users";
const SETTINGS: &str = "settings";
const GROUP_SETTINGS: &str = "group_settings";
const COMPATIBILITY: &str = "compatibility";
/// Kafka's numbers for settings that were set for all brokers, and for a group.
const DYNAMIC_SOURCES: [i8; 2] = [3, 8];
/// The most ACLs or groups in one request.
const ITEMS_MAX: usize = 500;

type Reply<T> = std::result::Result<T, ClientError>;

/// What the restore of a whole cluster has applied.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Administration {
    /// The number of settings of the cluster and of groups.
    pub settings: usize,
    /// The number of users, client ids and addresses with quotas.
    pub quotas: usize,
    /// The number of ACLs.
    pub acls: usize,
}

/// Returns the items of [`ACLS`] or [`QUOTAS`].
pub(crate) fn items<'a>(state: &'a State, key: &str) -> &'a [Value] {
    state.cluster.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Updates the entries of `state`. What the user may not read keeps its last value.
pub(super) async fn save(admin: &Admin, state: &mut State, job: &Job) -> Result<()> {
    let mut set = |key: &str, what: &str, reply: Reply<Value>| {
        match reply {
            Ok(value) => _ = state.cluster.insert(key.into(), value),
            Err(error) if error.retriable() => return Err(Error::Source(error)),
            // The cluster has no such thing.
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion)
                ) => {}
            Err(error) => job.warn(error.context(&format!("cannot back up {what}"))),
        }
        Ok(())
    };
    let acls = admin.describe_acls(&AclFilter::default()).await;
    set(ACLS, "the ACLs", acls.map(|acls| acls.iter().map(write_acl).collect()))?;
    let quotas = admin.describe_client_quotas(&QuotaEntity::default()).await;
    set(
        QUOTAS,
        "the quotas",
        quotas.map(|all| {
            all.iter().map(|(entity, quotas)| json!({"entity": entity.0, "quotas": quotas})).collect()
        }),
    )?;
    let users = admin.describe_scram_credentials(None).await;
    set(USERS, "the names of users", users.map(|users| users.into_keys().collect()))?;
    let settings = admin.describe_configs(&[ConfigResource::Broker(None)]).await;
    let settings = settings.and_then(|all| all.into_values().next().transpose());
    set(
        SETTINGS,
        "the cluster's settings",
        settings.map(|entries| write_settings(entries.unwrap_or_default())),
    )?;
    set(GROUP_SETTINGS, "the settings of groups", group_settings(admin, job).await)
}

async fn group_settings(admin: &Admin, job: &Job) -> Reply<Value> {
    let listed = admin.list_groups().await?;
    // Classic groups use no settings, and brokers that only have those reject the question.
    let groups = Vec::from_iter(
        listed
            .into_iter()
            .filter(|group| !["", "classic"].contains(&&*group.group_type.to_lowercase()))
            .map(|group| ConfigResource::Group(group.group_id)),
    );
    let mut all = json!({});
    for groups in groups.chunks(ITEMS_MAX) {
        for (resource, entries) in admin.describe_configs(groups).await? {
            match (resource, entries.map(write_settings)) {
                (ConfigResource::Group(group), Ok(settings)) if settings != json!({}) => {
                    all[group] = settings
                }
                (resource, Err(error)) => {
                    job.warn(error.context(&format!("cannot back up the settings of {resource}")))
                }
                _ => {}
            }
        }
    }
    Ok(all)
}

pub(super) async fn save_compatibility(registry: &Registry, state: &mut State, job: &Job) -> Result<()> {
    match compatibility(registry).await {
        Ok(level) => state.cluster.extend(level.is_string().then(|| (COMPATIBILITY.into(), level))),
        Err(error) if error.is_temporary() => return Err(error),
        Err(error) => job.warn(error.context("cannot back up the registry's compatibility level")),
    }
    Ok(())
}

async fn compatibility(registry: &Registry) -> Result<Value> {
    Ok(registry.call(Request::at("GET", "/config")).await?["compatibilityLevel"].clone())
}

/// Applies the entries of `state`, and removes nothing. The ACLs come last, because they may lock the caller out.
pub(crate) async fn restore(admin: &Admin, state: &State, job: &Job) -> Result<Administration> {
    let mut applied = Administration::default();
    let registry = Registry::in_cluster(admin.clone());
    if let Some(level) = state.cluster.get(COMPATIBILITY).filter(|level| *level != "BACKWARD") {
        registry
            .call(Request { body: json!({"compatibility": level}), ..Request::at("PUT", "/config") })
            .await?;
    }
    // One by one, because the target may not know each setting of another kind of broker.
    for (resource, name, value) in read_settings(state) {
        let what = format!("`{name}` of {resource}");
        let reply =
            admin.alter_configs(&[(resource, vec![ConfigChange::Set(name, value)])].into(), false).await;
        applied.settings +=
            usize::from(is_applied(&what, reply.and_then(|all| all.into_values().collect()), job)?);
    }
    for item in items(state, QUOTAS) {
        let (entity, quotas) = read_quotas(item).ok_or_else(|| unknown("quota", item))?;
        let mut has_any = false;
        for (name, value) in quotas {
            let what = format!("`{name}` of {entity}");
            let reply =
                admin.alter_client_quotas(&[(entity.clone(), [(name, value)].into())].into(), false).await;
            has_any |= is_applied(&what, reply.and_then(|all| all.into_values().collect()), job)?;
        }
        applied.quotas += usize::from(has_any);
    }
    warn_of_users(admin, state, job).await;
    applied.acls = restore_acls(admin, state, job).await?;
    Ok(applied)
}

async fn restore_acls(admin: &Admin, state: &State, job: &Job) -> Result<usize> {
    let (mut acls, mut count) = (Vec::new(), 0);
    for item in items(state, ACLS) {
        acls.push(read_acl(item).ok_or_else(|| unknown("ACL", item))?);
    }
    // Denials first, so that an interruption never leaves more access than the backup has.
    acls.sort_by_key(|acl| acl.permission);
    for part in acls.chunks(ITEMS_MAX) {
        for (acl, reply) in admin.create_acls(part).await.map_err(Error::Target)? {
            if reply.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::SecurityDisabled)) {
                job.warn(
                    format!(
                        "cannot restore {}, because the cluster has no authorizer, so \
                         anyone can use its topics",
                        counted(acls.len(), "ACL")
                    )
                    .with_hint("set `authorizer.class.name` and run the restore again"),
                );
                return Ok(0);
            }
            count += usize::from(is_applied(&format!("the ACL `{acl}`"), reply, job)?);
        }
    }
    Ok(count)
}

async fn warn_of_users(admin: &Admin, state: &State, job: &Job) {
    let existing = admin.describe_scram_credentials(None).await.unwrap_or_default();
    let missing = Vec::from_iter(
        items(state, USERS).iter().filter_map(Value::as_str).filter(|name| !existing.contains_key(*name)),
    );
    if !missing.is_empty() {
        job.warn(
            format!("a backup has no credentials, so these users are missing: {}", missing.join(", "))
                .with_hint("create them with `headwater user`"),
        );
    }
}

/// Warns if the target does not support a change. Fails if another attempt or another user could make it.
fn is_applied(what: &str, reply: Reply<()>, job: &Job) -> Result<bool> {
    match reply {
        Err(error) if error.retriable() || error.is_authorization() => Err(Error::Target(error)),
        reply => {
            Ok(reply.inspect_err(|error| job.warn(error.context(&format!("cannot restore {what}")))).is_ok())
        }
    }
}

fn unknown(kind: &str, item: &Value) -> Error {
    Error::Conflict(
        format!("the topics are restored, but this version does not know the {kind} {item}")
            .with_hint("upgrade Headwater"),
    )
}

fn write_settings(entries: Vec<ConfigEntry>) -> Value {
    let is_local =
        |name: &str| ["listener", "ssl.", "sasl.", "password"].iter().any(|part| name.contains(part));
    let kept = entries.into_iter().filter(|entry| {
        DYNAMIC_SOURCES.contains(&entry.source) && !entry.sensitive && !is_local(&entry.name)
    });
    kept.filter_map(|entry| Some((entry.name, entry.value?))).collect()
}

fn read_settings(state: &State) -> Vec<(ConfigResource, String, String)> {
    let cluster = state.cluster.get(SETTINGS).map(|settings| (ConfigResource::Broker(None), settings));
    let groups = state.cluster.get(GROUP_SETTINGS).and_then(Value::as_object).into_iter().flatten();
    let mut all = Vec::new();
    for (resource, settings) in
        groups.map(|(group, settings)| (ConfigResource::Group(group.clone()), settings)).chain(cluster)
    {
        for (name, value) in settings.as_object().into_iter().flatten() {
            all.extend(value.as_str().map(|value| (resource.clone(), name.clone(), value.to_owned())));
        }
    }
    all
}

fn read_quotas(item: &Value) -> Option<(QuotaEntity, QuotaChanges)> {
    let parts = item["entity"]
        .as_object()?
        .iter()
        .map(|(kind, name)| (kind.clone(), name.as_str().map(str::to_owned)));
    let quotas =
        item["quotas"].as_object()?.iter().map(|(name, value)| Some((name.clone(), Some(value.as_f64()?))));
    Some((QuotaEntity(BTreeMap::from_iter(parts)), quotas.collect::<Option<_>>()?))
}

fn write_acl(acl: &Acl) -> Value {
    json!({
        "principal": acl.principal,
        "resource_type": acl.resource_type.name(),
        "resource_name": acl.resource_name,
        "pattern_type": acl.pattern_type.name(),
        "permission": acl.permission.name(),
        "operation": acl.operation.name(),
        "host": acl.host,
    })
}

fn read_acl(item: &Value) -> Option<Acl> {
    Some(Acl {
        principal: item["principal"].as_str()?.into(),
        resource_type: item["resource_type"].as_str()?.parse().ok()?,
        resource_name: item["resource_name"].as_str()?.into(),
        pattern_type: item["pattern_type"].as_str()?.parse().ok()?,
        permission: item["permission"].as_str()?.parse().ok()?,
        operation: item["operation"].as_str()?.parse().ok()?,
        host: item["host"].as_str()?.into(),
    })
}
