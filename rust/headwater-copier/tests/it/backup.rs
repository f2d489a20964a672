//! Backups and restores: what they contain, and what they report.

mod causes;
mod history;
mod long;
mod points;

use std::sync::Arc;
use std::time::Duration;

use headwater_bucket::{At, SimulatedBucket};
use headwater_client::{IsolationLevel, ProduceRecord, RecordHeader};
use headwater_copier::{
    BackupCheck, BackupDescription, BackupOptions, Beyond, Error, Job, Options, RestoreReport, Result,
    Selection, backup, check_backup, restore,
};
use headwater_env::sim::{self, SimEnv, until};
use tokio::time::sleep;

use crate::support::{COMPACTED, Cluster, assert_same, lines, only, send};

const SECOND: Duration = Duration::from_secs(1);

/// A cluster with the topic `t`, its bucket, and an empty cluster.
struct Sites {
    env: SimEnv,
    source: Cluster,
    bucket: SimulatedBucket,
    options: BackupOptions,
    target: Cluster,
    /// For `restore_as`.
    beyond: Option<Beyond>,
    /// Those of the last backup or restore, without the one that groups may repeat work.
    warnings: String,
    warns_of_repeats: bool,
}

impl Sites {
    async fn start(env: SimEnv, partitions: i32, settings: &[(&str, &str)]) -> Sites {
        let source = Cluster::start(&env, 1).await;
        let target = Cluster::start(&env, 1).await;
        source.create("t", partitions, settings).await;
        let bucket = SimulatedBucket::new(env.random_u64());
        let options = BackupOptions::default();
        Sites {
            env,
            source,
            bucket,
            options,
            target,
            beyond: None,
            warnings: String::new(),
            warns_of_repeats: false,
        }
    }

    async fn back_up(&mut self) -> Result<BackupDescription> {
        let job = Job::new(&self.env, false);
        let outcome =
            backup(&self.source.admin, None, Arc::new(self.bucket.clone()), &self.options, &job).await;
        self.warnings = lines(&job.take_warnings());
        outcome
    }

    async fn restore_with(&mut self, at: At, options: Options) -> Result<RestoreReport> {
        let job = Job::new(&self.env, false);
        let outcome = restore(Arc::new(self.bucket.clone()), at, &self.target.admin, &options, &job).await;
        let (repeats, others): (Vec<_>, Vec<_>) =
            job.take_warnings().into_iter().partition(|one| one.message().starts_with("groups may repeat"));
        self.warnings = lines(&others);
        self.warns_of_repeats = !repeats.is_empty();
        outcome
    }

    async fn restore(&mut self) -> Result<RestoreReport> {
        self.restore_with(At::Latest, Options::default()).await
    }

    /// Restores `t` under another name.
    async fn restore_as(&mut self, name: &str, at: At) -> Result<RestoreReport> {
        let topics = Selection::of(&["t"]);
        let rename = [("t".into(), name.into())].into();
        self.restore_with(at, Options { topics, rename, beyond: self.beyond, ..Options::default() }).await
    }

    async fn check(&self, is_full: bool) -> BackupCheck {
        check_backup(Arc::new(self.bucket.clone()), is_full, None, &Job::new(&self.env, false)).await.unwrap()
    }

    fn keys(&self, folder: &str) -> Vec<String> {
        self.bucket.objects().into_keys().filter(|key| key.starts_with(folder)).collect()
    }

    /// Returns a time that is clearly after everything so far, and before everything that follows.
    async fn moment(&self) -> At {
        sleep(2 * SECOND).await;
        At::Time(self.env.wall_ms() - 1000)
    }

    /// Writes to the compacted `t-0` until it has no record with `key`.
    async fn delete_key(&self, key: &str) {
        let producer = self.source.producer(&[]);
        send(&producer, "t", 0, key, None).await;
        until("the tombstone is gone", async || {
            sleep(SECOND).await;
            send(&producer, "t", 0, "other", Some("")).await;
            self.source
                .read("t", 0, IsolationLevel::ReadCommitted)
                .await
                .iter()
                .all(|record| record.1.as_deref() != Some(key))
        })
        .await;
        sleep(5 * SECOND).await;
    }
}

#[track_caller]
fn assert_says(text: &impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "`{part}` is not in: {text}");
}

