//! `headwater cluster confirm-time`

use clap::Args;

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::session::Session;
use crate::timestamp;

/// The most by which the clocks of this machine and of the cluster may differ.
const DIFFERENCE_MS_MAX: u64 = 300_000;

/// Confirm that the clocks of the nodes are right, so that old records expire now
///
/// After a clock has jumped, or a node was off for long, what would only expire because of that waits for a day. This
/// command ends the wait, and the next retention check deletes those records. It fails if the clock of this machine
/// disagrees with the cluster's.
#[derive(Debug, Args)]
#[command(after_help = examples!("headwater cluster confirm-time"))]
pub(super) struct ConfirmTime {
    #[command(flatten)]
    client: ClientFlags,
}

impl ConfirmTime {
    pub(super) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let admin = self.client.admin(session).await?;
        let time = admin.cluster_time().await?;
        let time = time.ok_or_else(|| Failure::new("only Headwater waits after a jump of the clock"))?;
        let now_ms = session.env.wall_ms();
        // Either bound may match: after a jump back, the cluster's clock is the earlier one.
        let is_far = |time_ms: i64| time_ms.abs_diff(now_ms) > DIFFERENCE_MS_MAX;
        if is_far(time.earliest_ms) && is_far(time.latest_ms) {
            let own = timestamp::show(now_ms);
            let other = timestamp::show(time.latest_ms);
            return Err(Failure::new(format!("it is {own} on this machine, but {other} in the cluster"))
                .hint("correct the clock that is wrong"));
        }
        admin.confirm_time(now_ms).await?;
        print_to_stderr(&format!(
            "confirmed that it is {}, for the nodes whose clocks agree",
            timestamp::show(now_ms)
        ));
        Ok(())
    }
}
