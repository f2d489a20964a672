//! A single-node quorum has no timers, so it does not wake up while idle.

use std::time::Duration;

use headwater_env::sim;
use tokio::runtime::Handle;

use super::{open, register};

#[test]
fn an_idle_controller_wakes_no_tasks() {
    sim::run(1, |env| async move {
        let controller = open(&env).await;
        register(&controller, 1).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        // Virtual time jumps from timer to timer, and the one worker parks before each jump.
        let parked = || Handle::current().metrics().worker_park_count(0);
        let before = parked();
        tokio::time::sleep(Duration::from_secs(1000)).await;
        let wakes = parked() - before;
        assert!(wakes <= 10, "{wakes} wake-ups in 1000 s");
    });
}
