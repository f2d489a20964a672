//! A copy knows all topics that it descends from, even if they no longer exist.

use std::sync::Arc;
use std::time::Duration;

use headwater_bucket::{At, SimulatedBucket};
use headwater_client::Origin;
use headwater_copier::{
    BackupOptions, Job, Options, PromotionPlan, Selection, backup, copy, promote, restore,
};
use headwater_env::sim::{self, SimEnv, until};
use tokio::time::sleep;

use crate::support::{Cluster, only};

/// Starts three clusters. The first has the topic `t` with three records.
async fn start(env: &SimEnv) -> [Cluster; 3] {
    let clusters = [Cluster::start(env, 1).await, Cluster::start(env, 1).await, Cluster::start(env, 1).await];
    clusters[0].create("t", 1, &[]).await;
    clusters[0].write("t", 0, 0..3).await;
    clusters
}

fn options() -> Options {
    Options { topics: Selection::of(&["t"]), read_only: true, accepts_loss: true, ..Options::default() }
}

async fn mirror(env: &SimEnv, source: &Cluster, target: &Cluster) {
    copy(&source.admin, None, &target.admin, &options(), &Job::new(env, false)).await.unwrap();
}

/// Without a source, the promotion is forced.
async fn switch(env: &SimEnv, source: Option<&Cluster>, target: &Cluster) {
    let plan = source.map(|source| PromotionPlan {
        source: source.admin.clone(),
        registry: None,
        observe: Duration::ZERO,
    });
    promote(
        &target.admin,
        &options().topics,
        plan,
        Some(headwater_copier::Beyond::Keep),
        [].into(),
        &Job::new(env, false),
    )
    .await
    .unwrap();
}

/// Returns the topic of `cluster` as an origin.
async fn up_to(cluster: &Cluster, end: i64) -> Origin {
    let topic_id = only(cluster.admin.describe_topics(&["t"]).await).topic_id;
    Origin { topic_id, ends: [(0, end)].into(), ..Origin::default() }
}

fn growing(origin: Origin) -> Origin {
    Origin { is_growing: true, ..origin }
}

fn planned(origin: Origin) -> Origin {
    Origin { is_planned: true, ..origin }
}

async fn origins(cluster: &Cluster) -> Vec<Origin> {
    cluster.admin.origins("t").await.unwrap()
}

#[test]
fn a_clone_of_a_copy_keeps_its_ends_and_gaps_when_both_origins_are_gone() {
    sim::run(1, async |env| {
        let [a, b, mut c] = start(&env).await;
        mirror(&env, &a, &b).await;
        a.write("t", 0, 3..8).await;
        a.delete_before("t", 0, 6).await;
        mirror(&env, &a, &b).await;
        switch(&env, Some(&a), &b).await;
        assert_eq!(origins(&a).await, []);
        b.write("t", 0, 9..12).await;
        let writable = Options { read_only: false, ..options() };
        copy(&b.admin, None, &c.admin, &writable, &Job::new(&env, false)).await.unwrap();
        let expected = [up_to(&b, 12).await, Origin { gaps: vec![(0, 3..6)], ..up_to(&a, 8).await }];
        tokio::join!(a.delete("t"), b.delete("t"));
        c.crash(0).await;
        c.restart().await;
        assert_eq!(origins(&c).await, expected);
    });
}

#[test]
fn a_running_mirror_learns_where_its_source_was_promoted() {
    sim::run(2, async |env| {
        let [a, b, c] = start(&env).await;
        mirror(&env, &a, &b).await;
        let source = b.admin.clone();
        let target = c.admin.clone();
        let job = Job::new(&env, true);
        let _copier =
            env.spawn("copier", async move { copy(&source, None, &target, &options(), &job).await });
        let expected = [growing(up_to(&b, 3).await), growing(up_to(&a, 3).await)];
        until("both origins grow", async || origins(&c).await == expected).await;

        a.write("t", 0, 3..5).await;
        mirror(&env, &a, &b).await;
        switch(&env, None, &b).await;
        b.write("t", 0, 6..9).await;
        let expected = [growing(up_to(&b, 9).await), up_to(&a, 5).await];
        until("the first origin has ended", async || {
            let found = origins(&c).await;
            assert!(found[1].ends[&0] <= 5, "{found:?}");
            found == expected
        })
        .await;
    });
}

#[test]
fn switching_back_and_forth_keeps_one_entry_for_each_other_topic() {
    sim::run(3, async |env| {
        let [first, mut old, mut new] = start(&env).await;
        mirror(&env, &first, &old).await;
        switch(&env, Some(&first), &old).await;
        for _ in 0..4 {
            old.write("t", 0, 0..2).await;
            let near = up_to(&old, old.range("t", 0).await.end).await;
            let far = up_to(&first, 3).await;
            mirror(&env, &old, &new).await;
            assert_eq!(origins(&new).await, [growing(near.clone()), far.clone()]);
            switch(&env, Some(&old), &new).await;
            assert_eq!(origins(&new).await, [planned(near), planned(far)]);
            std::mem::swap(&mut old, &mut new);
        }
    });
}

#[test]
fn a_restored_topic_has_the_origins_of_the_one_that_was_backed_up() {
    for is_between_rounds in [false, true] {
        sim::run(4, async |env| {
            let [a, b, c] = start(&env).await;
            let bucket = Arc::new(SimulatedBucket::new(4));
            let everything = BackupOptions::default();
            let mut time_ms = 0;
            for numbers in [3..5, 5..7] {
                a.write("t", 0, numbers).await;
                mirror(&env, &a, &b).await;
                sleep(Duration::from_secs(2)).await;
                time_ms = env.wall_ms() - 1000;
                backup(&b.admin, None, bucket.clone(), &everything, &Job::new(&env, false)).await.unwrap();
            }
            let expected = [up_to(&b, 7).await, up_to(&a, 7).await];
            tokio::join!(a.delete("t"), b.delete("t"));
            let at = if is_between_rounds { At::Time(time_ms) } else { At::Latest };
            let options = Options { beyond: Some(headwater_copier::Beyond::Keep), ..Options::default() };
            restore(bucket, at, &c.admin, &options, &Job::new(&env, false)).await.unwrap();
            assert_eq!(origins(&c).await, expected);
        });
    }
}
