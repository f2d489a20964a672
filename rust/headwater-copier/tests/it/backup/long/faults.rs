//! Backups and restores while processes, machines and stores fail.

use headwater_bucket::{Bucket, Faults, bucket_at};
use headwater_client::admin::NewTopic;
use headwater_client::mirror::Change;
use headwater_copier::describe_backup;
use headwater_env::TaskHandle;

use super::*;
use crate::support::crash;

const UNRELIABLE: Faults =
    Faults { outage_percent: 10, lost_answer_percent: 10, late_write_percent: 10, ignores_conditions: false };

/// Starts a continuous backup.
fn follow(
    machine: &SimEnv,
    source: &Cluster,
    bucket: Arc<dyn Bucket>,
) -> (Job, TaskHandle<Result<BackupDescription>>) {
    let job = Job::new(machine, true);
    let admin = source.admin_on(machine);
    let options = BackupOptions { interval: SECOND / 2, rate: Some(2000), ..BackupOptions::default() };
    (job.clone(), machine.spawn("backup", async move { backup(&admin, None, bucket, &options, &job).await }))
}

async fn catch_up(job: &Job) {
    let goal = job.request_goal();
    until("the backup has caught up", async || job.has_reached(goal)).await;
}

async fn disturb(env: &SimEnv, cluster: &mut Cluster) {
    sleep(Duration::from_millis(env.random_below(1500))).await;
    if env.random_below(3) == 0 {
        cluster.crash(env.random_below(cluster.machines.len() as u64) as usize).await;
        cluster.restart().await;
    }
}

/// Even seeds use an unreliable store with a second writer, and odd ones a directory that loses power.
#[test]
fn crashes_of_copiers_nodes_and_stores_leave_an_exact_copy() {
    for seed in sim::seeds(2) {
        sim::run(seed, |env| async move {
            let nodes = 1 + 2 * env.random_below(2) as usize;
            let is_store = seed % 2 == 0;
            let mut source = Cluster::start(&env, nodes).await;
            let mut machine = env.new_machine();
            let store = SimulatedBucket::new(seed);
            let bucket = |machine: &SimEnv| -> Arc<dyn Bucket> {
                if is_store { Arc::new(store.clone()) } else { bucket_at(machine, "/backup", &[]).unwrap() }
            };
            store.set_faults(UNRELIABLE);
            source.create("t", 3, &[]).await;
            for _ in 0..6 {
                let rival = env.new_machine();
                let mut tasks = vec![follow(&machine, &source, bucket(&machine)).1];
                tasks.extend(
                    (is_store && env.random_below(2) == 0).then(|| follow(&rival, &source, bucket(&rival)).1),
                );
                if !is_store {
                    machine.disk().crash_at_op(env.random_below(200));
                }
                source.write_transactions("t", 3).await;
                source.commit("g", "t", 0, source.range("t", 0).await.end).await;
                disturb(&env, &mut source).await;
                for task in tasks.into_iter().filter(|task| task.is_finished() && machine.disk().is_powered())
                {
                    assert_says(&task.await.unwrap().unwrap_err(), "another process has taken over");
                }
                machine = crash(&machine).await;
                machine.disk().crash_at_op(0);
                crash(&rival).await;
            }
            // A late manifest of a dead writer could end the last run, so the store first finishes its writes.
            store.set_faults(Faults::default());
            for _ in 0..100 {
                store.list("data", "").await.unwrap();
                sleep(SECOND / 10).await;
            }
            let job = Job::new(&env, false);
            backup(&source.admin, None, bucket(&machine), &BackupOptions::default(), &job).await.unwrap();
            machine = machine.power_cut().await;
            let check = check_backup(bucket(&machine), true, None, &job).await.unwrap();
            assert_eq!((check.problems, check.strays), (vec![], 0));

            store.set_faults(UNRELIABLE);
            let mut target = Cluster::start(&env, 4 - nodes).await;
            for attempt in 0.. {
                let job = Job::new(&machine, false);
                let admin = target.admin_on(&machine);
                let bucket = bucket(&machine);
                let options = Options { rate: Some(1000), ..Options::default() };
                let task = machine.spawn("restore", async move {
                    restore(bucket, At::Latest, &admin, &options, &job).await
                });
                disturb(&env, &mut target).await;
                if task.is_finished() || attempt == 6 {
                    task.await.unwrap().unwrap();
                    break;
                }
                machine = crash(&machine).await;
            }
            assert_same(&source, &target, "t").await;
            assert_eq!(target.committed("g", "t", 0).await, source.committed("g", "t", 0).await);
        });
    }
}

#[test]
fn a_continuous_backup_outlasts_an_outage_and_yields_to_a_second_one() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        let (job, task) = follow(&sites.env, &sites.source, Arc::new(sites.bucket.clone()));
        catch_up(&job).await;
        sites.bucket.set_faults(Faults { outage_percent: 100, ..Faults::default() });
        sites.source.write("t", 0, 0..3).await;
        assert!(matches!(sites.back_up().await, Err(Error::Bucket(_))));
        assert_eq!(job.progress().state, "retrying");
        sites.bucket.set_faults(Faults::default());
        catch_up(&job).await;
        assert_eq!((job.progress().state, job.progress().records), ("running", 3));
        sites.back_up().await.unwrap();
        assert_says(&task.await.unwrap().unwrap_err(), "another process has taken over");
    });
}

