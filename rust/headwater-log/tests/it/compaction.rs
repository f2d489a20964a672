//! Compaction: which records are removed or kept, and that readers are not disturbed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use headwater_env::sim;
use headwater_log::{CleanupPolicy, Compacted, Isolation, Log, LogConfig, OpenHints, Origin, StorageError};
use headwater_record::{BatchBuilder, Compression, DecompressBuffer, batches};

use crate::damage::start;
use crate::support::*;

pub(crate) const KEYS_MAX: usize = 1_000_000;
pub(crate) const HOUR: i64 = 3_600_000;

pub(crate) fn config() -> LogConfig {
    LogConfig {
        cleanup_policy: CleanupPolicy::COMPACT,
        min_cleanable_dirty_ratio: 0.0,
        delete_retention_ms: HOUR,
        ..small()
    }
}

fn opened(path: &Path) -> Log {
    open(path, config(), OpenHints::default())
}

/// Builds a batch of these keys and values, optionally of a transactional producer.
pub(crate) fn keyed(
    codec: Compression,
    producer: Option<(i64, i32)>,
    records: &[(&str, Option<&str>)],
) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec);
    if let Some((producer_id, sequence)) = producer {
        builder.set_producer(producer_id, 0, sequence);
        builder.set_transactional(true);
    }
    for (key, value) in records {
        builder.append(1_000, Some(key.as_bytes()), value.map(str::as_bytes), &[]).expect("it fits");
    }
    builder.finish().expect("a batch").to_vec()
}

pub(crate) fn append(log: &Log, batch: Vec<u8>) -> i64 {
    log.append_as_leader(batch, 0, Origin::Client, 0).expect("appended").first_offset
}

/// Seals, flushes and commits everything so far, which compaction requires.
pub(crate) fn seal_and_commit(log: &Log) {
    let filler = "x".repeat(3_000);
    for _ in 0..2 {
        append(log, keyed(Compression::None, None, &[("filler", Some(&filler))]));
    }
    log.flush().expect("flushed");
    log.set_replicated_offset(log.set_high_watermark(log.log_end()));
}

/// Returns offset, key and value of every record except the fillers.
pub(crate) fn records(log: &Log) -> Vec<(i64, String, Option<String>)> {
    let bytes = read_all(log, log.log_start());
    let mut buffer = DecompressBuffer::new();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut found = Vec::new();
    for view in batches(&bytes).map(|view| view.expect("a batch")).filter(|view| !view.header().is_control())
    {
        view.verify_crc().expect("intact");
        for record in view.records(&mut buffer, 1 << 20).expect("records") {
            let record = record.expect("a record");
            found.push((record.offset, text(record.key.expect("a key")), record.value.map(text)));
        }
    }
    found.retain(|(_, key, _)| key != "filler");
    found
}

#[test]
fn the_newest_record_of_each_key_keeps_its_offset() {
    for codec in Compression::ALL {
        let folder = tempfile::tempdir().unwrap();
        let log = opened(folder.path());
        let mut newest = BTreeMap::new();
        for round in 0..50 {
            let value = format!("value {round}, long enough to fill segments");
            let keys = [format!("key {}", round % 7), format!("once {}", round % 25)];
            let base =
                append(&log, keyed(codec, None, &[(&keys[0], Some(&value)), (&keys[1], Some(&value))]));
            for (offset, key) in (base..).zip(keys) {
                newest.insert(key, (offset, value.clone()));
            }
        }
        seal_and_commit(&log);
        let end = log.log_end();
        let before = log.size();
        let compacted = log.compact(0, KEYS_MAX).expect("compacted");
        assert!(compacted.segments > 1 && before - log.size() == compacted.bytes, "{compacted:?}");
        let mut expected: Vec<_> =
            newest.into_iter().map(|(key, (offset, value))| (offset, key, Some(value))).collect();
        expected.sort_unstable();
        assert_eq!(records(&log), expected, "{codec:?}");
        assert_eq!((log.log_start(), log.log_end()), (0, end));
        assert_eq!(log.compact(0, KEYS_MAX).expect("compacted"), Compacted::default(), "nothing is dirty");

        drop(log);
        let log = opened(folder.path());
        assert_eq!((records(&log), log.log_end()), (expected, end));
    }
}

