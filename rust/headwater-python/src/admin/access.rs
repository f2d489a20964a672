//! Converts the arguments and results of the `Admin` calls for ACLs, users, quotas and features.

use std::collections::BTreeMap;
use std::str::FromStr;

use headwater_client::admin::{
    Acl, AclFilter, Features, QuotaEntity, ScramMechanism, UpgradeType, parse_scram_mechanism,
};
use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString};

use crate::admin::one_or_many;
use crate::convert::tuples::make;
use crate::errors::misuse;

/// An `Acl` or an `AclFilter`, which have the same fields.
#[derive(FromPyObject)]
struct AclFields {
    principal: Option<String>,
    operation: Option<String>,
    resource_type: Option<String>,
    resource_name: Option<String>,
    pattern_type: Option<String>,
    host: Option<String>,
    permission: Option<String>,
}

pub(crate) fn read_acl_filter(value: &Bound<'_, PyAny>) -> PyResult<AclFilter> {
    fn parse<T: FromStr<Err = String>>(py: Python<'_>, name: Option<String>) -> PyResult<Option<T>> {
        name.map(|name| name.parse().map_err(|why: String| misuse(py, &why))).transpose()
    }
    let py = value.py();
    let fields: AclFields = value.extract().map_err(|_| {
        misuse(py, &format!("expected an Acl or an AclFilter with str values, got {value:?}"))
    })?;
    Ok(AclFilter {
        principal: fields.principal.as_deref().map(Acl::principal_of),
        resource_type: parse(py, fields.resource_type)?,
        resource_name: fields.resource_name,
        pattern_type: parse(py, fields.pattern_type)?,
        permission: parse(py, fields.permission)?,
        operation: parse(py, fields.operation)?,
        host: fields.host,
    })
}

pub(crate) fn read_acl(value: &Bound<'_, PyAny>) -> PyResult<Acl> {
    let complete = |fields: AclFilter| {
        Some(Acl {
            principal: fields.principal?,
            resource_type: fields.resource_type?,
            resource_name: fields.resource_name?,
            pattern_type: fields.pattern_type?,
            permission: fields.permission?,
            operation: fields.operation?,
            host: fields.host?,
        })
    };
    let acl = complete(read_acl_filter(value)?);
    acl.ok_or_else(|| misuse(value.py(), &format!("expected an Acl without None, got {value:?}")))
}

/// Reads one `Acl` or `AclFilter`, or an iterable of them.
pub(crate) fn read_each<T>(
    values: &Bound<'_, PyAny>,
    read: fn(&Bound<'_, PyAny>) -> PyResult<T>,
) -> PyResult<Vec<T>> {
    if values.hasattr("principal")? {
        return Ok(vec![read(values)?]);
    }
    values.try_iter()?.map(|value| read(&value?)).collect()
}

pub(crate) fn acls(py: Python<'_>, acls: Vec<Acl>) -> PyResult<Vec<Bound<'_, PyAny>>> {
    let convert = |acl: Acl| {
        let fields = (
            acl.principal,
            acl.operation.name(),
            acl.resource_type.name(),
            acl.resource_name,
            acl.pattern_type.name(),
            acl.host,
            acl.permission.name(),
        );
        make(py, "Acl", fields)
    };
    acls.into_iter().map(convert).collect()
}

pub(crate) fn read_mechanisms(names: &Bound<'_, PyAny>) -> PyResult<Vec<ScramMechanism>> {
    let py = names.py();
    let names = one_or_many(names)?;
    if names.is_empty() {
        return Err(misuse(py, &"mechanisms is empty".with_hint("leave it out for all")));
    }
    names.iter().map(|name| parse_scram_mechanism(name).map_err(|why| misuse(py, &why))).collect()
}

/// The error does not show the value.
pub(crate) fn read_password(password: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    if let Ok(bytes) = password.cast::<PyBytes>() {
        return Ok(bytes.as_bytes().to_vec());
    }
    let text = password.cast::<PyString>().ok().and_then(|text| text.to_str().ok());
    text.map(Vec::from)
        .ok_or_else(|| misuse(password.py(), "password expects bytes, or a str that is valid Unicode"))
}

pub(crate) fn read_entity(entity: &Bound<'_, PyAny>) -> PyResult<QuotaEntity> {
    let invalid = || {
        let expected = r#"a dict with "user", "client-id" or "ip", such as {"user": "alice"}"#;
        misuse(entity.py(), &format!("entity expects {expected}, got {entity:?}"))
    };
    let parts: BTreeMap<String, Option<String>> = entity.extract().map_err(|_| invalid())?;
    let entity = QuotaEntity(parts.into_iter().map(|(kind, name)| (kind.replace('_', "-"), name)).collect());
    if !entity.0.keys().all(|kind| QuotaEntity::TYPES.contains(&kind.as_str())) {
        return Err(invalid());
    }
    Ok(entity)
}

pub(crate) fn read_upgrade_type(py: Python<'_>, downgrade: Option<&str>) -> PyResult<UpgradeType> {
    match downgrade {
        None => Ok(UpgradeType::Upgrade),
        Some("safe") => Ok(UpgradeType::SafeDowngrade),
        Some("unsafe") => Ok(UpgradeType::UnsafeDowngrade),
        Some(other) => {
            Err(misuse(py, &format!(r#"downgrade expects "safe", "unsafe" or None, got {other:?}"#)))
        }
    }
}

pub(crate) fn features(py: Python<'_>, features: Features) -> PyResult<Bound<'_, PyDict>> {
    let by_name = PyDict::new(py);
    for (name, feature) in features.by_name {
        let level = make(py, "FeatureLevel", (feature.level, feature.supported, features.epoch))?;
        by_name.set_item(name, level)?;
    }
    Ok(by_name)
}
