//! Damage in segments and in the journal, and its repair.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_env::{OpenMode, crashsafe};
use headwater_log::verify::verify_directory;
use headwater_log::{
    EpochStart, Isolation, LoadedLogs, Log, LogDir, LogDirOptions, LogIdentity, Origin, Placement, ReadError,
    ReadOnlyDir, StorageError,
};
use headwater_record::{TopicPartition, batches};

use crate::faults::append;
use crate::support::{TOPIC_ID, batch_of, identity, marker, read_all, small};

const FIRST_SEGMENT: &str = "/data/flights-0/00000000000000000000.log";

pub(crate) async fn start(env: &SimEnv, path: &str) -> (LogDir, LoadedLogs) {
    let directory = LogDir::open(env.clone().into(), Path::new(path), LogDirOptions::new(1)).unwrap();
    let place = |found: &headwater_log::FoundLog| {
        Placement::Open(LogIdentity::new("flights", TOPIC_ID, found.topic_partition.partition), small())
    };
    let loaded = directory.load(place).await.unwrap();
    (directory, loaded)
}

fn partition() -> TopicPartition {
    identity().topic_partition()
}

fn flip(env: &SimEnv, path: &Path, position: u64, bit: u64) {
    let file = env.disk().open(path, OpenMode::ReadWrite).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], position).unwrap();
}

/// Creates a stopped directory with 12 batches in 3 segments, and returns their bytes.
async fn filled(env: &SimEnv, path: &str) -> Vec<u8> {
    let (directory, _) = start(env, path).await;
    let log = directory.create_log(identity(), small()).unwrap();
    (0..12).for_each(|_| _ = append(&log).unwrap());
    let bytes = read_all(&log, 0);
    directory.close().await.unwrap();
    bytes
}

/// Returns the batches that a reader gets before the first error.
fn readable(log: &Log) -> Vec<u8> {
    let mut offset = 0;
    let mut all = Vec::new();
    let mut bytes = Vec::new();
    while let Ok(slice) = log.read(offset, 1 << 20, true, Isolation::LogEnd)
        && !slice.is_empty()
    {
        slice.read_into(&mut bytes).unwrap();
        offset = batches(&bytes).last().unwrap().unwrap().header().next_offset();
        all.extend_from_slice(&bytes);
    }
    all
}

#[test]
fn no_flipped_bit_of_a_header_is_served_and_each_is_repaired() {
    sim::run(1, |env| async move {
        let bytes = filled(&env, "/data").await;
        filled(&env, "/other").await;
        let (other, _) = start(&env, "/other").await;
        let one = bytes.len() as u64 / 12;
        let last = env.disk().open(Path::new(FIRST_SEGMENT), OpenMode::Read).unwrap().len().unwrap() - one;
        for (batch, byte) in
            [0, one, last].into_iter().flat_map(|batch| (0..64).map(move |byte| (batch, byte)))
        {
            flip(&env, Path::new(FIRST_SEGMENT), batch + byte, env.random_below(8));
            let (directory, loaded) = start(&env, "/data").await;
            for (log, _) in loaded.logs {
                assert!(bytes.starts_with(&readable(&log)), "byte {byte} of the batch at {batch}");
            }
            assert_eq!(directory.damaged(), [partition()], "byte {byte} of the batch at {batch}");
            let mut segments = directory.inspect(&partition()).unwrap();
            for segment in &mut segments {
                while let Some(offsets) = segment.missing() {
                    assert_eq!(offsets.end - offsets.start, 10, "byte {byte} of the batch at {batch}");
                    let copied = other.files(&partition()).unwrap().copy(offsets, 0).unwrap();
                    assert!(segment.fill(&copied.bytes, copied.next_offset).unwrap());
                }
                segment.finish().unwrap();
            }
            let (log, _) = directory.reopen(identity(), small(), segments).unwrap();
            assert!(read_all(&log, 0) == bytes, "byte {byte} of the batch at {batch}");
            directory.close().await.unwrap();
        }
    });
}

