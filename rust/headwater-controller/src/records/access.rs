//! The byte format of the records for users, ACLs and quotas.

use headwater_access::{
    Acl, Change, Entity, EntityKind, Operation, PatternKind, Permission, QuotaKind, Rate, ResourceKind,
    Verifier,
};

use super::RecordError;
use super::codec::{Decoder, Encoder};

pub(super) const ADD_ACL: u16 = 16;
const REMOVE_ACL: u16 = 17;
const USER: u16 = 18;
pub(super) const QUOTA: u16 = 19;

/// The minimum size of a part of an entity: its kind, and no name.
const PART_SIZE_MIN: usize = 2;

pub(super) fn record_type(change: &Change) -> u16 {
    match change {
        Change::AddAcl(_) => ADD_ACL,
        Change::RemoveAcl(_) => REMOVE_ACL,
        Change::User(..) => USER,
        Change::Quota(..) => QUOTA,
    }
}

pub(super) fn encode(change: &Change, encoder: &mut Encoder) {
    match change {
        Change::AddAcl(acl) | Change::RemoveAcl(acl) => {
            encoder.u8(acl.resource as u8);
            encoder.u8(acl.pattern as u8);
            encoder.string(&acl.name);
            encoder.string(&acl.principal);
            encoder.string(&acl.host);
            encoder.u8(acl.operation as u8);
            encoder.u8(acl.permission as u8);
        }
        Change::User(user, mechanism, verifier) => {
            encoder.string(user);
            encoder.u8(mechanism.cast_unsigned());
            encoder.option(verifier.as_ref().map(|verifier| verifier.0.as_str()), Encoder::string);
        }
        Change::Quota(entity, kind, rate) => {
            encoder.list(&entity.0, |encoder, (kind, name)| {
                encoder.u8(*kind as u8);
                encoder.option(name.as_deref(), Encoder::string);
            });
            encoder.u8(*kind as u8);
            encoder.option(rate.map(|rate| rate.0), Encoder::u64);
        }
    }
}

pub(super) fn decode(record_type: u16, body: &mut Decoder<'_>) -> Result<Change, RecordError> {
    Ok(match record_type {
        ADD_ACL => Change::AddAcl(decode_acl(body)?),
        REMOVE_ACL => Change::RemoveAcl(decode_acl(body)?),
        USER => Change::User(
            body.string()?,
            body.u8()?.cast_signed(),
            body.option(Decoder::string)?.map(Verifier),
        ),
        _ => {
            let parts = body.list(PART_SIZE_MIN, |body| {
                Ok((decode_code(body, EntityKind::from_code)?, body.option(Decoder::string)?))
            })?;
            Change::Quota(
                Entity(parts),
                decode_code(body, QuotaKind::from_code)?,
                body.option(Decoder::u64)?.map(Rate),
            )
        }
    })
}

fn decode_acl(body: &mut Decoder<'_>) -> Result<Acl, RecordError> {
    Ok(Acl {
        resource: decode_code(body, ResourceKind::from_code)?,
        pattern: decode_code(body, PatternKind::from_code)?,
        name: body.string()?,
        principal: body.string()?,
        host: body.string()?,
        operation: decode_code(body, Operation::from_code)?,
        permission: decode_code(body, Permission::from_code)?,
    })
}

fn decode_code<T>(body: &mut Decoder<'_>, from_code: fn(i8) -> Option<T>) -> Result<T, RecordError> {
    let code = body.u8()?.cast_signed();
    from_code(code).ok_or_else(|| RecordError::Malformed(format!("unknown code {code} in an ACL or quota")))
}
