//! `headwater topic delete`

use clap::Args;
use headwater_client::ErrorCode;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, report_deleted};
use crate::options::examples;
use crate::session::Session;

/// Delete topics with all their records
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater topic delete flights",
    "headwater topic delete flights --if-exists",
))]
pub(crate) struct Delete {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not fail if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Delete {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let ignored_code = self.if_exists.then_some(ErrorCode::UnknownTopicOrPartition);
        report_deleted("topic", admin.delete_topics(&names).await?, ignored_code)
    }
}
