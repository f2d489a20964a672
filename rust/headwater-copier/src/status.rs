//! The state of copies, as commands and Python calls show it.

use std::collections::BTreeMap;

use headwater_client::Admin;
use headwater_client::mirror::{MirrorDescription, MirrorStatus};
use headwater_error::Explain;
use headwater_macros::boxed;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::selection::Selection;

/// Descriptions by the name of their topic.
pub(crate) type Mirrors = BTreeMap<String, MirrorDescription>;

/// The result of a copy or a promotion.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// The topics in the target.
    pub topics: Vec<MirrorStatus>,
    /// The groups whose offsets were copied.
    pub groups: Vec<String>,
    /// The number of schema versions that were copied, or that the target already had.
    pub schemas: usize,
}

impl Report {
    pub(crate) fn of(mirrors: &Mirrors) -> Self {
        Self { topics: mirrors.values().map(MirrorDescription::status).collect(), ..Self::default() }
    }
}

/// Returns the state of the selected topics. Fails if one that is selected by name is an ordinary topic.
#[boxed]
pub async fn status(admin: &Admin, topics: &Selection) -> Result<Vec<MirrorStatus>> {
    Ok(Report::of(&select(admin, topics).await?).topics)
}

pub(crate) async fn select(admin: &Admin, topics: &Selection) -> Result<Mirrors> {
    let mut mirrors = admin.describe_mirrors(None).await.map_err(Error::Target)?;
    mirrors.retain(|name, _| topics.matches(name));
    if let Some(name) = topics.names().find(|name| !mirrors.contains_key(*name)) {
        return Err(Error::Invalid(
            format!("this cluster has no mirror `{name}`")
                .with_hint("`headwater mirror status` lists its mirrors"),
        ));
    }
    Ok(mirrors)
}

pub(crate) async fn describe(admin: &Admin, topics: &[String]) -> Result<Mirrors> {
    if topics.is_empty() {
        return Ok(Mirrors::new());
    }
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    admin.describe_mirrors(Some(&names)).await.map_err(Error::Target)
}
