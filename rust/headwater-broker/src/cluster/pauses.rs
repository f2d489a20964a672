//! Notices when this process does not run, so that it does not blame others for that time; see [`Env::awake_now`].
//!
//! | A pause does not count for | It counts for |
//! |---|---|
//! | the sessions and the silence of other brokers | this broker's own session and lease, which others measure |
//! | the lag of followers, and the progress of replication | record locks, whose stored ends also bind the next leader |
//! | the deadlines of groups and transactions | retention |

use std::time::Duration;

use headwater_controller::Controller;
use headwater_env::Env;

/// How much of a pause may go unnoticed in a cluster, whose nodes judge each other within seconds.
const CLUSTER_INTERVAL: Duration = Duration::from_millis(200);
/// The same for a single node, which only judges clients and should rarely wake up.
const SINGLE_INTERVAL: Duration = Duration::from_secs(2);

/// Watches until the future is dropped.
pub(crate) async fn watch_for_pauses(env: Env, controller: Controller) {
    loop {
        let has_others = controller.image().brokers.len() > 1;
        env.watch_for_pause(if has_others { CLUSTER_INTERVAL } else { SINGLE_INTERVAL }).await;
    }
}
