//! Saves and restores what belongs to the whole cluster: settings, quotas, ACLs and the registry's compatibility level.
//!
//! Of users, only the names are saved. Settings of single nodes, of listeners and of logins are left out: they belong
//! to machines, and can hold secrets.

use std::collections::BTreeMap;

use headwater_bucket::{Acl as StoredAcl, Cluster, Quotas, State};
use headwater_client::admin::{
    Acl, AclFilter, ConfigChange, ConfigEntry, ConfigResource, QuotaEntity, RETENTION_GROUPS_DEFAULT,
};
use headwater_client::{Admin, ClientError, ErrorCode, counted};
use headwater_error::Explain;
use headwater_registry::{Registry, Request};
use serde::Serialize;
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::job::Job;
use crate::source::{Settings, left_out};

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

/// Updates `cluster`. What the user may not read keeps its last value.
pub(super) async fn save(admin: &Admin, cluster: &mut Cluster, job: &Job) -> Result<()> {
    let acls = admin.describe_acls(&AclFilter::default()).await;
    update(&mut cluster.acls, "the ACLs", acls.map(|acls| acls.iter().map(write_acl).collect()), job)?;
    let quotas = admin.describe_client_quotas(&QuotaEntity::default()).await;
    update(
        &mut cluster.quotas,
        "the quotas",
        quotas.map(|all| all.into_iter().map(write_quotas).collect()),
        job,
    )?;
    let users = admin.describe_scram_credentials(None).await;
    update(&mut cluster.users, "the names of users", users.map(|users| users.into_keys().collect()), job)?;
    let settings = admin.describe_configs(&[ConfigResource::Broker(None)]).await;
    let settings = settings.and_then(|all| all.into_values().next().transpose());
    let settings = settings.map(|entries| write_settings(entries.unwrap_or_default()));
    update(&mut cluster.settings, "the cluster's settings", settings, job)?;
    update(&mut cluster.group_settings, "the settings of groups", group_settings(admin, job).await, job)
}

fn update<T>(stored: &mut T, what: &str, reply: Reply<T>, job: &Job) -> Result<()> {
    match reply {
        Ok(value) => *stored = value,
        Err(error) if error.retriable() => return Err(Error::Source(error)),
        // The cluster has no such thing.
        Err(error) if error.is(ErrorCode::SecurityDisabled) || error.is(ErrorCode::UnsupportedVersion) => {}
        Err(error) => job.warn(error.context(&format!("cannot back up {what}"))),
    }
    Ok(())
}