#[test]
fn a_tombstone_is_kept_for_the_delete_retention_time() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, keyed(Compression::None, None, &[("a", Some("1")), ("b", Some("1"))]));
    append(&log, keyed(Compression::None, None, &[("a", None)]));
    seal_and_commit(&log);
    let kept = vec![(1, "b".to_owned(), Some("1".to_owned())), (2, "a".to_owned(), None)];
    for now_ms in [0, HOUR - 1] {
        log.compact(now_ms, KEYS_MAX).expect("compacted");
        assert_eq!(records(&log), kept);
        seal_and_commit(&log);
    }
    log.compact(HOUR, KEYS_MAX).expect("compacted");
    assert_eq!(records(&log), kept[..1]);
}

#[test]
fn tombstones_and_markers_are_kept_until_every_replica_has_them() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, keyed(Compression::None, None, &[("b", Some("1"))]));
    for sequence in 0..2 {
        append(&log, keyed(Compression::None, Some((7, sequence)), &[("a", Some("1"))]));
        log.append_as_leader(marker(true, 1_000, 7, 0), 0, Origin::Coordinator, 0).expect("a marker");
    }
    append(&log, keyed(Compression::None, None, &[("b", None)]));
    let has_offset = |offset| outline(&read_all(&log, 0)).iter().any(|batch| batch.0 == offset);
    // The first marker is at offset 2, the tombstone at 5.
    for (hour, replicated, expected) in
        [(0, 2, [true, true]), (2, 2, [true, true]), (3, 5, [false, true]), (4, 6, [false, false])]
    {
        seal_and_commit(&log);
        log.set_replicated_offset(replicated);
        log.compact(hour * HOUR, KEYS_MAX).expect("compacted");
        assert_eq!([has_offset(2), has_offset(5)], expected, "replicated to {replicated}");
    }
}

#[test]
fn aborted_records_are_removed_and_replace_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, keyed(Compression::None, None, &[("a", Some("old")), ("b", Some("old"))]));
    for (sequence, commit) in [(0, true), (1, false)] {
        let value = if commit { "committed" } else { "aborted" };
        append(&log, keyed(Compression::None, Some((7, sequence)), &[("a", Some(value))]));
        log.append_as_leader(marker(commit, 1_000, 7, 0), 0, Origin::Coordinator, 0).expect("a marker");
    }
    seal_and_commit(&log);
    log.compact(0, KEYS_MAX).expect("compacted");
    let committed = |key: &str, offset, value: &str| (offset, key.to_owned(), Some(value.to_owned()));
    assert_eq!(records(&log), [committed("b", 1, "old"), committed("a", 2, "committed")]);
    assert_eq!(log.last_stable(), log.log_end(), "no transaction is open");
    drop(log);
    let log = opened(folder.path());
    log.set_high_watermark(log.log_end());
    assert_eq!(log.last_stable(), log.log_end(), "no transaction is open after reopening");
}

#[test]
fn records_of_open_transactions_and_recent_records_are_kept() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    let twice = || keyed(Compression::None, None, &[("a", Some("1")), ("a", Some("2"))]);
    append(&log, keyed(Compression::None, Some((7, 0)), &[("open", Some("1"))]));
    append(&log, twice());
    seal_and_commit(&log);
    assert_eq!(log.compact(0, KEYS_MAX).expect("compacted"), Compacted::default());
    log.append_as_leader(marker(true, 1_000, 7, 0), 0, Origin::Coordinator, 0).expect("a marker");
    log.set_config(LogConfig { min_compaction_lag_ms: HOUR, ..config() });
    seal_and_commit(&log);
    assert_eq!(log.compact(HOUR, KEYS_MAX).expect("compacted"), Compacted::default());
    assert_ne!(log.compact(HOUR + 1_000, KEYS_MAX).expect("compacted"), Compacted::default());
    log.set_config(LogConfig { cleanup_policy: CleanupPolicy::DELETE, ..config() });
    append(&log, twice());
    seal_and_commit(&log);
    assert_eq!(log.compact(HOUR, KEYS_MAX).expect("compacted"), Compacted::default());
}