#[test]
fn batches_of_another_leader_epoch_do_not_fill_a_hole() {
    sim::run(1, |env| async move {
        let bytes = filled(&env, "/data").await;
        flip(&env, Path::new(FIRST_SEGMENT), 100, 0);
        let directory = ReadOnlyDir::open(env.clone().into(), Path::new("/data")).unwrap();
        let mut segment = directory.inspect(&partition()).unwrap().remove(0);
        let mut diverged = bytes[..bytes.len() / 12].to_vec();
        headwater_record::patch::set_leader_epoch(&mut diverged, 77);
        assert!(!segment.fill(&diverged, 10).unwrap());
        assert_eq!(segment.missing(), Some(0..10));
    });
}

#[test]
fn a_power_cut_during_a_repair_leaves_the_old_or_the_new_segment() {
    let mut outcomes = BTreeSet::new();
    for change in 1..50 {
        outcomes.insert(sim::run(change, |env| async move {
            let bytes = filled(&env, "/data").await;
            filled(&env, "/other").await;
            flip(&env, Path::new(FIRST_SEGMENT), 100, 0);
            env.disk().open(Path::new(FIRST_SEGMENT), OpenMode::ReadWrite).unwrap().sync().unwrap();
            let repair = async |env: &SimEnv, change: Option<u64>| {
                let (directory, loaded) = start(env, "/data").await;
                let (other, _) = start(env, "/other").await;
                if readable(&loaded.logs[0].0) == bytes {
                    return Some(false);
                }
                change.inspect(|change| env.disk().crash_at_op(*change));
                let mut segments = directory.inspect(&partition()).ok()?;
                let copied = other.files(&partition()).ok()?.copy(segments[0].missing()?, 0).ok()?;
                segments[0].fill(&copied.bytes, copied.next_offset).ok()?;
                segments[0].finish().ok()?;
                let (log, _) = directory.reopen(identity(), small(), segments).ok()?;
                (readable(&log) == bytes).then_some(true)
            };
            let is_finished = repair(&env, Some(change)).await.is_some();
            (is_finished, repair(&env.power_cut().await, None).await.expect("the repair can be repeated"))
        }));
    }
    assert_eq!(outcomes, BTreeSet::from([(false, true), (false, false), (true, false)]));
}

/// Returns the files of the partition whose names end with `suffix`.
fn files(env: &SimEnv, suffix: &str) -> Vec<PathBuf> {
    let folder = Path::new("/data/flights-0");
    let names = env.disk().read_dir(folder).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(suffix)).map(|name| folder.join(name)).collect()
}

/// Returns the first offsets of the aborted transactions that a `read_committed` consumer learns about.
fn aborted(log: &Log) -> Result<Vec<i64>, ReadError> {
    log.set_high_watermark(log.log_end());
    let mut all = Vec::new();
    for offset in 0..log.log_end() {
        let slice = log.read(offset, 1, true, Isolation::LastStable)?;
        all.extend(slice.aborted.iter().map(|one| one.first_offset).filter(|first| *first == offset));
    }
    Ok(all)
}

#[test]
fn a_damaged_transaction_index_never_hides_an_abort() {
    let damages: [fn(&SimEnv, &Path); 4] = [
        |env, path| env.disk().remove_file(path).unwrap(),
        |env, path| env.disk().open(path, OpenMode::ReadWrite).unwrap().set_len(0).unwrap(),
        |env, path| env.disk().open(path, OpenMode::ReadWrite).unwrap().set_len(34).unwrap(),
        |env, path| flip(env, path, 17, 1),
    ];
    for (damage, is_running) in damages.into_iter().flat_map(|damage| [(damage, false), (damage, true)]) {
        sim::run(1, |env| async move {
            let (mut directory, _) = start(&env, "/data").await;
            let log = directory.create_log(identity(), small()).unwrap();
            for producer in 0..11 {
                let records = batch_of(1000, 10, Some((producer, 0, 0, true)));
                log.append_as_leader(records, 0, Origin::Client, 0).unwrap();
                log.append_as_leader(marker(false, 1000, producer, 0), 0, Origin::Coordinator, 0).unwrap();
            }
            directory.close().await.unwrap();
            let damage_all = || files(&env, ".txnindex").iter().for_each(|path| damage(&env, path));
            let log = if is_running {
                (directory, _) = start(&env, "/data").await;
                damage_all();
                assert!(aborted(&directory.logs()[0]).is_err());
                let segments = directory.inspect(&partition()).unwrap();
                directory.reopen(identity(), small(), segments).unwrap().0
            } else {
                damage_all();
                (directory, _) = start(&env, "/data").await;
                directory.logs().remove(0)
            };
            assert_eq!(aborted(&log).unwrap(), (0..11).map(|number| number * 11).collect::<Vec<_>>());
            directory.close().await.unwrap();
            assert!(verify_directory(env.disk(), Path::new("/data")).unwrap().has_no_errors());
        });
    }
}

