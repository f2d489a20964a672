//! Users, ACLs and quotas. Their rules are in `headwater-access`.

use headwater_access::{AccessRequest, Acl, Change, Rejection};

use crate::error::AccessError;
use crate::image::MetadataImage;
use crate::records::MetadataRecord;

/// The maximum number of changes that one command requests, and of ACLs that one filter removes.
pub(crate) const CHANGES_MAX: usize = 10_000;

/// Returns the records that carry out a request, and the ACLs that they remove.
pub(crate) fn alter(
    image: &MetadataImage,
    request: &AccessRequest,
) -> Result<(Vec<MetadataRecord>, Vec<Acl>), AccessError> {
    let changes = image.access.decide(request)?;
    if changes.len() > CHANGES_MAX {
        return Err(too_many(changes.len()));
    }
    let removed = changes.iter().filter_map(|change| match change {
        Change::RemoveAcl(acl) => Some(acl.clone()),
        _ => None,
    });
    let removed = removed.collect();
    Ok((changes.into_iter().map(MetadataRecord::Access).collect(), removed))
}

pub(crate) fn too_many(count: usize) -> AccessError {
    Rejection::Invalid(format!(
        "the request makes {count} changes; split it into parts of at most {CHANGES_MAX}"
    ))
    .into()
}