#[test]
fn more_keys_than_fit_take_several_passes() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    for round in 0..200 {
        let key = format!("key {}", round % 100);
        append(&log, keyed(Compression::None, None, &[(&key, Some("a value that takes some room"))]));
    }
    seal_and_commit(&log);
    let mut passes = 0;
    while log.cleaned() < 200 {
        log.compact(0, 30).expect("compacted");
        passes += 1;
        assert!(passes < 10);
    }
    assert!(passes > 3);
    let left: Vec<i64> = records(&log).into_iter().map(|(offset, ..)| offset).collect();
    assert_eq!(left, (100..200).collect::<Vec<_>>());
}

#[test]
fn a_pass_ends_before_the_batch_whose_keys_do_not_fit() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    for keys in [["a", "b"], ["c", "d"]] {
        append(&log, keyed(Compression::None, None, &keys.map(|key| (key, Some("value")))));
    }
    seal_and_commit(&log);
    log.compact(0, 3).expect("compacted");
    assert_eq!(log.cleaned(), 2);
}

#[test]
fn readers_can_continue_during_compaction() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    for round in 0..60 {
        append(&log, keyed(Compression::None, None, &[("same", Some(&format!("a value of round {round}")))]));
    }
    seal_and_commit(&log);
    let slice = log.read(10, 1 << 20, true, Isolation::HighWatermark).expect("readable");
    let mut before = Vec::new();
    let mut after = Vec::new();
    slice.read_into(&mut before).expect("readable");
    log.compact(0, KEYS_MAX).expect("compacted");
    slice.read_into(&mut after).expect("still readable");
    assert!(before == after, "a returned slice does not change");
    let slice = log.read(10, 1 << 20, true, Isolation::HighWatermark).expect("an offset without a record");
    slice.read_into(&mut after).expect("readable");
    let next = batches(&after).next().expect("a batch").expect("whole");
    assert!(next.header().last_offset() >= 10);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn the_space_of_old_segments_is_freed() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    for round in 0..400 {
        append(&log, keyed(Compression::None, None, &[("same", Some(&format!("a value of round {round}")))]));
    }
    seal_and_commit(&log);
    read_all(&log, 0);
    assert!(log.compact(0, KEYS_MAX).expect("compacted").segments > 5);
    let open = open_files(folder.path());
    assert!(!open.iter().any(|path| path.ends_with("(deleted)")), "{open:?}");
}

#[test]
fn consumers_skip_empty_batches() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, keyed(Compression::None, None, &[("first", Some("1"))]));
    // The last batch of a producer stays, without its record.
    log.append_as_leader(batch_of(0, 1, Some((7, 0, 0, false))), 0, Origin::Client, 0).expect("appended");
    for round in 0..400 {
        append(&log, keyed(Compression::None, None, &[("key", Some(&format!("a value of round {round}")))]));
    }
    seal_and_commit(&log);
    assert!(log.compact(0, KEYS_MAX).expect("compacted").segments > 5);
    let slice = log.read(1, 1 << 20, true, Isolation::HighWatermark).expect("readable");
    let mut bytes = Vec::new();
    slice.read_into(&mut bytes).expect("readable");
    let next = batches(&bytes).next().expect("a batch").expect("whole");
    assert!(next.header().record_count > 0 && next.header().last_offset() >= 400, "{:?}", next.header());
    let slice = log.read(1, 1 << 20, true, Isolation::LogEnd).expect("readable");
    slice.read_into(&mut bytes).expect("readable");
    assert_eq!(batches(&bytes).next().expect("a batch").expect("whole").header().record_count, 0);
}

