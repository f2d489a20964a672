//! Recovery points, while an exactly-once pipeline runs. Its invariants, after a disaster at any moment:
//!
//! - Each output partition has the results of all inputs below the group's offset.
//! - At an exact point, it has no others.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::IsolationLevel::ReadCommitted;
use headwater_client::mirror::MirrorStatus;
use headwater_client::{ClientError, GroupMetadata, ProduceRecord, Producer};
use headwater_copier::{Beyond, Error, Job, Options, Result, Selection, promote, status};
use headwater_env::sim::{self, SimEnv, until};
use headwater_record::TopicPartition;
use tokio::time::sleep;

use crate::mirror::{Sites, assert_fails, everything};
use crate::support::{COMPACTED, Cluster, crash, lines, only, producer, send};

/// One worker reads each partition of `t`. It writes each result to all partitions of `results`.
const WORKERS: i32 = 2;
const OUTPUTS: i32 = 3;
const INPUTS: usize = 3000;

/// Starts the pipeline on a new machine, and returns that.
pub(crate) async fn start_pipeline(env: &SimEnv, source: &Cluster) -> SimEnv {
    source.create("results", OUTPUTS, &[]).await;
    let machine = env.new_machine();
    let inputs = source.producer(&[("compression.type", "lz4")]);
    for worker in 0..WORKERS {
        let record = ProduceRecord { partition: Some(worker), ..ProduceRecord::default() };
        for _ in 0..INPUTS {
            drop(inputs.send(&inputs.topic("t").unwrap(), &record).await.unwrap());
        }
    }
    inputs.close(Duration::from_secs(60)).await.unwrap();
    for worker in 0..WORKERS {
        let own = machine.clone();
        let addresses = source.addresses.clone();
        let admin = source.admin_on(&machine);
        machine.spawn("worker", async move {
            loop {
                let producer =
                    producer(&own, &addresses, &[("transactional.id", &format!("worker-{worker}"))]);
                let Err(_) = work(&own, &admin, &producer, worker).await;
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    machine
}

async fn work(
    env: &SimEnv,
    admin: &headwater_client::Admin,
    producer: &Producer,
    worker: i32,
) -> std::result::Result<Infallible, ClientError> {
    producer.init_transactions(None).await?;
    let input = TopicPartition::new("t", worker);
    let first = admin.list_group_offsets("g", None).await?.remove(&input).flatten().map_or(0, |at| at.offset);
    let group = GroupMetadata {
        group_id: "g".into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        topic_ids: [].into(),
    };
    for offset in first..INPUTS as i64 {
        producer.begin_transaction()?;
        let key = worker.to_string();
        let value = offset.to_string();
        for partition in 0..OUTPUTS {
            let partition = Some(partition);
            let key = Some(key.as_bytes());
            let value = Some(value.as_bytes());
            let record = ProduceRecord { partition, key, value, ..ProduceRecord::default() };
            drop(producer.send(&producer.topic("results")?, &record).await?);
        }
        producer
            .send_offsets_to_transaction(&[(input.clone(), (offset + 1).into())].into(), &group, None)
            .await?;
        producer.commit_transaction(None).await?;
        sleep(Duration::from_millis(env.random_below(150))).await;
    }
    std::future::pending().await
}

/// Checks that the results include those of all inputs below `offsets`. Returns how many more there are.
fn surplus(results: &[Vec<crate::support::Record>], offsets: &[i64]) -> usize {
    let mut surplus = 0;
    for (worker, offset) in offsets.iter().enumerate() {
        for records in results {
            let own = records.iter().filter(|record| record.1 == Some(worker.to_string()));
            let inputs = Vec::from_iter(own.map(|record| record.2.as_ref().unwrap().parse::<i64>().unwrap()));
            assert_eq!(inputs, Vec::from_iter(0..inputs.len() as i64));
            surplus +=
                inputs.len().checked_sub(*offset as usize).expect("the group is not ahead of its results");
        }
    }
    surplus
}

/// Checks that the pipeline would skip nothing in a recovered cluster. Returns how many results it would repeat.
pub(crate) async fn repeats(cluster: &Cluster) -> usize {
    let results = join_all((0..OUTPUTS).map(|index| cluster.read("results", index, ReadCommitted))).await;
    let offsets = join_all((0..WORKERS).map(|worker| cluster.committed("g", "t", worker))).await;
    surplus(&results, &Vec::from_iter(offsets.into_iter().map(|offset| offset.expect("the group is copied"))))
}

async fn force(sites: &Sites, beyond: Option<Beyond>) -> Result<String> {
    let job = Job::new(&sites.env.clone().into(), false);
    promote(&sites.target.admin, &everything().topics, None, beyond, [].into(), &job).await?;
    Ok(lines(&job.take_warnings()))
}

async fn status_of_t(sites: &Sites) -> MirrorStatus {
    status(&sites.target.admin, &everything().topics).await.unwrap().pop().unwrap()
}

/// Crashes a node, or cuts it off for a while.
async fn disturb(env: &SimEnv, cluster: &mut Cluster) {
    let node = env.random_below(cluster.machines.len() as u64) as usize;
    let outage = Duration::from_millis(env.random_below(4000));
    if env.random_below(2) == 0 {
        cluster.crash(node).await;
        sleep(outage).await;
        cluster.restart().await;
    } else {
        cluster.machines[node].pause();
        sleep(outage * 3).await;
        cluster.machines[node].resume();
    }
}

#[test]
fn records_beyond_the_point_need_a_decision() {
    for beyond in [Beyond::Keep, Beyond::Discard] {
        sim::run(1, async |env| {
            let machine = env.new_machine();
            let sites = Sites::start(env, 1, &[]).await;
            let pipeline = start_pipeline(&sites.env, &sites.source).await;
            sleep(Duration::from_secs(1)).await;
            let mut mirror = sites.mirror(&machine, everything());
            mirror.catch_up().await;
            sleep(Duration::from_secs(1)).await;
            tokio::join!(machine.kill(), pipeline.kill());

            assert_fails(force(&sites, None).await, "s old, and records beyond it were copied: offsets");
            assert_eq!(status_of_t(&sites).await.state.name(), "mirroring");
            // As if the copier had ended before it committed the offsets of the point.
            sites.target.commit("g", "t", 0, 0).await;
            let read = sites.target.range("results", 0).await.end;
            sites.target.commit("local", "results", 0, read).await;
            let job = Job::new(&sites.env.clone().into(), false);
            let topics = everything().topics;
            job.stop();
            let stopped = promote(&sites.target.admin, &topics, None, Some(beyond), [].into(), &job).await;
            assert!(matches!(stopped, Err(Error::Interrupted)));
            assert_eq!(sites.target.committed("local", "results", 0).await, Some(read));

            let warnings = force(&sites, Some(beyond)).await.unwrap();
            let keeps = beyond == Beyond::Keep;
            let expected = if keeps {
                ["were kept", "may repeat"]
            } else {
                ["were discarded", "no transaction is split"]
            };
            assert!(expected.iter().all(|text| warnings.contains(text)), "{warnings}");
            assert_eq!(repeats(&sites.target).await > 0, keeps);
            let end = status(&sites.target.admin, &everything().topics).await.unwrap()[0].partitions[0].end;
            assert_eq!(sites.target.committed("local", "results", 0).await, end);
            assert_eq!(end == Some(read), keeps);

            let again = force(&sites, None).await.unwrap();
            assert!(again.contains(expected[1]) && !again.contains("`g` is not"), "{again}");
            // As if the promotion had been interrupted just after the copier's last point.
            sites.target.commit("g", "t", 0, 0).await;
            assert!(force(&sites, None).await.unwrap().contains("`g` is not at the recovery point"));
        });
    }
}

#[test]
fn a_clone_of_a_running_pipeline_is_exact() {
    sim::run(2, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        start_pipeline(&sites.env, &sites.source).await;
        sleep(Duration::from_secs(1)).await;
        sites.copy(Options { read_only: false, rate: Some(30_000), ..everything() }).await.unwrap();
        assert_eq!(repeats(&sites.target).await, 0);
    });
}

#[test]
fn the_point_of_a_quiet_mirror_is_never_five_seconds_old() {
    sim::run(3, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let mut mirror = sites.mirror(&sites.env, everything());
        mirror.catch_up().await;
        for _ in 0..40 {
            sites.source.write("t", 0, 0..1).await;
            sleep(Duration::from_millis(300)).await;
            let now_ms = headwater_env::Env::from(sites.env.clone()).wall_ms();
            assert!(now_ms - status_of_t(&sites).await.recovery_point.unwrap().time_ms < 5000);
        }
    });
}

#[test]
fn compaction_and_deletion_leave_what_the_point_needs() {
    sim::run(4, async |env| {
        let machine = env.new_machine();
        let sites = Sites::start(env, 1, COMPACTED).await;
        let Sites { source, target, .. } = &sites;
        let writer = sites.source.producer(&[]);
        source.create("purged", 1, &[]).await;
        source.write("purged", 0, 0..3).await;
        source.commit("g", "purged", 0, 1).await;
        send(&writer, "t", 0, "key", Some("at the point")).await;
        let open = source.transaction("open").await;
        send(&open, "t", 0, "key", Some("open at the point")).await;
        let mut mirror = sites.mirror(&machine, everything());
        mirror.catch_up().await;

        source.delete_before("purged", 0, 3).await;
        source.write("purged", 0, 3..4).await;
        for _ in 0..2 {
            sleep(Duration::from_millis(600)).await;
            send(&writer, "t", 0, "key", Some("later")).await;
        }
        open.commit_transaction(None).await.unwrap();
        sleep(Duration::from_millis(200)).await;
        machine.kill().await;
        sleep(Duration::from_secs(90)).await;
        force(&sites, Some(Beyond::Discard)).await.unwrap();
        assert_eq!((target.offsets("t", 0).await, target.offsets("purged", 0).await), (vec![0], vec![1, 2]));
    });
}

#[test]
fn status_and_promotion_report_a_group_that_a_trial_read_has_stopped() {
    sim::run(5, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { env, source, target } = &sites;
        source.write("t", 0, 0..9).await;
        source.commit("g", "t", 0, 2).await;
        let mut mirror = sites.mirror(env, everything());
        mirror.catch_up().await;
        target.commit("g", "t", 0, 9).await;
        until("the status shows it", async || status_of_t(&sites).await.stopped_groups == ["g"]).await;

        only(target.admin.delete_groups(&["g"]).await);
        mirror.catch_up().await;
        assert!(status_of_t(&sites).await.stopped_groups.is_empty());
        assert_eq!(target.committed("g", "t", 0).await, Some(2));

        target.commit("g", "t", 0, 9).await;
        let warnings = force(&sites, None).await.unwrap();
        assert!(
            warnings.contains("`g` is not at the recovery point") && warnings.contains("--topic t --to 0:2`"),
            "{warnings}"
        );
        assert_eq!(target.committed("g", "t", 0).await, Some(9));
    });
}

#[test]
fn a_suggested_command_quotes_the_group() {
    sim::run(5, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let group = "$(reboot)";
        sites.source.write("t", 0, 0..9).await;
        sites.source.commit(group, "t", 0, 2).await;
        let mut mirror = sites.mirror(&sites.env, everything());
        mirror.catch_up().await;
        sites.target.commit(group, "t", 0, 9).await;
        let warnings = force(&sites, None).await.unwrap();
        assert!(warnings.contains("headwater group reset '$(reboot)' --topic t"), "{warnings}");
    });
}

