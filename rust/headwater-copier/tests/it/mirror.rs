//! Clones, mirrors and promotions, with the cases that users have reported for other tools.

use std::time::Duration;

use headwater_client::IsolationLevel::ReadCommitted;
use headwater_client::mirror::{Change, PartitionChange, StopKind, Stopped};
use headwater_copier::{
    Error, Job, Options, PromotionPlan, Report, Result, Selection, copy, promote, status,
};
use headwater_env::TaskHandle;
use headwater_env::sim::{self, SimEnv, until};
use headwater_record::TopicPartition;
use tokio::time::sleep;

use crate::support::{COMPACTED, Cluster, assert_same, crash, lines, only, send};

pub(crate) fn everything() -> Options {
    let all = Selection::of(&["*"]);
    Options { topics: all.clone(), groups: all, read_only: true, ..Options::default() }
}

pub(crate) struct Copier {
    job: Job,
    task: TaskHandle<Result<Report>>,
}

impl Copier {
    fn start(machine: &SimEnv, source: &Cluster, target: &Cluster, options: Options, follows: bool) -> Self {
        let job = Job::new(&machine.clone().into(), follows);
        let source = source.admin_on(machine);
        let target = target.admin_on(machine);
        let own = job.clone();
        Self {
            job,
            task: machine.spawn("copier", async move { copy(&source, None, &target, &options, &own).await }),
        }
    }

    pub(crate) async fn catch_up(&mut self) {
        let goal = self.job.request_goal();
        until("the mirror has caught up", async || self.job.has_reached(goal) || self.task.is_finished())
            .await;
        assert!(self.job.has_reached(goal), "{:?}", (&mut self.task).await);
    }
}

pub(crate) struct Sites {
    pub(crate) env: SimEnv,
    pub(crate) source: Cluster,
    pub(crate) target: Cluster,
}

impl Sites {
    /// The source has the topic `t` with two partitions.
    pub(crate) async fn start(env: SimEnv, nodes: usize, settings: &[(&str, &str)]) -> Self {
        let (source, target) = tokio::join!(Cluster::start(&env, nodes), Cluster::start(&env, nodes));
        source.create("t", 2, settings).await;
        Self { env, source, target }
    }

    pub(crate) fn mirror(&self, machine: &SimEnv, options: Options) -> Copier {
        Copier::start(machine, &self.source, &self.target, options, true)
    }

    pub(crate) async fn copy(&self, options: Options) -> Result<Report> {
        Copier::start(&self.env, &self.source, &self.target, options, false).task.await.unwrap()
    }

    /// Also returns the warnings.
    async fn promote(&self, is_planned: bool) -> Result<(Report, String)> {
        let job = Job::new(&self.env.clone().into(), false);
        let plan = is_planned.then(|| PromotionPlan {
            source: self.source.admin.clone(),
            registry: None,
            observe: Duration::ZERO,
        });
        let report = promote(&self.target.admin, &Selection::of(&["t"]), plan, None, [].into(), &job).await?;
        Ok((report, lines(&job.take_warnings())))
    }
}

#[track_caller]
pub(crate) fn assert_fails<T: std::fmt::Debug>(outcome: Result<T>, expected: &str) {
    let text = outcome.unwrap_err().to_string();
    assert!(text.contains(expected), "{text}");
}

#[test]
fn patterns_match_whole_names() {
    let selection = Selection { exclude: vec!["*-test".into()], ..Selection::of(&["a.b", "x*y*x", "shop*"]) };
    let names = ["a.b", "a-b", "a.bc", "xyx", "x1y2x", "xx", "x", "shop", "shop-test", "workshop"];
    assert_eq!(
        Vec::from_iter(names.into_iter().filter(|name| selection.matches(name))),
        ["a.b", "xyx", "x1y2x", "shop"]
    );
}

