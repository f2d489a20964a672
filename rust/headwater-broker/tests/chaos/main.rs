//! A whole cluster and its clients under random faults, all derived from one seed.
//!
//! ```text
//!   faults ──► nodes ──── metadata and logs, at every step ───► invariants
//!                ▲                                                  ▲
//!             clients ─── what they wrote, read and committed ──────┘
//! ```
//!
//! A run has three phases: overlapping faults, repair of all faults, and a quiet period. `make sim SEEDS=17..18`
//! repeats seed 17, and `RUST_LOG=info` adds the faults and the logs of all nodes.

// The futures that start and stop a broker are nested too deeply for the default.
#![recursion_limit = "256"]

#[path = "../it/backup.rs"]
mod backup;
mod clients;
mod copies;
mod damage;
mod faults;
mod invariants;
mod membership;
mod milestones;
mod nodes;
mod runner;
#[path = "../it/share_requests.rs"]
mod share_requests;
mod unclean_elections;

use std::time::Duration;

use clients::{Clients, Event};
use faults::Faults;
use headwater_env::sim::{self, SimEnv};
use invariants::{Invariant, Violation};
use membership::Membership;
use milestones::{Coverage, Milestone};
use nodes::Nodes;
use tokio::time::sleep;

const SEEDS_DEFAULT: u64 = 2;
/// The simulated time between two checks of the invariants.
const STEP: Duration = Duration::from_millis(25);
/// How long the cluster may take to recover once all faults are repaired.
const RECOVERY_MAX: Duration = Duration::from_secs(180);

#[test]
fn the_invariants_hold_under_random_faults() {
    let coverage = Coverage::default();
    runner::for_each(sim::seeds(SEEDS_DEFAULT), |seed| {
        coverage.add(&sim::run(seed, run));
        if seed % 100 == 99 {
            eprintln!("reached seed {seed}");
        }
    });
    coverage.check();
}

/// What the clients observed, and when.
type History = Vec<(Duration, Event)>;

/// What the faults and the clients of a run must agree on.
#[derive(Debug, Clone, Copy)]
struct RunSettings {
    /// Whether topics are flushed. Otherwise they have `headwater.flush=none`.
    flushes: bool,
    /// Whether one node may lose acknowledged records. All partitions then keep three replicas.
    loses_data: bool,
    /// The number of partitions of each topic.
    partitions: i32,
    /// Whether one fault lasts for minutes. The clients are then slower, so that the run stays cheap.
    has_long_outage: bool,
}

async fn run(env: SimEnv) -> History {
    let plan = RunSettings {
        flushes: env.random_below(4) > 0,
        loses_data: env.random_below(3) > 0,
        partitions: pick(&env, &[1, 2, 2, 2, 2, 5]),
        has_long_outage: one_in(&env, 40),
    };
    let invariants = invariants::all(&env, plan);
    tracing::info!(?plan);
    let nodes = Nodes::start(&env, pick(&env, &[3, 3, 3, 4, 5])).await;
    let clients = Clients::start(&env, &nodes, plan).await;
    let membership = Membership::start(&env, &nodes);
    let mut faults = Faults::new(&env, &clients, plan);
    let mut run = Run { env: env.clone(), nodes, clients, membership, invariants, history: Vec::new() };

    while faults.step(&mut run.nodes).await {
        run.step().await;
    }
    tracing::info!("all faults are repaired");
    run.until(|run| run.membership.check_finished()).await;
    run.clients.finish();
    run.until(|run| run.clients.check_finished()).await;
    run.until(|run| damage::check_nothing_is_damaged(&run.nodes)).await;
    run.until(|run| invariants::check_nothing_lags(&run.nodes)).await;
    run.until(|run| run.invariants.iter().try_for_each(|invariant| invariant.at_end(&run.nodes))).await;
    run.history.extend(Milestone::of(&run.nodes).map(|milestone| (env.elapsed(), Event::Reached(milestone))));
    run.nodes.stop_and_verify().await;
    run.history
}

struct Run {
    env: SimEnv,
    nodes: Nodes,
    clients: Clients,
    membership: Membership,
    invariants: Vec<Box<dyn Invariant>>,
    history: History,
}

impl Run {
    /// Lets some time pass, and checks the invariants.
    async fn step(&mut self) {
        sleep(STEP).await;
        self.membership.step(&mut self.nodes).await;
        self.nodes.supervise().await;
        while let Some(event) = self.clients.next_event() {
            tracing::debug!(?event);
            self.invariants.iter_mut().for_each(|invariant| invariant.on_event(&event));
            self.history.push((self.env.elapsed(), event));
        }
        self.invariants.iter_mut().for_each(|invariant| invariant.on_step(&self.nodes));
        for node in self.nodes.observe() {
            self.invariants.iter_mut().for_each(|invariant| invariant.on_node(&node));
        }
    }

    /// Continues until `check` passes. Panics with its error after [`RECOVERY_MAX`].
    async fn until(&mut self, check: impl Fn(&Run) -> Result<(), Violation>) {
        let deadline = self.env.now() + RECOVERY_MAX;
        while let Err(violation) = check(self) {
            assert!(self.env.now() < deadline, "{violation}");
            for _ in 0..20 {
                self.step().await;
            }
        }
    }
}

fn pick<T: Copy>(env: &SimEnv, choices: &[T]) -> T {
    choices[env.random_below(choices.len() as u64) as usize]
}

fn one_in(env: &SimEnv, count: u64) -> bool {
    env.random_below(count) == 0
}

fn millis_below(env: &SimEnv, bound: u64) -> Duration {
    Duration::from_millis(env.random_below(bound))
}

mod long {
    use super::*;

    #[test]
    fn the_same_seed_produces_the_same_history() {
        let seeds = sim::seeds(SEEDS_DEFAULT);
        runner::for_each(seeds.step_by(100), |seed| {
            let first = sim::run(seed, run);
            let second = sim::run(seed, run);
            first.iter().zip(&second).for_each(|(one, other)| assert_eq!(one, other));
            assert_eq!(first.len(), second.len());
        });
    }
}
