//! Fuzz targets for the files of a partition and of a data directory, on the simulated disk.

use std::path::{Path, PathBuf};

use headwater_env::OpenMode;
use headwater_env::sim::{self, SimEnv};
use headwater_log::verify::{verify_directory, verify_partition};
use headwater_log::{CleanupPolicy, Isolation, Log, LogConfig, LogIdentity, OpenHints, Origin, ReadOnlyDir};
use headwater_record::{BatchBuilder, Compression, RecordHeader, TopicPartition, Uuid, batches};

use crate::{Feed, checksums};

/// Maximum number of files per input, which limits the run time.
const FILES_MAX: usize = 16;
const READ_BYTES_MAX: u64 = 1 << 20;
const NOW_MS: i64 = 1_700_000_000_000;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
const KEYS_MAX: usize = 100;

pub(crate) fn folder() -> PathBuf {
    PathBuf::from("/data/t-0")
}

pub(crate) fn identity() -> LogIdentity {
    LogIdentity::new("t", Uuid::from_bytes([7; 16]), 0)
}

pub(crate) fn config() -> LogConfig {
    LogConfig { segment_bytes: 4096, index_interval_bytes: 64, retention_ms: -1, ..LogConfig::default() }
}

/// Types of files in a partition's folder. An input refers to them by their index.
pub(crate) const SUFFIXES: [&str; 5] = ["log", "index", "timeindex", "txnindex", "snapshot"];
pub(crate) const NAMES: [&str; 4] =
    ["leader-epoch-checkpoint", "partition.metadata", "00000000000000000000.log.deleted", "strange"];

fn file_name(kind: u8, base: i64) -> String {
    match SUFFIXES.get(usize::from(kind)) {
        Some(suffix) => format!("{:020}.{suffix}", base.max(0)),
        None => NAMES[usize::from(kind) % NAMES.len()].to_owned(),
    }
}

pub(crate) fn write(env: &SimEnv, path: &Path, bytes: &[u8]) {
    let file = env.disk().open(path, OpenMode::Create).expect("a new file");
    file.write_all_at(bytes, 0).expect("enough space");
}

/// Input: flags and hints, then files. If the log opens, it must be possible to read, append, close and reopen it.
pub fn log_recovery(input: &[u8]) {
    let mut feed = Feed::new(input);
    let flags = feed.u8();
    // Reading a checkpoint never yields negative offsets.
    let mut offset = || feed.i64().max(0);
    let hints = OpenHints {
        recovery_point: offset(),
        log_start: offset(),
        high_watermark: offset(),
        cleaned: if flags & 4 != 0 { i64::MAX } else { 0 },
        clean_shutdown: flags & 1 != 0,
        is_start_exact: flags & 8 != 0,
        forgotten: 0,
    };
    let fix_checksums = flags & 2 != 0;
    sim::run(1, |env| async move {
        env.disk().create_dir_all(&folder()).expect("a new folder");
        for _ in 0..FILES_MAX {
            if feed.is_empty() {
                break;
            }
            let kind = feed.u8();
            let base = feed.i64();
            let mut bytes = feed.chunk().to_vec();
            match SUFFIXES.get(usize::from(kind)) {
                Some(&"log") if fix_checksums => checksums::fix_batches(&mut bytes),
                Some(&"snapshot") if fix_checksums => checksums::fix_producer_snapshot(&mut bytes),
                _ => {}
            }
            write(&env, &folder().join(file_name(kind, base)), &bytes);
        }
        let _ = verify_partition(env.disk(), &folder(), hints).expect("readable files");
        use_log(&env, hints);
    });
}