#[test]
fn a_store_without_conditions_and_the_backup_of_another_cluster_are_rejected() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.bucket.set_faults(Faults { ignores_conditions: true, ..Faults::default() });
        assert_says(&sites.back_up().await.unwrap_err(), "ignores conditional writes");
        assert_eq!(sites.keys(""), ["backup.json"]);
        sites.bucket.set_faults(Faults::default());
        std::mem::swap(&mut sites.source, &mut sites.target);
        assert_says(&sites.back_up().await.unwrap_err(), "another cluster");
    });
}

#[test]
fn a_full_disk_and_an_interruption_are_continued() {
    sim::run(0, |env| async move {
        let Sites { env, source, .. } = Sites::start(env.clone(), 1, &[]).await;
        let machine = env.new_machine();
        source.write("t", 0, 0..60).await;
        let run = async |job: &Job, rate| {
            backup(
                &source.admin,
                None,
                bucket_at(&machine, "/backup", &[]).unwrap(),
                &BackupOptions { rate, ..BackupOptions::default() },
                job,
            )
            .await
        };
        let [full, interrupted, last] = [(); 3].map(|()| Job::new(&env, false));
        machine.disk().set_capacity(3000);
        assert_says(&run(&full, None).await.unwrap_err(), "cannot back up t-0 from offset 0");
        machine.disk().remove_capacity_limit();
        let (outcome, ()) = tokio::join!(run(&interrupted, Some(500)), async {
            until("some records are read", async || interrupted.progress().records >= 15).await;
            interrupted.stop();
        });
        assert!(matches!(outcome, Err(Error::Interrupted)));
        assert_eq!(run(&last, None).await.unwrap().topics[0].records, 60);
        assert_eq!(interrupted.progress().records + last.progress().records, 60);
    });
}

/// osodevops/kafka-backup#67.
#[test]
fn a_stalled_broker_holds_back_only_its_own_partitions() {
    sim::run(0, |env| async move {
        let source = Cluster::start(&env, 3).await;
        let bucket = Arc::new(SimulatedBucket::new(0));
        let topic = NewTopic {
            name: "t".into(),
            partitions: Some(3),
            replication_factor: Some(1),
            ..NewTopic::default()
        };
        only(source.admin.create_topics(&[topic], false).await);
        for partition in 0..3 {
            source.write("t", partition, 0..2).await;
        }
        source.machines[2].pause();
        let (job, _) = follow(&env, &source, bucket.clone());
        let stored = async || {
            let stored = describe_backup(bucket.clone(), At::Latest, &job).await.ok()?;
            Some((stored.topics.first()?.records, stored.complete))
        };
        until("two partitions are stored", async || stored().await == Some((4, false))).await;
        source.machines[2].resume();
        until("all are stored", async || stored().await == Some((6, true))).await;
    });
}

#[test]
fn a_restore_continues_an_interrupted_promotion() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..2).await;
        sites.back_up().await.unwrap();
        let admin = sites.target.admin.clone();
        for delay_ms in 0..12 {
            sites.restore_with(At::Latest, Options { read_only: true, ..Options::default() }).await.unwrap();
            let mirror = admin.describe_mirrors(None).await.unwrap().remove("t").unwrap().mirror;
            let change =
                Change::Promote { topics: vec![mirror.topic_id], is_planned: false, discards: false };
            admin.alter_mirror(&mirror, change).await.unwrap();
            sleep(Duration::from_millis(delay_ms)).await;
            sites.restore().await.unwrap();
            assert_same(&sites.source, &sites.target, "t").await;
            sites.target.delete("t").await;
        }
    });
}

#[test]
fn a_group_stays_in_the_backup_while_its_coordinator_is_down() {
    sim::run(0, |env| async move {
        let mut source = Cluster::start(&env, 3).await;
        let bucket = Arc::new(SimulatedBucket::new(0));
        for (name, partitions) in [("t", Some(3)), ("__consumer_offsets", Some(1))] {
            let topic = NewTopic {
                name: name.into(),
                partitions,
                replication_factor: Some(1),
                ..NewTopic::default()
            };
            only(source.admin.create_topics(&[topic], false).await);
        }
        source.commit("g", "t", 0, 0).await;
        let (job, _) = follow(&env, &source, bucket.clone());
        catch_up(&job).await;
        let host = only(source.admin.describe_groups(&["g"]).await).coordinator.unwrap().host;
        source
            .crash(source.machines.iter().position(|machine| machine.ip().to_string() == host).unwrap())
            .await;
        let stored = async || describe_backup(bucket.clone(), At::Latest, &job).await.unwrap();
        let fenced_ms = env.wall_ms() + 90_000;
        sleep(90 * SECOND).await;
        until("a round has begun after the crash", async || stored().await.time_ms > fenced_ms).await;
        assert_eq!(stored().await.groups, ["g"]);
    });
}