#[test]
fn status_and_promotion_report_topics_that_are_not_at_the_point() {
    sim::run(6, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { env, source, target } = &sites;
        source.create("early", 1, &[]).await;
        let mut mirror = sites.mirror(env, everything());
        mirror.catch_up().await;
        let job = Job::new(env, false);
        promote(&target.admin, &Selection::of(&["early"]), None, None, [].into(), &job).await.unwrap();
        assert!(lines(&job.take_warnings()).contains("a separate promotion: `t`"));

        for name in ["deleted", "results"] {
            target.create(name, 1, &[]).await;
            source.create(name, 1, &[]).await;
        }
        mirror.catch_up().await;
        assert_eq!(status_of_t(&sites).await.stopped_topics, ["deleted", "results"]);
        target.delete("deleted").await;
        mirror.catch_up().await;
        assert_eq!(status_of_t(&sites).await.stopped_topics, ["results"]);
        let warnings = force(&sites, None).await.unwrap();
        for expected in ["`results` was not copied", "a separate promotion: `early`"] {
            assert!(warnings.contains(expected), "{warnings}");
        }
    });
}

#[test]
fn a_restart_that_names_no_groups_keeps_copying_them() {
    sim::run(7, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..9).await;
        for (offset, groups) in [(2, Selection::of(&["g"])), (5, Selection::default())] {
            sites.source.commit("g", "t", 0, offset).await;
            sites.copy(Options { groups, ..everything() }).await.unwrap();
            assert_eq!(sites.target.committed("g", "t", 0).await, Some(offset));
        }
    });
}

