//! Files from the first version of a format stay readable, and the format does not change.
//!
//! `HEADWATER_WRITE_GOLDEN=1` writes the files again. Only do this when the version of a format changes.

use std::fs;
use std::path::{Path, PathBuf};

use headwater_env::sim::{self, SimEnv};
use headwater_env::{OpenMode, crashsafe};
use headwater_log::verify::verify_directory;
use headwater_log::{
    AbortedTransaction, EpochStart, Isolation, LogConfig, LogDir, LogDirOptions, LogIdentity, Origin,
    Placement,
};
use headwater_record::{TopicPartition, Uuid};

use crate::support::{TOPIC_ID, batch, batch_of, marker, outline};

const FOLDER: &str = "golden-0";

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v1")
}

fn identity() -> LogIdentity {
    LogIdentity::new("golden", TOPIC_ID, 0)
}

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4096, index_interval_bytes: 512, retention_ms: -1, ..LogConfig::default() }
}

fn options() -> LogDirOptions {
    LogDirOptions { cluster_id: Some(Uuid::from_bytes([5; 16])), ..LogDirOptions::new(1) }
}

/// Creates the files in reproducible steps: several segments, two producers, a committed and an aborted transaction,
/// two leader epochs, and a moved log start.
async fn make(env: &SimEnv) {
    let directory = LogDir::open(env.clone().into(), Path::new("/data"), options()).unwrap();
    directory.load(|_| Placement::Ignore).await.unwrap();
    let log = directory.create_log(identity(), config()).unwrap();
    let leader = |bytes: Vec<u8>, epoch, origin| log.append_as_leader(bytes, epoch, origin, 0).unwrap();
    for index in 0..12 {
        leader(batch(1_700_000_000_000 + 1000 * index, 5), 0, Origin::Client);
        leader(batch_of(1_700_000_000_000, 3, Some((1, 0, 3 * index as i32, false))), 0, Origin::Client);
    }
    leader(batch_of(1_700_000_100_000, 4, Some((2, 0, 0, true))), 1, Origin::Client);
    leader(marker(true, 1_700_000_100_001, 2, 0), 1, Origin::Coordinator);
    leader(batch_of(1_700_000_200_000, 4, Some((2, 0, 4, true))), 1, Origin::Client);
    leader(marker(false, 1_700_000_200_001, 2, 0), 1, Origin::Coordinator);
    leader(batch(1_700_000_300_000, 5), 1, Origin::Client);
    let end = log.flush().unwrap();
    log.set_high_watermark(end);
    log.delete_records_before(7).unwrap();
    drop(log);
    directory.close().await.unwrap();
}

/// Returns every file below `/data` with its relative name, except for the lock.
fn files(env: &SimEnv) -> Vec<(String, Vec<u8>)> {
    let mut all = Vec::new();
    for folder in ["", FOLDER] {
        let path = Path::new("/data").join(folder);
        for entry in env.disk().read_dir(&path).unwrap() {
            if !entry.is_dir && entry.name != ".lock" {
                let bytes = crashsafe::read_file(env.disk(), &path.join(&entry.name), 1 << 20).unwrap();
                all.push((Path::new(folder).join(&entry.name).to_string_lossy().into_owned(), bytes));
            }
        }
    }
    all
}

/// Removes the directory's id, which is random.
fn without_directory_id(name: &str, bytes: &[u8]) -> Vec<u8> {
    if name != "meta.properties" {
        return bytes.to_vec();
    }
    let text = String::from_utf8(bytes.to_vec()).unwrap();
    text.lines().filter(|line| !line.starts_with("directory.id")).collect::<Vec<_>>().join("\n").into_bytes()
}

