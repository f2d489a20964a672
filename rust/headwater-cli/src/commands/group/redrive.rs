//! `headwater group redrive`

use clap::Args;
use headwater_client::admin::Redriven;

use crate::client_flags::ClientFlags;
use crate::failure::Failure;
use crate::options::examples;
use crate::session::Session;
use crate::table::{self, counted};

/// Send the dead letters of a share group back to that group (experimental)
///
/// The group delivers their records again; other readers of the topics see no change. Workers can keep running. Each
/// letter is sent back once, so it is safe to repeat this command.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater group redrive resizers"))]
pub(crate) struct Redrive {
    /// Name of the group
    group: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Redrive {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let outcome = self.client.admin(session).await?.redrive(&self.group).await?;
        let Redriven { records, missing, remaining } = outcome;
        let text = format!("sent {} back to group {}\n", counted(records as usize, "record"), self.group);
        session.print(if self.json { table::json(&outcome) } else { text }).await?;
        let letters = |count: i64| counted(count as usize, "dead letter");
        let gone = Failure::new(format!(
            "cannot send back {}: the topic no longer has the records",
            letters(missing)
        ))
        .hint("read their copies from the dead-letter topic, and produce them again");
        if remaining == 0 {
            return if missing > 0 { Err(gone) } else { Ok(()) };
        }
        if missing > 0 {
            gone.print();
        }
        Err(Failure::new(format!(
            "cannot send back {} yet: too many records are unfinished",
            letters(remaining)
        ))
        .hint("repeat this command when the workers have caught up"))
    }
}