mod long {
    use super::*;

    #[test]
    fn no_point_splits_a_transaction_under_any_faults() {
        for seed in sim::seeds(1) {
            sim::run(seed, async |env| {
                let mut source = Cluster::start(&env, 3).await;
                source.create("t", WORKERS, &[]).await;
                let machine = start_pipeline(&env, &source).await;
                let admin = source.admin.clone();
                let mut points = Vec::new();
                let taking = async {
                    loop {
                        points.extend(
                            admin.take_recovery_point(&["t", "results"], &["g"]).await.map(|found| found.0),
                        );
                        sleep(Duration::from_millis(env.random_below(50))).await;
                    }
                };
                let faults = async {
                    for _ in 0..2 {
                        sleep(Duration::from_secs(3)).await;
                        disturb(&env, &mut source).await;
                    }
                    sleep(Duration::from_secs(3)).await;
                };
                tokio::select! { biased; () = faults => {}, () = taking => {} }
                machine.kill().await;

                assert!(points.len() > 10, "{}", points.len());
                for index in 0..OUTPUTS {
                    let commits = source.commit_markers("results", index).await;
                    for point in &points {
                        let offsets = point["t"].1.groups.iter().flat_map(|group| &group.offsets);
                        let end = point["results"].1.partition(index as usize).end;
                        let committed = commits.iter().filter(|offset| **offset < end).count();
                        assert_eq!(committed as i64, offsets.map(|one| one.1).sum::<i64>(), "{point:?}");
                    }
                }
            });
        }
    }