#[test]
fn a_source_that_was_rolled_back_and_has_grown_stops_the_mirror() {
    for keeps_running in [false, true] {
        sim::run(1, async move |env| {
            let mut sites = Sites::start(env, 1, &[]).await;
            let machine = sites.env.new_machine();
            sites.source.write("t", 0, 0..3).await;
            let snapshot = sites.source.snapshot().await;
            for partition in 0..2 {
                sites.source.write("t", partition, 3..6).await;
            }
            let mut mirror = sites.mirror(&machine, everything());
            mirror.catch_up().await;
            if keeps_running {
                machine.pause()
            } else {
                drop(crash(&machine).await)
            }
            sites.source.roll_back(&snapshot).await;
            // The second partition has the same end as before.
            sites.source.write("t", 0, 10..15).await;
            sites.source.write("t", 1, 10..13).await;
            if keeps_running {
                machine.resume();
                assert_fails(mirror.task.await.unwrap(), "was rolled back");
            }
            assert_fails(sites.promote(true).await, "was rolled back");
            let found = status(&sites.target.admin, &Selection::of(&["t"])).await.unwrap().remove(0);
            assert!(found.partitions.iter().all(|one| one.stopped.is_some()), "{found:?}");
            assert_eq!(sites.target.range("t", 0).await, 0..6);
        });
    }
}

#[test]
fn an_offline_topic_does_not_hold_back_the_groups_of_others() {
    sim::run(1, async |env| {
        let mut sites = Sites::start(env, 3, &[]).await;
        sites.source.write("t", 0, 0..5).await;
        sites.source.commit("g", "t", 0, 2).await;
        let _mirror = sites.mirror(&sites.env, everything());
        sites.source.lose_topic("scratch").await;
        sleep(Duration::from_secs(20)).await;
        sites.source.commit("g", "t", 0, 5).await;
        // A call that began before the topic went offline takes a minute to time out.
        let is_copied = async || sites.target.committed("g", "t", 0).await == Some(5);
        sim::until_within(Duration::from_secs(70), "the new offset is copied", is_copied).await;
        let stopped = async || {
            status(&sites.target.admin, &Selection::of(&["t"])).await.unwrap().remove(0).stopped_topics
        };
        assert_eq!(stopped().await, ["scratch"]);
        sites.source.restart().await;
        until("the topic is back", async || stopped().await.is_empty()).await;
    });
}

/// KAFKA-12635.
#[test]
fn a_partition_whose_records_have_expired_keeps_its_offsets() {
    sim::run(1, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..100).await;
        sites.source.commit("g", "t", 0, 100).await;
        sites.source.delete_before("t", 0, 100).await;
        sites.copy(everything()).await.unwrap();
        assert_eq!(sites.target.range("t", 0).await, 100..100);
        assert_eq!(sites.target.committed("g", "t", 0).await, Some(100));
    });
}

/// KAFKA-12468.
#[test]
fn a_group_never_passes_a_throttled_copy_and_is_left_alone_once_it_is_used() {
    sim::run(2, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { env, source, target } = &sites;
        source.write("t", 0, 0..60).await;
        source.commit("g", "t", 0, 60).await;
        let began = env.elapsed();
        let mut mirror = sites.mirror(env, Options { rate: Some(300), ..everything() });
        while mirror.job.progress().records < 60 {
            sleep(Duration::from_millis(250)).await;
            if let Some(offset) = target.committed("g", "t", 0).await {
                assert!(offset <= target.range("t", 0).await.end);
            }
        }
        let rate = mirror.job.progress().bytes as f64 / (env.elapsed() - began).as_secs_f64();
        assert!((250.0..320.0).contains(&rate), "{rate}");
        mirror.catch_up().await;
        assert_eq!(target.committed("g", "t", 0).await, Some(60));

        target.commit("g", "t", 0, 7).await;
        source.commit("g", "t", 0, 50).await;
        mirror.catch_up().await;
        assert_eq!(target.committed("g", "t", 0).await, Some(7));
        assert!(lines(&mirror.job.take_warnings()).contains("`g` has been used in the target"));
    });
}