#[test]
fn a_segment_that_is_removed_together_with_the_range_is_missed() {
    for (number, missing) in [(0, 0..50), (1, 50..100)] {
        sim::run(1, |env| async move {
            filled(&env, "/data").await;
            for path in [&files(&env, ".log")[number], &files(&env, ".segments")[0]] {
                env.disk().remove_file(path).unwrap();
            }
            assert!(!verify_directory(env.disk(), Path::new("/data")).unwrap().has_no_errors());
            let (directory, loaded) = start(&env, "/data").await;
            assert!(loaded.logs.is_empty());
            assert_eq!(directory.inspect(&partition()).unwrap()[0].missing(), Some(missing));
        });
    }
}

#[test]
fn a_removed_active_segment_is_restored_from_its_open_file() {
    for (batches, is_found) in [(0, false), (2, false), (2, true)] {
        sim::run(1, |env| async move {
            let (directory, _) = start(&env, "/data").await;
            let log = directory.create_log(identity(), small()).unwrap();
            (0..batches).for_each(|_| _ = append(&log).unwrap());
            env.disk().remove_file(Path::new(FIRST_SEGMENT)).unwrap();
            let bytes = read_all(&log, 0);
            if is_found {
                directory.checkpoint().unwrap();
            } else {
                directory.close().await.unwrap();
            }
            let (_directory, loaded) = start(&env.power_cut().await, "/data").await;
            assert!(read_all(&loaded.logs[0].0, 0) == bytes);
        });
    }
}

/// Starts a log with two flushed batches, and replaces its segment with a copy that only has the first. Returns that copy.
async fn replaced_with_older_copy(env: &SimEnv) -> (LogDir, Log, Vec<u8>) {
    let (directory, _) = start(env, "/data").await;
    let log = directory.create_log(identity(), small()).unwrap();
    append(&log).unwrap();
    let path = Path::new(FIRST_SEGMENT);
    let copy = read_all(&log, 0);
    append(&log).unwrap();
    log.flush().unwrap();
    env.disk().remove_file(path).unwrap();
    crashsafe::write_file(env.disk(), path, &copy).unwrap();
    (directory, log, copy)
}

/// Returns how many files in the folder of the log have exactly this content.
fn count_files_with(env: &SimEnv, content: &[u8]) -> usize {
    let read = |path: &PathBuf| crashsafe::read_file(env.disk(), path, 1 << 20).unwrap();
    files(env, "").iter().filter(|path| read(path) == content).count()
}

#[test]
fn an_active_segment_that_is_replaced_with_an_older_copy_is_restored_even_if_the_power_fails() {
    let completes = |operation| {
        sim::run(operation, |env| async move {
            let (directory, log, copy) = replaced_with_older_copy(&env).await;
            append(&log).unwrap();
            let bytes = read_all(&log, 0);
            env.disk().crash_at_op(operation);
            let is_complete = log.flush().is_ok();
            drop((log, directory));
            let env = env.power_cut().await;
            assert!(count_files_with(&env, &copy) > 0, "no copy after a power failure at step {operation}");
            let has_segment = env.disk().exists(Path::new(FIRST_SEGMENT)).unwrap();
            assert!(has_segment, "no segment after a power failure at step {operation}");
            if is_complete {
                assert!(read_all(&start(&env, "/data").await.1.logs[0].0, 0) == bytes);
            }
            is_complete
        })
    };
    assert!(!completes(1) && (2..1000).any(completes));
}

#[test]
fn a_replaced_segment_is_restored_before_the_journal_acknowledges_more_records() {
    sim::run(1, |env| async move {
        let (_directory, log, _) = replaced_with_older_copy(&env).await;
        append(&log).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(log.flushed(), log.log_end());
        let bytes = read_all(&log, 0);
        let (_directory, loaded) = start(&env.power_cut().await, "/data").await;
        assert!(read_all(&loaded.logs[0].0, 0) == bytes);
    });
}