/// osodevops/kafka-backup#67 and itadventurer/kafka-backup#37.
#[test]
fn later_rounds_add_records_topics_partitions_and_offsets() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 2, &[("retention.ms", "99999999")]).await;
        sites.source.write_transactions("t", 2).await;
        assert_eq!(sites.back_up().await.unwrap().objects, 1);
        sites.source.create("empty", 3, &[]).await;
        only(sites.source.admin.create_partitions(&[("t".into(), 4.into())].into(), false).await);
        sites.source.write("t", 2, 0..3).await;
        sites.source.commit("deleted", "t", 2, 1).await;
        assert_eq!(sites.back_up().await.unwrap().topics[1].records, 9);
        only(sites.source.admin.delete_groups(&["deleted"]).await);
        sites.source.commit("reader", "t", 2, 2).await;
        sites.source.commit("ahead", "t", 2, 50).await;
        assert_eq!((sites.back_up().await.unwrap().objects, &*sites.warnings), (2, ""));

        assert_eq!(sites.restore().await.unwrap().copy.groups, ["ahead", "reader"]);
        assert_eq!(sites.warnings, "");
        let Sites { source, target, .. } = &sites;
        assert_same(source, target, "t").await;
        assert_same(source, target, "empty").await;
        assert_eq!(target.committed("reader", "t", 2).await, Some(2));
        assert_eq!(target.committed("ahead", "t", 2).await, Some(3));
        assert_eq!(target.admin.topic_setting(&["t"], "retention.ms").await.unwrap()["t"], "99999999");
        // The first ids of the target's producers are those of the restored batches.
        for _ in 0..4 {
            target.write("t", 2, 0..1).await;
        }
        assert_eq!(target.offsets("t", 2).await.len(), 7);
    });
}

/// osodevops/kafka-backup#155 and itadventurer/kafka-backup#40.
#[test]
fn null_headers_and_missing_timestamps_survive() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        let producer = sites.source.producer(&[]);
        let headers = [RecordHeader { key: b"null", value: None }];
        let record = ProduceRecord { timestamp: Some(-1), headers: &headers, ..ProduceRecord::default() };
        producer.send(&producer.topic("t").unwrap(), &record).await.unwrap().wait().await.unwrap();
        sites.back_up().await.unwrap();
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
        assert_eq!(sites.target.offsets("t", 0).await, [0]);
    });
}

/// osodevops/kafka-backup#139.
#[test]
fn batches_without_their_last_or_any_records_reach_the_end() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, COMPACTED).await;
        for keys in [["kept", "gone"], ["gone", "gone"]] {
            let producer = sites.source.producer(&[("linger.ms", "100")]);
            futures_util::future::join_all(keys.map(|key| send(&producer, "t", 0, key, Some("")))).await;
        }
        sites.delete_key("gone").await;
        // One batch per fetch.
        sites.options.rate = Some(300);
        assert_eq!(
            sites.back_up().await.unwrap().topics[0].partitions[0].end,
            sites.source.range("t", 0).await.end
        );
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
    });
}

#[test]
fn a_topic_whose_tombstones_were_missed_is_copied_again() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, COMPACTED).await;
        sites.source.write("t", 0, 0..3).await;
        sites.back_up().await.unwrap();
        sites.restore_with(At::Latest, Options { read_only: true, ..Options::default() }).await.unwrap();
        let before = sites.moment().await;
        sites.delete_key("1").await;
        sites.back_up().await.unwrap();
        assert_says(&sites.warnings, "copied topic `t` again: t-0: the source may have removed tombstones");
        // The unfinished restore still has the deleted key.
        assert_says(&sites.restore().await.unwrap_err(), "tombstones");
        sites.target.delete("t").await;
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
        sites.restore_as("before", before).await.unwrap();
        assert_eq!(sites.target.offsets("before", 0).await, [0, 1, 2]);
    });
}

#[test]
fn records_that_the_cluster_removed_first_stop_their_partition_until_the_gap_is_accepted() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 2, &[]).await;
        sites.source.write("t", 0, 0..2).await;
        sites.back_up().await.unwrap();
        sites.source.write("t", 0, 2..6).await;
        sites.source.write("t", 1, 0..3).await;
        sites.source.delete_before("t", 0, 5).await;
        assert_says(&sites.back_up().await.unwrap_err(), "t-0: the source removed offsets 2 to 4");
        let check = sites.check(false).await;
        assert_says(&check.problems[0], "offsets 2 to 4");
        assert_eq!(check.backup.unwrap().topics[0].partitions[1].end, 3);

        sites.options.accepts_loss = true;
        assert_eq!(sites.back_up().await.unwrap().topics[0].partitions[0].gaps[0], 2..5);
        assert_eq!(sites.check(true).await.problems, []);
        assert_says(&sites.restore().await.unwrap_err(), "t-0: cannot read offsets 2 to 4");
        sites.restore_with(At::Latest, Options { accepts_loss: true, ..Options::default() }).await.unwrap();
        assert_eq!(sites.target.offsets("t", 0).await, [0, 1, 5]);
    });
}