/// apache/kafka#23091.
#[test]
fn retention_that_overtakes_a_paused_copier_stops_only_that_partition() {
    sim::run(3, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { source, target, .. } = &sites;
        let machine = sites.env.new_machine();
        source.write("t", 0, 0..3).await;
        let mut mirror = sites.mirror(&machine, everything());
        mirror.catch_up().await;
        machine.pause();
        sleep(Duration::from_secs(1)).await;
        source.write("t", 0, 3..10).await;
        source.write("t", 1, 0..2).await;
        source.delete_before("t", 0, 8).await;
        machine.resume();
        mirror.catch_up().await;
        assert_eq!(mirror.job.progress().state, "degraded");
        assert_eq!((target.range("t", 0).await, target.range("t", 1).await), (0..3, 0..2));

        assert_fails(sites.promote(true).await, "t-0: the source removed offsets 3 to 7");
        source.write("t", 0, 10..11).await;
        let report = sites.copy(Options { accepts_loss: true, ..everything() }).await.unwrap();
        let partition = &report.topics[0].partitions[0];
        assert_eq!((partition.gaps[0].start, partition.gaps[0].end, &partition.stopped), (3, 8, &None));
        assert_same(source, target, "t").await;
        assert_fails(mirror.task.await.unwrap(), "another copier has taken over");
    });
}

/// apache/kafka#23091.
#[test]
fn a_recreated_topic_with_more_records_stops_the_copy() {
    sim::run(4, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let source = &sites.source;
        let machine = sites.env.new_machine();
        source.write("t", 0, 0..3).await;
        let mut mirror = sites.mirror(&machine, everything());
        mirror.catch_up().await;
        machine.pause();
        source.delete("t").await;
        source.create("t", 2, &[]).await;
        source.write("t", 0, 0..9).await;
        machine.resume();
        assert_fails(
            mirror.task.await.unwrap(),
            "t-0: the source topic was recreated when the copy was at offset 3",
        );
        assert_fails(
            sites.copy(everything()).await,
            "was recreated when the copy was at the offsets 0:3,1:0",
        );
        assert_fails(sites.promote(true).await, "only a forced promotion");
        assert_eq!(sites.target.range("t", 0).await, 0..3);
    });
}

#[test]
fn a_missed_tombstone_stops_the_copy_until_it_is_copied_again_or_accepted() {
    for recopies in [true, false] {
        sim::run(5, async |env| {
            let sites = Sites::start(env, 1, COMPACTED).await;
            let source = &sites.source;
            let producer = sites.source.producer(&[]);
            send(&producer, "t", 0, "deleted", Some("value")).await;
            sites.copy(everything()).await.unwrap();
            send(&producer, "t", 0, "deleted", None).await;
            while source.offsets("t", 0).await[0] < 2 {
                send(&producer, "t", 0, "other", Some("value")).await;
                sleep(Duration::from_secs(1)).await;
            }
            assert_fails(sites.copy(everything()).await, "t-0: the source may have removed tombstones");
            sites.copy(Options { recopies, accepts_loss: !recopies, ..everything() }).await.unwrap();
            assert_eq!(sites.target.offsets("t", 0).await.contains(&0), !recopies);
            assert_eq!(sites.target.range("t", 0).await.end, source.range("t", 0).await.end);
        });
    }
}

