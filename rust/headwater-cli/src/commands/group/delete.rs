//! `headwater group delete`

use clap::Args;
use headwater_client::ErrorCode;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, report_deleted};
use crate::options::examples;
use crate::session::Session;

/// Delete groups without members, including their committed offsets
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater group delete dashboard", "headwater group delete dashboard --if-exists"))]
pub(crate) struct Delete {
    /// Names of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Do not fail if a group does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Delete {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let names: Vec<&str> = self.groups.iter().map(String::as_str).collect();
        let ignored_code = self.if_exists.then_some(ErrorCode::GroupIdNotFound);
        report_deleted("group", admin.delete_groups(&names).await?, ignored_code)
    }
}