#[test]
fn the_format_has_not_changed() {
    sim::run(1, |env| async move {
        make(&env).await;
        let mut made = files(&env);
        // The golden directory also stands for those without Headwater's additions, such as Apache Kafka's.
        assert_eq!(made.extract_if(.., |(name, _)| name.contains("headwater-")).count(), 2);
        assert_eq!(made.extract_if(.., |(name, _)| name.ends_with(".aborts-crc")).count(), 1);
        let (_, starts) = made.iter_mut().find(|(name, _)| name == "log-start-offset-checkpoint").unwrap();
        let text = String::from_utf8(std::mem::take(starts)).unwrap();
        let (_, entry) = text.strip_prefix("0\n2\n#crc32c 0 ").unwrap().split_once('\n').unwrap();
        *starts = format!("0\n1\n{entry}").into_bytes();
        let (_, epochs) =
            made.iter_mut().find(|(name, _)| name.ends_with("leader-epoch-checkpoint")).unwrap();
        let text = String::from_utf8(std::mem::take(epochs)).unwrap();
        let (entries, _) = text.strip_prefix("0\n3\n").unwrap().split_once("#crc32c ").unwrap();
        *epochs = format!("0\n2\n{entries}").into_bytes();
        let (_, metadata) = made.iter_mut().find(|(name, _)| name.ends_with("partition.metadata")).unwrap();
        let text = String::from_utf8(std::mem::take(metadata)).unwrap();
        *metadata = text.split_once("\nheadwater_folder: golden-0 ").unwrap().0.into();
        if std::env::var_os("HEADWATER_WRITE_GOLDEN").is_some() {
            write(&made);
        }
        assert!(made.iter().any(|(name, _)| name.ends_with(".txnindex")));
        let count = [golden(), golden().join(FOLDER)]
            .iter()
            .flat_map(|folder| fs::read_dir(folder).unwrap())
            .map(|entry| entry.unwrap().path())
            // A log needs no snapshot at offset 0.
            .filter(|path| path.is_file() && !path.ends_with("00000000000000000000.snapshot"))
            .count();
        assert_eq!(made.len(), count, "{:?}", made.iter().map(|(name, _)| name).collect::<Vec<_>>());
        for (name, bytes) in &made {
            let golden = fs::read(golden().join(name)).unwrap();
            assert!(
                without_directory_id(name, bytes) == without_directory_id(name, &golden),
                "{name} has changed"
            );
        }
    });
}

fn write(made: &[(String, Vec<u8>)]) {
    fs::remove_dir_all(golden()).ok();
    fs::create_dir_all(golden().join(FOLDER)).unwrap();
    for (name, bytes) in made {
        fs::write(golden().join(name), bytes).unwrap();
    }
}

#[test]
fn old_files_are_readable() {
    sim::run(2, |env| async move {
        env.disk().create_dir_all(&Path::new("/data").join(FOLDER)).unwrap();
        for folder in [golden(), golden().join(FOLDER)] {
            for entry in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()) {
                if entry.is_file() {
                    let name = entry.strip_prefix(golden()).unwrap();
                    let file = env.disk().open(&Path::new("/data").join(name), OpenMode::CreateNew).unwrap();
                    file.write_all_at(&fs::read(&entry).unwrap(), 0).unwrap();
                }
            }
        }
        let report = verify_directory(env.disk(), Path::new("/data")).unwrap();
        assert_eq!(report.findings, []);
        let directory = LogDir::open(env.clone().into(), Path::new("/data"), options()).unwrap();
        let loaded = directory.load(|_| Placement::Open(identity(), config())).await.unwrap();
        assert_eq!(loaded.logs[0].1, Default::default(), "nothing had to be repaired");
        let log = directory.log(&TopicPartition::new("golden", 0)).unwrap();
        assert_eq!((log.log_start(), log.log_end(), log.high_watermark()), (7, 111, 111));
        assert_eq!(
            log.leader_epochs(),
            [EpochStart { epoch: 0, start_offset: 7 }, EpochStart { epoch: 1, start_offset: 96 }]
        );
        let ids: Vec<_> = log.producers().iter().map(|view| (view.producer_id, view.last_sequence)).collect();
        assert_eq!(ids, [(1, 35), (2, 7)]);
        let slice = log.read(96, 1 << 20, true, Isolation::LastStable).unwrap();
        assert_eq!(slice.aborted, [AbortedTransaction { producer_id: 2, first_offset: 101 }]);
        let mut bytes = Vec::new();
        slice.read_into(&mut bytes).unwrap();
        assert_eq!(outline(&bytes)[0], (96, 99, 1));
        assert_eq!(log.offset_for_timestamp(1_700_000_200_000).unwrap().unwrap().offset, 101);
        directory.close().await.unwrap();
    });
}