#[test]
fn old_tombstones_that_expire_during_a_clone_do_not_stop_it() {
    sim::run(11, async |env| {
        let sites = Sites::start(env, 1, &[COMPACTED, &[("delete.retention.ms", "20000")]].concat()).await;
        let source = &sites.source;
        let producer = sites.source.producer(&[]);
        source.write("t", 0, 0..14).await;
        send(&producer, "t", 0, "0", None).await;
        let keep_writing = async || {
            send(&producer, "t", 0, "other", Some("value")).await;
            sleep(Duration::from_secs(1)).await;
        };
        while source.offsets("t", 0).await[0] == 0 {
            keep_writing().await;
        }
        sleep(Duration::from_secs(14)).await;
        assert!(source.offsets("t", 0).await.contains(&14));
        let clone = Copier::start(
            &sites.env,
            source,
            &sites.target,
            Options { rate: Some(70), ..everything() },
            false,
        );
        while !clone.task.is_finished() {
            keep_writing().await;
        }
        clone.task.await.unwrap().unwrap();
        assert!(!sites.target.offsets("t", 0).await.contains(&14));
    });
}

#[test]
fn a_mirror_follows_topics_partitions_and_the_log_start_without_delay() {
    sim::run(6, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { env, source, target } = &sites;
        let mut mirror = sites.mirror(env, everything());
        mirror.catch_up().await;
        target.create("taken", 1, &[]).await;
        for topic in ["new", "taken"] {
            source.create(topic, 1, &[]).await;
            source.write(topic, 0, 0..2).await;
        }
        only(source.admin.create_partitions(&[("t".into(), 3.into())].into(), false).await);
        source.write("t", 2, 0..4).await;
        until("all is copied", async || mirror.job.progress().records == 6).await;
        assert!(mirror.job.progress().stopped[0].to_string().contains("taken"));
        source.delete_before("t", 2, 3).await;
        until("the start follows", async || target.range("t", 2).await == (3..4)).await;
        for topic in ["t", "new"] {
            assert_same(source, target, topic).await;
        }

        source.delete("new").await;
        source.create("new", 1, &[]).await;
        source.write("new", 0, 0..2).await;
        until("the recreated topic stops", async || mirror.job.progress().stopped.len() == 2).await;
        target.delete("new").await;
        mirror.catch_up().await;
        assert_same(source, target, "new").await;

        sites.promote(true).await.unwrap();
        sleep(Duration::from_secs(10)).await;
        for offset in 2..6 {
            source.write("new", 0, offset..offset + 1).await;
            sleep(Duration::from_millis(100)).await;
            assert_eq!(target.range("new", 0).await.end, offset + 1);
        }
    });
}

/// From the discussion of KIP-1279: all clusters assign the same producer ids.
#[test]
fn new_records_of_a_promoted_mirror_reach_the_next_mirror() {
    sim::run(7, async |env| {
        let third = Cluster::start(&env, 1).await;
        let sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..1).await;
        sites.copy(everything()).await.unwrap();
        let mut onward = Copier::start(&sites.env, &sites.target, &third, everything(), true);
        onward.catch_up().await;
        sites.promote(false).await.unwrap();
        sites.target.write("t", 0, 1..2).await;
        onward.catch_up().await;
        assert_eq!(third.offsets("t", 0).await, [0, 2]);
    });
}

#[test]
fn a_forced_promotion_reports_what_is_missing_and_what_it_aborts() {
    sim::run(8, async |env| {
        let mut sites = Sites::start(env, 1, &[]).await;
        let open = sites.source.transaction("open").await;
        send(&open, "t", 0, "key", Some("uncommitted")).await;
        sites.source.write("t", 0, 1..10).await;
        let mirror = sites.mirror(&sites.env, Options { rate: Some(10), ..everything() });
        until("two records are copied", async || mirror.job.progress().records == 2).await;
        sites.source.crash(0).await;
        let (report, warnings) = sites.promote(false).await.unwrap();
        assert_eq!(
            (report.topics[0].lag, report.topics[0].partitions[0].aborted[0].first_offset),
            (Some(8), 0)
        );
        for expected in ["t-0 lacks offsets 2 to 9", "t-0: aborted 1 open transaction", "s ago"] {
            assert!(warnings.contains(expected), "{warnings}");
        }
        assert_eq!(sites.target.offsets("t", 0).await, [1]);
        until("the mirror ends", async || mirror.task.is_finished()).await;
        mirror.task.await.unwrap().unwrap();
    });
}

