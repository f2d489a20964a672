//! Users, ACLs and quotas.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, Query};
use axum::response::NoContent;
use headwater_client::ErrorCode;
use headwater_client::admin::{
    Acl, AclFilter, PatternType, QuotaChanges, QuotaEntity, ScramMechanism, ScramPassword, check_user_name,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Done};
use crate::error::{Error, Result, only};
use crate::login::AdminCall;
use crate::request::JsonBody;

pub(crate) async fn users(call: AdminCall) -> Answer {
    let mut users = Vec::new();
    for (name, credentials) in call.admin.describe_scram_credentials(None).await? {
        let mechanisms: Value = credentials?.keys().map(|mechanism| mechanism.name()).collect();
        users.push(json!({ "name": name, "mechanisms": mechanisms }));
    }
    Ok(Json(json!({ "users": users })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPassword {
    password: String,
}

pub(crate) async fn set_password(
    call: AdminCall,
    Path(user): Path<String>,
    JsonBody(new): JsonBody<NewPassword>,
) -> Done {
    check_user_name(&user).map_err(Error::unprocessable)?;
    if new.password.is_empty() {
        return Err(Error::unprocessable("the password is empty"));
    }
    let changes =
        ScramMechanism::ALL.map(|mechanism| (mechanism, Some(ScramPassword::new(new.password.as_str()))));
    call.admin.alter_scram_credentials(&user, &changes.into()).await?;
    call.app.callers()?.forget(&user);
    Ok(NoContent)
}

pub(crate) async fn delete_user(call: AdminCall, Path(user): Path<String>) -> Done {
    if call.credentials.user() == Some(&user) {
        return Err(Error::invalid("users cannot delete themselves").hint("log in as another administrator"));
    }
    let mechanisms = only(call.admin.describe_scram_credentials(Some(&[&user])).await?)?.into_keys();
    let changes = mechanisms.map(|mechanism| (mechanism, None)).collect();
    call.admin.alter_scram_credentials(&user, &changes).await?;
    call.app.callers()?.forget(&user);
    Ok(NoContent)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AclFields {
    principal: String,
    operation: String,
    resource_type: String,
    resource_name: String,
    pattern_type: Option<String>,
    permission: Option<String>,
    host: Option<String>,
}

impl AclFields {
    fn parse(self) -> Result<Acl, String> {
        let pattern_type = self.pattern_type.as_deref().unwrap_or("literal").parse()?;
        if pattern_type == PatternType::Match {
            return Err("`pattern_type` must be `literal` or `prefixed`".into());
        }
        Ok(Acl {
            principal: Acl::principal_of(&self.principal),
            operation: self.operation.parse()?,
            resource_type: self.resource_type.parse()?,
            resource_name: self.resource_name,
            pattern_type,
            permission: self.permission.as_deref().unwrap_or("allow").parse()?,
            host: self.host.unwrap_or_else(|| "*".into()),
        })
    }
}

pub(crate) async fn acls(call: AdminCall) -> Answer {
    let acls = call.admin.describe_acls(&AclFilter::default()).await?.into_iter().map(|acl| {
        json!({
            "principal": acl.principal,
            "operation": acl.operation.name(),
            "resource_type": acl.resource_type.name(),
            "resource_name": acl.resource_name,
            "pattern_type": acl.pattern_type.name(),
            "permission": acl.permission.name(),
            "host": acl.host,
        })
    });
    Ok(Json(json!({ "acls": Value::from_iter(acls) })))
}

pub(crate) async fn create_acl(call: AdminCall, JsonBody(fields): JsonBody<AclFields>) -> Done {
    let acl = fields.parse().map_err(Error::unprocessable)?;
    acl.check().map_err(Error::unprocessable)?;
    only(call.admin.create_checked_acls(&[acl]).await?)?;
    Ok(NoContent)
}

pub(crate) async fn delete_acl(call: AdminCall, Query(fields): Query<AclFields>) -> Done {
    let acl = fields.parse().map_err(Error::invalid)?;
    let missing = Error::kafka(ErrorCode::ResourceNotFound, format!("there is no ACL `{acl}`"));
    let filter = AclFilter {
        principal: Some(acl.principal),
        resource_type: Some(acl.resource_type),
        resource_name: Some(acl.resource_name),
        pattern_type: Some(acl.pattern_type),
        permission: Some(acl.permission),
        operation: Some(acl.operation),
        host: Some(acl.host),
    };
    let deleted = call.admin.delete_acls(&[filter]).await?.pop().transpose()?.unwrap_or_default();
    if deleted.is_empty() { Err(missing.hint("`GET /api/v1/acls` lists all")) } else { Ok(NoContent) }
}

pub(crate) async fn quotas(call: AdminCall) -> Answer {
    let all = call.admin.describe_client_quotas(&QuotaEntity::default()).await?;
    let quotas: Value =
        all.iter().map(|(entity, values)| json!({ "entity": entity.0, "values": values })).collect();
    Ok(Json(json!({ "quotas": quotas })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Quota {
    entity: BTreeMap<String, Option<String>>,
    values: QuotaChanges,
}

pub(crate) async fn alter_quotas(call: AdminCall, JsonBody(quota): JsonBody<Quota>) -> Done {
    let entity = QuotaEntity(quota.entity);
    entity.check(&quota.values).map_err(Error::unprocessable)?;
    let changes = [(entity, quota.values)].into();
    only(call.admin.alter_client_quotas(&changes, false).await?).map(|()| NoContent)
}