/// Otherwise, a new replica could not tell followers where an epoch ended, and they would keep records that it does not
/// have.
#[test]
fn a_copy_of_a_compacted_log_has_the_same_leader_epochs() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(&folder.path().join("t-0"));
    let value = "x".repeat(100);
    let mut epochs = (0..).flat_map(|epoch| [epoch; 3]);
    for pass in ["first", "second"] {
        for epoch in epochs.by_ref().take(300) {
            let batch = keyed(Compression::None, None, &[("same", Some(&value))]);
            log.append_as_leader(batch, epoch, Origin::Client, 0).expect("appended");
        }
        log.flush().expect("flushed");
        log.set_high_watermark(log.log_end());
        assert!(log.compact(0, KEYS_MAX).expect("compacted").segments > 1);
        let copy = opened(&folder.path().join(pass));
        copy.append_as_follower(&read_all(&log, 0)).expect("appended");
        assert_eq!(copy.leader_epochs(), log.leader_epochs());
    }
}

#[test]
fn retention_deletes_empty_segments_with_the_next_one() {
    let folder = tempfile::tempdir().unwrap();
    let both = LogConfig { cleanup_policy: CleanupPolicy::COMPACT_DELETE, retention_ms: HOUR, ..config() };
    let log = open(folder.path(), both.clone(), OpenHints::default());
    for round in 0..400 {
        append(&log, keyed(Compression::None, None, &[("same", Some(&format!("a value of round {round}")))]));
    }
    seal_and_commit(&log);
    assert!(log.compact(0, KEYS_MAX).expect("compacted").segments > 5);
    drop(log);
    // The segments were opened just now, while their records are from 1970. The topic is no longer compacted.
    let config = LogConfig { cleanup_policy: CleanupPolicy::DELETE, ..both };
    let log = open(folder.path(), config, OpenHints::default());
    log.set_high_watermark(log.log_end());
    let now_ms =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
    log.apply_retention(now_ms).expect("applied");
    assert_eq!(log.log_start(), log.log_end());
}

#[test]
fn a_tombstone_expires_only_after_the_deleted_records_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(folder.path());
    append(&log, keyed(Compression::None, None, &[("a", Some("1"))]));
    for round in 0..100 {
        append(&log, keyed(Compression::None, None, &[(&format!("key {round}"), Some("a value"))]));
    }
    append(&log, keyed(Compression::None, None, &[("a", None)]));
    seal_and_commit(&log);
    let mut now_ms = 0;
    while log.cleaned() < 102 {
        log.compact(now_ms, 10).expect("compacted");
        now_ms += HOUR;
    }
    let of_a = |log| records(log).into_iter().filter(|(_, key, _)| key == "a").collect::<Vec<_>>();
    assert_eq!(of_a(&log), [(101, "a".to_owned(), None)], "the deletion can be read for an hour");
}

#[test]
fn a_failed_compaction_has_no_effect() {
    let folder = tempfile::tempdir().unwrap();
    let log = opened(&folder.path().join("t-0"));
    for _ in 0..100 {
        append(&log, keyed(Compression::None, None, &[("same", Some("a value"))]));
    }
    seal_and_commit(&log);
    let in_the_way = folder.path().join("t-0/00000000000000000000.log.cleaned");
    std::fs::create_dir(&in_the_way).unwrap();
    let error = log.compact(0, KEYS_MAX).expect_err("the new file cannot be created");
    assert!(matches!(error, StorageError::Write { .. }), "{error:?}");
    std::fs::remove_dir(in_the_way).unwrap();
    assert!(log.compact(0, KEYS_MAX).expect("the directory is still in use").segments > 1);
}

#[test]
fn a_tombstone_is_only_gone_after_a_power_cut_if_the_log_knows_it() {
    let mut outcomes = BTreeSet::new();
    for change in 1..80 {
        outcomes.insert(sim::run(change, |env| async move {
            let (directory, _) = start(&env, "/data").await;
            let log = directory.create_log(identity(), config()).unwrap();
            append(&log, keyed(Compression::None, None, &[("deleted", None)]));
            seal_and_commit(&log);
            log.compact(0, KEYS_MAX).unwrap();
            seal_and_commit(&log);
            env.disk().crash_at_op(change);
            log.compact(2 * HOUR, KEYS_MAX).ok();
            drop((log, directory));
            let (_directory, loaded) = start(&env.power_cut().await, "/data").await;
            let log = &loaded.logs[0].0;
            (records(log).is_empty(), log.forgotten() > 0)
        }));
    }
    assert_eq!(outcomes, BTreeSet::from([(false, false), (false, true), (true, true)]));
}