#[test]
fn a_planned_switch_can_be_reversed_again_and_again() {
    sim::run(9, async |env| {
        let mut sites = Sites::start(env, 1, &[]).await;
        for round in 1..=3 {
            sites.source.write_transactions("t", 2).await;
            sites.copy(everything()).await.unwrap();
            sites.source.write("t", 0, 0..3).await;
            sites.source.commit("g", "t", 0, round).await;
            let (report, warnings) = sites.promote(true).await.unwrap();
            assert_eq!((report.topics[0].lag, &*warnings), (Some(0), ""));
            assert_same(&sites.source, &sites.target, "t").await;
            assert_eq!(sites.target.committed("g", "t", 0).await, Some(round));
            std::mem::swap(&mut sites.source, &mut sites.target);
        }
    });
}

#[test]
fn a_clone_gives_up_after_a_long_outage_and_continues_later() {
    sim::run(10, async |env| {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..20).await;
        let writable = Options { read_only: false, ..everything() };
        let slow = Options { rate: Some(100), ..writable.clone() };
        let clone = Copier::start(&sites.env, &sites.source, &sites.target, slow, false);
        until("it has begun", async || clone.job.progress().records > 0).await;
        sites.source.crash(0).await;
        until("it retries", async || clone.job.progress().state == "retrying").await;
        assert!(matches!(clone.task.await.unwrap(), Err(Error::Source(_))));

        sites.source.restart().await;
        sites.copy(writable).await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
        sites.target.write("t", 0, 0..1).await;
    });
}

#[test]
fn kills_second_copiers_lost_answers_and_outages_leave_an_exact_copy() {
    for seed in sim::seeds(1) {
        sim::run(seed, async |env| {
            let mut sites = Sites::start(env.clone(), if seed % 2 == 0 { 3 } else { 1 }, &[]).await;
            let mut machine = env.new_machine();
            let mut mirror = sites.mirror(&machine, everything());
            for _ in 0..12 {
                // The copier finds a backlog, so the fault hits it at work.
                machine.pause();
                sites.source.write_transactions("t", 2).await;
                machine.resume();
                sleep(Duration::from_millis(env.random_below(30))).await;
                let side = if env.random_below(3) == 0 { &mut sites.source } else { &mut sites.target };
                let node = env.random_below(side.machines.len() as u64) as usize;
                let address = side.machines[node].ip();
                let outage = Duration::from_millis(env.random_below(4000));
                assert!(!mirror.task.is_finished(), "{:?}", mirror.task.await);
                match env.random_below(4) {
                    0 => {
                        machine = crash(&machine).await;
                        mirror = sites.mirror(&machine, everything());
                    }
                    1 => {
                        until("it runs", async || mirror.job.progress().state == "running").await;
                        machine = env.new_machine();
                        let first = std::mem::replace(&mut mirror, sites.mirror(&machine, everything()));
                        assert_fails(first.task.await.unwrap(), "another copier has taken over");
                    }
                    2 => {
                        env.network().cut(address, machine.ip());
                        sleep(outage).await;
                        env.network().break_connections(address, machine.ip());
                        env.network().heal_all();
                    }
                    _ => {
                        side.crash(node).await;
                        sleep(outage).await;
                        side.restart().await;
                    }
                }
            }
            mirror.catch_up().await;
            assert_eq!(mirror.job.progress().stopped, []);
            sites.promote(true).await.unwrap();
            mirror.task.await.unwrap().unwrap();
            assert_same(&sites.source, &sites.target, "t").await;
            assert!(!sites.target.read("t", 0, ReadCommitted).await.is_empty());
            assert_eq!(status(&sites.target.admin, &everything().topics).await.unwrap()[0].lag, Some(0));
        });
    }
}