    #[test]
    fn a_forced_promotion_keeps_a_pipeline_exact_under_any_faults() {
        for seed in sim::seeds(1) {
            sim::run(seed, async |env| {
                let mut sites = Sites::start(env.clone(), if seed % 2 == 0 { 3 } else { 1 }, &[]).await;
                let pipeline = start_pipeline(&env, &sites.source).await;
                let mut machine = env.new_machine();
                let _mirror = sites.mirror(&machine, everything());
                for worker in 0..WORKERS {
                    until("the group is copied", async || {
                        sites.target.committed("g", "t", worker).await.is_some()
                    })
                    .await;
                }
                machine = crash(&machine).await;
                let _throttled = sites.mirror(
                    &machine,
                    Options { rate: Some(2000 + env.random_below(10_000)), ..everything() },
                );
                disturb(&env, if env.random_below(2) == 0 { &mut sites.source } else { &mut sites.target })
                    .await;
                sleep(Duration::from_millis(env.random_below(6000))).await;
                // The copier may also survive, and go on storing points during the promotion.
                if env.random_below(2) == 0 {
                    machine.kill().await;
                    pipeline.kill().await;
                }
                let interruption = Duration::from_millis(env.random_below(100));
                drop(tokio::time::timeout(interruption, force(&sites, Some(Beyond::Discard))).await);
                disturb(&env, &mut sites.target).await;
                force(&sites, Some(Beyond::Discard)).await.unwrap();
                assert_eq!(repeats(&sites.target).await, 0);
                disturb(&env, &mut sites.target).await;
                assert_eq!(repeats(&sites.target).await, 0);
            });
        }
    }
}