async fn group_settings(admin: &Admin, job: &Job) -> Reply<BTreeMap<String, Settings>> {
    let listed = admin.list_groups().await?;
    // Classic groups use no settings, and brokers that only have those reject the question.
    let groups = Vec::from_iter(
        listed
            .into_iter()
            .filter(|group| !["", "classic"].contains(&&*group.group_type.to_lowercase()))
            .map(|group| ConfigResource::Group(group.group_id)),
    );
    let mut all = BTreeMap::new();
    for groups in groups.chunks(ITEMS_MAX) {
        for (resource, entries) in admin.describe_configs(groups).await? {
            match (resource, entries.map(write_settings)) {
                (ConfigResource::Group(group), Ok(settings)) if !settings.is_empty() => {
                    all.insert(group, settings);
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
        Ok(Value::String(level)) => state.cluster.compatibility = Some(level),
        Ok(_) => {}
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
    if let Some(level) = state.cluster.compatibility.as_ref().filter(|level| *level != "BACKWARD") {
        registry
            .call(Request { body: json!({"compatibility": level}), ..Request::at("PUT", "/config") })
            .await?;
    }
    // One by one, because the target may not know each setting of another kind of broker.
    for (resource, name, value) in read_settings(state) {
        if name == RETENTION_GROUPS_DEFAULT {
            job.warn(left_out(&name, &value));
            continue;
        }
        let what = format!("`{name}` of {resource}");
        let reply =
            admin.alter_configs(&[(resource, vec![ConfigChange::Set(name, value)])].into(), false).await;
        let reply = reply.and_then(|all| all.into_values().collect());
        if is_applied(&what, reply, job)? {
            applied.settings += 1;
        }
    }
    for Quotas { entity, quotas } in state.cluster.quotas.clone() {
        let entity = QuotaEntity(entity);
        let mut has_any = false;
        for (name, value) in quotas {
            let what = format!("`{name}` of {entity}");
            let reply =
                admin.alter_client_quotas(&[(entity.clone(), [(name, value)].into())].into(), false).await;
            let reply = reply.and_then(|all| all.into_values().collect());
            if is_applied(&what, reply, job)? {
                has_any = true;
            }
        }
        if has_any {
            applied.quotas += 1;
        }
    }
    warn_of_users(admin, state, job).await;
    applied.acls = restore_acls(admin, state, job).await?;
    Ok(applied)
}

async fn restore_acls(admin: &Admin, state: &State, job: &Job) -> Result<usize> {
    let mut acls = Vec::new();
    let mut count = 0;
    for item in &state.cluster.acls {
        acls.push(read_acl(item).ok_or_else(|| unknown(item))?);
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
            if is_applied(&format!("the ACL `{acl}`"), reply, job)? {
                count += 1;
            }
        }
    }
    Ok(count)
}

async fn warn_of_users(admin: &Admin, state: &State, job: &Job) {
    let existing = admin.describe_scram_credentials(None).await.unwrap_or_default();
    let missing = Vec::from_iter(
        state.cluster.users.iter().map(String::as_str).filter(|name| !existing.contains_key(*name)),
    );
    if !missing.is_empty() {
        job.warn(
            format!("a backup has no credentials, so these users are missing: {}", missing.join(", "))
                .with_hint("create them with `headwater user`"),
        );
    }
}

/// Returns whether the target has applied a change. Fails if the error is temporary or a permission is missing. Any
/// other rejection only causes a warning.
fn is_applied(what: &str, reply: Reply<()>, job: &Job) -> Result<bool> {
    match reply {
        Err(error) if error.retriable() || error.is_authorization() => Err(Error::Target(error)),
        Err(error) => {
            job.warn(error.context(&format!("cannot restore {what}")));
            Ok(false)
        }
        Ok(()) => Ok(true),
    }
}

fn unknown(acl: &StoredAcl) -> Error {
    Error::Conflict(
        format!("the topics are restored, but this version does not know the ACL {}", json!(acl))
            .with_hint("upgrade Headwater"),
    )
}

fn write_settings(entries: Vec<ConfigEntry>) -> Settings {
    let is_local =
        |name: &str| ["listener", "ssl.", "sasl.", "password"].iter().any(|part| name.contains(part));
    let kept = entries.into_iter().filter(|entry| {
        DYNAMIC_SOURCES.contains(&entry.source) && !entry.sensitive && !is_local(&entry.name)
    });
    kept.filter_map(|entry| Some((entry.name, entry.value?))).collect()
}

fn read_settings(state: &State) -> Vec<(ConfigResource, String, String)> {
    let Cluster { settings, group_settings, .. } = &state.cluster;
    let groups =
        group_settings.iter().map(|(group, settings)| (ConfigResource::Group(group.clone()), settings));
    let mut all = Vec::new();
    for (resource, settings) in groups.chain([(ConfigResource::Broker(None), settings)]) {
        all.extend(settings.iter().map(|(name, value)| (resource.clone(), name.clone(), value.clone())));
    }
    all
}

fn write_quotas((entity, quotas): (QuotaEntity, BTreeMap<String, f64>)) -> Quotas {
    let quotas = quotas.into_iter().map(|(name, value)| (name, value.is_finite().then_some(value)));
    Quotas { entity: entity.0, quotas: quotas.collect() }
}

fn write_acl(acl: &Acl) -> StoredAcl {
    StoredAcl {
        principal: acl.principal.clone(),
        resource_type: acl.resource_type.name().into(),
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type.name().into(),
        permission: acl.permission.name().into(),
        operation: acl.operation.name().into(),
        host: acl.host.clone(),
    }
}

fn read_acl(acl: &StoredAcl) -> Option<Acl> {
    Some(Acl {
        principal: acl.principal.clone(),
        resource_type: acl.resource_type.parse().ok()?,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type.parse().ok()?,
        permission: acl.permission.parse().ok()?,
        operation: acl.operation.parse().ok()?,
        host: acl.host.clone(),
    })
}