#[test]
fn an_accepted_gap_leaves_no_transaction_open() {
    for has_room in [true, false] {
        sim::run(11, async |env| {
            let sites = Sites::start(env, 1, &[]).await;
            let Sites { source, target, .. } = &sites;
            let producers = [source.transaction("first").await, source.transaction("second").await];
            for producer in &producers[usize::from(has_room)..] {
                send(producer, "t", 0, "key", Some("value")).await;
            }
            sites.copy(everything()).await.unwrap();
            producers[1].abort_transaction(None).await.unwrap();
            sleep(Duration::from_secs(1)).await;
            let end = source.range("t", 0).await.end;
            source.delete_before("t", 0, end).await;
            let outcome = sites.copy(Options { accepts_loss: true, ..everything() }).await;
            if !has_room {
                assert_fails(outcome, "too few offsets to abort");
            }
            source.write("t", 0, 0..1).await;
            sites.copy(Options { recopies: !has_room, ..everything() }).await.unwrap();
            assert_eq!(target.offsets("t", 0).await, [end]);
        });
    }
}

#[test]
fn a_gap_from_compaction_is_not_accepted_while_a_transaction_is_open() {
    sim::run(12, async |env| {
        let sites = Sites::start(env, 1, COMPACTED).await;
        let source = &sites.source;
        let producer = sites.source.producer(&[]);
        let open = source.transaction("open").await;
        send(&open, "t", 0, "kept", Some("value")).await;
        sites.copy(everything()).await.unwrap();
        send(&producer, "t", 0, "deleted", None).await;
        open.commit_transaction(None).await.unwrap();
        for _ in 0..15 {
            send(&producer, "t", 0, "other", Some("value")).await;
            sleep(Duration::from_secs(1)).await;
        }
        let outcome = sites.copy(Options { accepts_loss: true, ..everything() }).await;
        assert_fails(outcome, "the outcome of the transaction at offset 0");
        sites.copy(Options { recopies: true, ..everything() }).await.unwrap();
        assert_eq!(sites.target.offsets("t", 0).await[0], 0);
    });
}

#[test]
fn unchanged_group_offsets_are_renewed() {
    sim::run(13, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        sites.source.commit("g", "t", 0, 0).await;
        let mut mirror = sites.mirror(&sites.env, everything());
        mirror.catch_up().await;
        let before = sites.target.range("__consumer_offsets", 0).await.end;
        sleep(Duration::from_secs(620)).await;
        assert_eq!(sites.target.range("__consumer_offsets", 0).await.end, before + 1);
    });
}

#[test]
fn a_recreated_topic_does_not_end_the_mirror_of_the_others() {
    for restarts in [false, true] {
        sim::run(14, async |env| {
            let sites = Sites::start(env, 1, &[]).await;
            let Sites { env, source, target } = &sites;
            source.create("other", 1, &[]).await;
            let mut mirror = sites.mirror(env, everything());
            mirror.catch_up().await;
            source.delete("t").await;
            source.create("t", 1, &[]).await;
            source.write("t", 0, 0..2).await;
            if restarts {
                mirror.job.stop();
                mirror = sites.mirror(env, everything());
            }
            source.write("other", 0, 0..2).await;
            sleep(Duration::from_secs(20)).await;
            assert!(mirror.job.progress().stopped[0].to_string().contains("recreated"));
            assert_same(source, target, "other").await;
            target.delete("t").await;
            mirror.catch_up().await;
            assert_same(source, target, "t").await;
        });
    }
}