fn use_log(env: &SimEnv, hints: OpenHints) {
    let Ok((log, _)) = Log::open(env.clone().into(), &folder(), identity(), config(), hints) else { return };
    let progress = log.progress();
    assert!(0 <= progress.log_start && progress.log_start <= progress.log_end, "{progress:?}");
    assert!(progress.last_stable <= progress.high_watermark, "{progress:?}");
    assert!(progress.high_watermark <= progress.log_end, "{progress:?}");
    read_all(&log, hints.clean_shutdown || hints.recovery_point > progress.log_start);
    for isolation in [Isolation::HighWatermark, Isolation::LastStable] {
        let _ = log.read(progress.log_start, READ_BYTES_MAX, true, isolation);
    }
    let _ = log.offset_for_timestamp(0);
    let _ = log.offset_for_timestamp(NOW_MS);
    let _ = log.max_timestamp_offset();
    for epoch in [-1, 0, 1, i32::MAX] {
        let end = log.end_offset_for_epoch(epoch);
        assert!(end.end_offset <= progress.log_end, "{end:?} beyond {progress:?}");
    }
    std::hint::black_box((log.producers(), log.producer_snapshot(), log.leader_epochs()));

    let epoch = log.leader_epoch().unwrap_or(0).max(0);
    let mut end = progress.log_end;
    let appended = log.append_as_leader(batch(), epoch, Origin::Client, NOW_MS);
    if let Ok(appended) = appended {
        assert_eq!((appended.first_offset, appended.last_offset), (end, end + 1));
        end += 2;
        let slice =
            log.read(appended.first_offset, READ_BYTES_MAX, true, Isolation::LogEnd).expect("readable");
        assert!(!slice.is_empty(), "the appended batch cannot be read");
    }
    log.close().expect("a successful flush");
    let hints =
        OpenHints { clean_shutdown: true, recovery_point: end, log_start: progress.log_start, ..hints };
    let compacting =
        LogConfig { cleanup_policy: CleanupPolicy::COMPACT, min_cleanable_dirty_ratio: 0.0, ..config() };
    let (again, report) = Log::open(env.clone().into(), &folder(), identity(), compacting, hints)
        .expect("a closed log opens again");
    assert_eq!((again.log_end(), report.cut), (end, None), "closed and opened again");
    // Compaction must not change the start or the end of a damaged log.
    let _ = again.compact(NOW_MS + DAY_MS, KEYS_MAX);
    assert_eq!((again.log_start(), again.log_end()), (progress.log_start, end), "compacted");
    let middle = progress.log_start + (end - progress.log_start) / 2;
    if again.truncate_to(middle).is_ok() {
        assert!(again.log_end() <= middle.max(progress.log_start));
        again.close().expect("a successful flush");
    }
}

/// Reads the log from its start, like a follower. The part that recovery scanned must be valid.
fn read_all(log: &Log, may_be_damaged: bool) {
    let mut offset = log.log_start();
    let mut bytes = Vec::new();
    while offset < log.log_end() {
        let slice = match log.read(offset, READ_BYTES_MAX, true, Isolation::LogEnd) {
            Ok(slice) => slice,
            Err(error) => {
                assert!(may_be_damaged, "a scanned log cannot be read at {offset}: {error}");
                return;
            }
        };
        if slice.is_empty() {
            assert!(may_be_damaged, "nothing to read at {offset} of {}", log.log_end());
            return;
        }
        slice.read_into(&mut bytes).expect("the bytes of the slice");
        let mut next = offset;
        for batch in batches(&bytes) {
            let Ok(batch) = batch else { break };
            assert!(may_be_damaged || batch.verify_crc().is_ok(), "a scanned batch has an invalid checksum");
            next = next.max(batch.header().next_offset());
        }
        if next == offset {
            assert!(may_be_damaged, "no complete batch at {offset}");
            return;
        }
        offset = next;
    }
}

pub(crate) fn batch() -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    let headers: &[RecordHeader<'_>] = &[];
    for value in ["one", "two"] {
        builder.append(NOW_MS, Some(b"k"), Some(value.as_bytes()), headers).expect("an appended record");
    }
    builder.finish().expect("a batch").to_vec()
}

/// Names of files in a data directory. An input refers to them by their index.
pub(crate) const DIRECTORY_NAMES: [&str; 7] = [
    "meta.properties",
    "recovery-point-offset-checkpoint",
    "log-start-offset-checkpoint",
    "replication-offset-checkpoint",
    ".kafka_cleanshutdown",
    "t-0/partition.metadata",
    "t-0/00000000000000000000.log",
];

/// Input: files of a data directory. Verifies them, and opens the directory read-only.
pub fn data_directory(input: &[u8]) {
    let mut feed = Feed::new(input);
    sim::run(1, |env| async move {
        let directory = PathBuf::from("/data");
        env.disk().create_dir_all(&folder()).expect("a new folder");
        for _ in 0..FILES_MAX {
            if feed.is_empty() {
                break;
            }
            let name = DIRECTORY_NAMES[usize::from(feed.u8()) % DIRECTORY_NAMES.len()];
            write(&env, &directory.join(name), feed.chunk());
        }
        verify_directory(env.disk(), &directory).expect("readable files");
        let Ok(opened) = ReadOnlyDir::open(env.clone().into(), &directory) else { return };
        std::hint::black_box((opened.directory_id(), opened.clean_shutdown()));
        let _ = opened.partitions();
        if let Ok(log) = opened.open_log(&TopicPartition::new("t", 0)) {
            let progress = log.progress();
            assert!(0 <= progress.log_start && progress.log_start <= progress.log_end, "{progress:?}");
            let _ = log.read(progress.log_start, READ_BYTES_MAX, true, Isolation::HighWatermark);
        }
    });
}