#[test]
fn an_active_segment_that_is_overwritten_with_an_older_copy_is_reported_and_later_records_survive() {
    for seed in 1..=20 {
        sim::run(seed, |env| async move {
            let (directory, _) = start(&env, "/data").await;
            let log = directory.create_log(identity(), small()).unwrap();
            append(&log).unwrap();
            let copy = read_all(&log, 0);
            let copied_end = log.log_end();
            append(&log).unwrap();
            let lost_end = log.flush().unwrap();
            let file = env.disk().open(Path::new(FIRST_SEGMENT), OpenMode::Truncate).unwrap();
            file.write_all_at(&copy, 0).unwrap();
            file.sync().unwrap();

            append(&log).unwrap();
            log.flush().unwrap();
            assert_eq!(directory.damaged(), [partition()]);
            let later = read_all(&log, lost_end);

            let env = env.power_cut().await;
            let (directory, _) = start(&env, "/data").await;
            assert_eq!(directory.inspect(&partition()).unwrap()[0].missing(), Some(copied_end..lost_end));
            assert_eq!(count_files_with(&env, &later), 1);
        });
    }
}

#[test]
fn attempts_to_restore_a_segment_on_a_full_disk_leave_no_files() {
    sim::run(1, |env| async move {
        let (_directory, log, copy) = replaced_with_older_copy(&env).await;
        append(&log).unwrap();
        for _ in 0..3 {
            // The first write copies the replacement, and the second one restores the segment.
            env.disk().fail_nth(Operation::Write, 2, ErrorKind::StorageFull);
            assert!(matches!(log.flush(), Err(StorageError::Temporary { .. })));
            assert_eq!(count_files_with(&env, &copy), 1);
        }
        assert_eq!(log.flush().unwrap(), log.log_end());
        assert_eq!(count_files_with(&env, &copy), 1);
    });
}

#[test]
fn nothing_is_acknowledged_after_the_folder_of_a_log_was_moved() {
    sim::run(1, |env| async move {
        if env.disk().is_strict() {
            // Windows does not move a folder with open files.
            return;
        }
        let (directory, _) = start(&env, "/data").await;
        let log = directory.create_log(identity(), small()).unwrap();
        env.disk().rename(Path::new("/data/flights-0"), Path::new("/data/elsewhere")).unwrap();
        append(&log).unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(log.flushed(), 0);
        let error = append(&log).unwrap_err().to_string();
        assert!(error.contains("/data/flights-0") && error.contains("deleted or moved"), "{error}");
    });
}

#[test]
fn a_damaged_checkpoint_is_reported_and_ignored() {
    sim::run(1, |env| async move {
        let bytes = filled(&env, "/data").await;
        let names = env.disk().read_dir(Path::new("/data")).unwrap().into_iter().map(|entry| entry.name);
        for name in names.filter(|name| name.ends_with("-checkpoint")) {
            for bit in [0, 7] {
                flip(&env, &Path::new("/data").join(&name), 0, bit);
                assert!(!verify_directory(env.disk(), Path::new("/data")).unwrap().has_no_errors(), "{name}");
                let (directory, loaded) = start(&env, "/data").await;
                assert!(read_all(&loaded.logs[0].0, 0) == bytes, "{name}");
                directory.close().await.unwrap();
            }
        }
    });
}

#[test]
fn no_change_of_the_leader_epochs_or_the_topic_id_harms_a_log() {
    sim::run(1, |env| async move {
        let bytes = filled(&env, "/data").await;
        let check = async || {
            let (directory, loaded) = start(&env, "/data").await;
            let log = &loaded.logs[0].0;
            assert!(
                readable(log) == bytes && log.leader_epochs() == [EpochStart { epoch: 0, start_offset: 0 }]
            );
            directory.close().await.unwrap();
            assert!(verify_directory(env.disk(), Path::new("/data")).unwrap().has_no_errors());
        };
        let epochs = files(&env, "epoch-checkpoint").remove(0);
        let topic_id = files(&env, ".metadata").remove(0);
        for bit in 0..20 * 8 {
            flip(
                &env,
                &epochs,
                bit / 8 % env.disk().open(&epochs, OpenMode::Read).unwrap().len().unwrap(),
                bit % 8,
            );
            check().await;
        }
        for (path, text) in [(&epochs, "0\n0\n"), (&epochs, "0\n1\n7 0\n"), (&topic_id, "")] {
            crashsafe::write_file(env.disk(), path, text.as_bytes()).unwrap();
            check().await;
        }
    });
}