#[test]
fn a_clone_keeps_a_key_that_is_replaced_and_compacted_meanwhile() {
    sim::run(15, async |env| {
        let sites = Sites::start(env, 1, COMPACTED).await;
        let Sites { env, source, target } = &sites;
        source.write("t", 0, 0..10).await;
        let clone = Copier::start(env, source, target, Options { rate: Some(10), ..everything() }, false);
        until("the clone has begun", async || clone.job.progress().records > 0).await;
        while source.offsets("t", 0).await.contains(&8) {
            source.write("t", 0, 8..9).await;
            sleep(Duration::from_secs(1)).await;
        }
        clone.task.await.unwrap().unwrap();
        let records = target.read("t", 0, ReadCommitted).await;
        assert!(records.iter().any(|(offset, key, _)| *offset > 9 && key.as_deref() == Some("8")));
    });
}

#[test]
fn a_later_run_only_rewinds_a_group_that_is_beyond_the_end() {
    sim::run(16, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { env, source, target } = &sites;
        source.write("t", 0, 0..10).await;
        source.commit("g", "t", 0, 3).await;
        sites.copy(everything()).await.unwrap();
        // Like a consumer that is no member, and commits no leader epoch.
        target.commit("g", "t", 0, 7).await;
        source.commit("g", "t", 1, 0).await;
        let mut mirror = sites.mirror(env, everything());
        mirror.catch_up().await;
        assert_eq!(
            (target.committed("g", "t", 0).await, target.committed("g", "t", 1).await),
            (Some(7), Some(0))
        );
        assert!(lines(&mirror.job.take_warnings()).contains("`g` has higher offsets in the target"));
        source.commit("g", "t", 0, 8).await;
        mirror.catch_up().await;
        assert_eq!(target.committed("g", "t", 0).await, Some(8));

        mirror.job.stop();
        mirror.task.await.unwrap().unwrap();
        target.commit("g", "t", 0, 11).await;
        sites.copy(everything()).await.unwrap();
        assert_eq!(target.committed("g", "t", 0).await, Some(8), "11 is beyond the end");
    });
}

#[test]
fn a_share_group_also_gets_the_records_of_partitions_that_it_has_not_read() {
    sim::run(17, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { source, target, .. } = &sites;
        source.write("t", 0, 0..5).await;
        source.write("t", 1, 0..5).await;
        for start in [2, 4] {
            let offsets = [(TopicPartition::new("t", 0), start.into())].into();
            only(source.admin.alter_share_group_offsets("queue", &offsets).await);
            assert_eq!(sites.copy(everything()).await.unwrap().groups, ["queue"]);
            assert_eq!(target.committed("queue", "t", 0).await, Some(start));
            assert_eq!(target.committed("queue", "t", 1).await, Some(0));
        }
        assert!(target.admin.list_groups().await.unwrap()[0].is_share());
    });
}

#[test]
fn a_group_is_not_written_into_a_share_group_of_its_name() {
    sim::run(18, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        let Sites { env, source, target } = &sites;
        source.commit("g", "t", 0, 0).await;
        target.create("own", 1, &[]).await;
        let offsets = [(TopicPartition::new("own", 0), 0.into())].into();
        only(target.admin.alter_share_group_offsets("g", &offsets).await);
        let mut mirror = sites.mirror(env, everything());
        mirror.catch_up().await;
        assert!(lines(&mirror.job.take_warnings()).contains("the target has a share group of that name"));
        assert_eq!(target.committed("g", "t", 0).await, None);
    });
}

#[test]
fn the_kind_of_a_stored_stop_decides_whether_it_lasts() {
    sim::run(1, async |env| {
        let sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..3).await;
        sites.copy(everything()).await.unwrap();
        let copy_after = async |kind, message: &str| {
            let mirrors = sites.target.admin.describe_mirrors(None).await.unwrap();
            let stop = PartitionChange::Stop(Stopped::new(kind, &message.into()));
            sites
                .target
                .admin
                .alter_mirror(&mirrors["t"].mirror, Change::Partitions(vec![(0, stop)]))
                .await
                .unwrap();
            sites.copy(everything()).await
        };
        copy_after(StopKind::Unreadable, "the source was truncated").await.unwrap();
        assert_fails(copy_after(StopKind::Truncated, "other words").await, "other words");
    });
}
