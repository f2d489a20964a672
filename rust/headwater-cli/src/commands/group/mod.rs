//! `headwater group …`

mod delete;
mod describe;
mod list;
mod redrive;
mod reset;

use clap::{Args, Subcommand};
use headwater_client::ClientError;

use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;

/// List, describe, reset and delete consumer groups and share groups
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = examples!(
        "headwater group list",
        "headwater group describe dashboard",
        "headwater group reset dashboard --to earliest",
        "headwater group delete dashboard",
    )
)]
pub(crate) struct Group {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    List(list::List),
    Describe(describe::Describe),
    Reset(reset::Reset),
    Redrive(redrive::Redrive),
    Delete(delete::Delete),
}

impl Group {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        match &self.action {
            Action::List(list) => list.run(session).await,
            Action::Describe(describe) => describe.run(session).await,
            Action::Reset(reset) => reset.run(session).await,
            Action::Redrive(redrive) => redrive.run(session).await,
            Action::Delete(delete) => delete.run(session).await,
        }
    }
}

/// Says why a lag is incomplete.
fn warn_of(errors: &[ClientError]) {
    if let [first, others @ ..] = errors {
        let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        print_to_stderr(&format!("warning: the lag is incomplete: {first}{more}"));
    }
}