#[test]
fn damage_after_a_clean_shutdown_is_not_truncated_without_checkpoints() {
    sim::run(1, |env| async move {
        filled(&env, "/data").await;
        for name in ["recovery-point-offset-checkpoint", "replication-offset-checkpoint"] {
            env.disk().remove_file(&Path::new("/data").join(name)).unwrap();
        }
        flip(&env, files(&env, ".log").last().unwrap(), 100, 0);
        let (_directory, loaded) = start(&env, "/data").await;
        assert_eq!(loaded.logs[0].0.log_end(), 120);
    });
}

/// Flushes four batches to each of two logs, one by one, so that the last three are only in the journal.
async fn journaled(env: &SimEnv) -> (SimEnv, Vec<u8>, PathBuf) {
    let (directory, _) = start(env, "/data").await;
    let create = |index| directory.create_log(LogIdentity::new("flights", TOPIC_ID, index), small()).unwrap();
    let logs = [create(0), create(1)];
    for log in &logs {
        append(log).unwrap();
        log.flush().unwrap();
    }
    for log in logs.iter().cycle().take(6) {
        append(log).unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let bytes = read_all(&logs[0], 0);
    let env = env.power_cut().await;
    let journal = env
        .disk()
        .read_dir(Path::new("/data"))
        .unwrap()
        .into_iter()
        .find(|entry| entry.name.ends_with(".journal"));
    (env, bytes, Path::new("/data").join(journal.unwrap().name))
}

#[test]
fn a_damaged_journal_entry_makes_logs_incomplete_and_later_entries_are_restored() {
    sim::run(1, |env| async move {
        let (mut env, bytes, journal) = journaled(&env.new_machine()).await;
        flip(&env, &journal, 200, 0);
        for _ in 0..2 {
            let (_directory, loaded) = start(&env, "/data").await;
            assert!(loaded.logs.iter().all(|(_, report)| report.is_incomplete));
            assert!(read_all(&loaded.logs[1].0, 0) == bytes);
            env = env.power_cut().await;
        }
    });
}

#[test]
fn a_segment_that_cannot_be_restored_keeps_only_its_log_closed() {
    sim::run(1, |env| async move {
        let (env, bytes, _) = journaled(&env.new_machine()).await;
        env.disk().fail(Fault::new(Operation::Write, ErrorKind::PermissionDenied).on("flights-0/").lasting());
        let (_directory, loaded) = start(&env, "/data").await;
        assert_eq!((loaded.logs.len(), &loaded.failed[0].topic_partition), (1, &partition()));
        env.disk().clear_faults();
        let env = env.power_cut().await;
        let (_directory, loaded) = start(&env, "/data").await;
        assert!(
            loaded.logs.len() == 2
                && loaded.logs.iter().all(|(log, report)| read_all(log, 0) == bytes && !report.is_incomplete)
        );
    });
}

#[test]
fn skipping_damage_after_a_power_failure_keeps_the_journaled_records() {
    sim::run(1, |env| async move {
        let (env, bytes, _) = journaled(&env.new_machine()).await;
        crashsafe::write_file(
            env.disk(),
            Path::new("/data/recovery-point-offset-checkpoint"),
            b"0\n1\nflights 0 10\n",
        )
        .unwrap();
        flip(&env, Path::new(FIRST_SEGMENT), 100, 0);
        let directory = ReadOnlyDir::open(env.clone().into(), Path::new("/data")).unwrap();
        let segments = directory.inspect(&partition()).unwrap();
        directory.skip_damage(segments).unwrap();
        let (_directory, loaded) = start(&env.power_cut().await, "/data").await;
        assert!(read_all(&loaded.logs[0].0, 10) == bytes[bytes.len() / 4..]);
        assert_eq!(
            batches(&read_all(&loaded.logs[0].0, 0)).next().unwrap().unwrap().header().record_count,
            0
        );
    });
}