/// osodevops/kafka-backup#144.
#[test]
fn a_start_that_moves_before_the_first_fetch_is_reported() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 2, &[]).await;
        for partition in 0..2 {
            sites.source.write("t", partition, 0..3).await;
        }
        // The second partition gets its first turn after some seconds.
        sites.options.rate = Some(20);
        let admin = sites.source.admin.clone();
        let (stored, _) = tokio::join!(sites.back_up(), async {
            sleep(SECOND).await;
            only(admin.delete_records(&[(headwater_record::TopicPartition::new("t", 1), 2)].into()).await)
        });
        assert_eq!(stored.unwrap().topics[0].partitions[1].start, 2);
        assert_says(&sites.warnings, "so it begins at offset 2");
    });
}

#[test]
fn damaged_and_missing_objects_are_named_by_checks_and_restores() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        for first in [0, 2, 4] {
            sites.source.write("t", 0, first..first + 2).await;
            sites.back_up().await.unwrap();
        }
        let key = sites.keys("data").remove(1);
        let intact = sites.bucket.objects()[&key].clone();
        let mut damaged = intact.to_vec();
        // The checksum of a batch does not cover its offset.
        damaged[7] ^= 1;
        for (content, is_listed) in
            [(Some(damaged.into()), true), (Some(intact.slice(..9)), false), (None, false)]
        {
            sites.bucket.replace(&key, content);
            let expected = format!("t-0: cannot read offsets 2 to 3: the object `{key}`");
            assert_eq!(sites.check(false).await.problems.is_empty(), is_listed);
            assert_says(&lines(&sites.check(true).await.problems), &expected);
            assert_says(&sites.restore().await.unwrap_err(), &expected);
            assert_eq!(sites.target.offsets("t", 0).await, [0, 1]);
        }
        sites.bucket.replace(&key, Some(intact));
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;

        let last = sites.keys("manifests").pop().unwrap();
        sites.bucket.replace(&last, Some("{".into()));
        assert_says(&lines(&sites.check(false).await.problems), &last);
        sites.restore_as("older", At::Latest).await.unwrap();
        assert_says(&sites.warnings, &last);
        assert_eq!(sites.target.offsets("older", 0).await, [0, 1, 2, 3]);
        assert_eq!(sites.back_up().await.unwrap().topics[0].records, 6);
        assert_says(&sites.warnings, &last);
        assert_eq!((sites.check(false).await.problems.len(), sites.check(true).await.problems.len()), (0, 1));
    });
}

#[test]
fn a_restore_leaves_other_data_alone_and_asks_before_retention_deletes() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[("retention.ms", "10000")]).await;
        sites.source.write("t", 0, 0..2).await;
        sites.back_up().await.unwrap();
        sites.target.create("taken", 1, &[]).await;
        sites.target.write("taken", 0, 0..1).await;
        assert!(matches!(sites.restore_as("taken", At::Latest).await, Err(Error::Conflict(_))));
        assert_eq!(sites.target.offsets("taken", 0).await, [0]);

        sleep(15 * SECOND).await;
        assert_says(&sites.restore().await.unwrap_err(), "`retention.ms=10000` will delete");
        sleep(40 * SECOND).await;
        let topic_config = [("retention.ms".into(), "-1".into())].into();
        sites.restore_with(At::Latest, Options { topic_config, ..Options::default() }).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(sites.target.offsets("t", 0).await, [0, 1]);
        assert!(sites.source.offsets("t", 0).await.is_empty());
    });
}

#[test]
fn a_backup_reports_a_missing_object_until_its_topic_is_copied_again() {
    sim::run(0, |env| async move {
        let mut sites = Sites::start(env, 1, &[]).await;
        sites.source.write("t", 0, 0..2).await;
        sites.back_up().await.unwrap();
        sites.bucket.replace(&sites.keys("data")[0], None);
        sites.source.write("t", 0, 2..3).await;
        assert_says(&sites.back_up().await.unwrap_err(), "t-0: cannot read offsets 0 to 1");
        assert_eq!(sites.check(false).await.backup.unwrap().topics[0].partitions[0].end, 3);
        sites.options.recopies = true;
        sites.back_up().await.unwrap();
        sites.restore().await.unwrap();
        assert_same(&sites.source, &sites.target, "t").await;
    });
}
