//! Runs the suite of invariants on both disks. `HEADWATER_SEEDS` selects the seeds of the simulated disk.

use std::path::Path;

use headwater_env::sim;
use headwater_log::invariants::{self, InvariantsReport, RealWorld, SimWorld};

const STEPS: u64 = 120;

#[test]
fn on_the_simulated_disk() {
    let mut total = InvariantsReport::default();
    for seed in sim::seeds(150) {
        total.add(sim::run(seed, |env| invariants::run(SimWorld::new(env), Path::new("/data"), seed, STEPS)));
    }
    println!("{total:?}");
    assert!(total.appended > 0 && total.crashes > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_the_real_disk() {
    let mut total = InvariantsReport::default();
    for seed in 0..5 {
        let folder = tempfile::tempdir().unwrap();
        total.add(invariants::run(RealWorld::new(), folder.path(), seed, STEPS).await);
    }
    assert!(total.appended > 0 && total.restarts > 0);
}
