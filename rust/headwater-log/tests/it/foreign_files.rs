//! Files and folders of the user in a data directory stay as they are, also if the power fails.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_env::{OpenMode, crashsafe};
use headwater_log::{LogDir, LogDirOptions, LogIdentity, OpenError, Placement, find_logs};
use headwater_record::Uuid;
use tokio::time::sleep;

use crate::faults::append;
use crate::support::{TOPIC_ID, identity, small};

const CONTENT: &[u8] = b"of the user";
const KAFKA_METADATA: &[u8] = b"version: 0\ntopic_id: BwcHBwcHBwcHBwcHBwcHBw";

fn write(env: &SimEnv, path: &str, content: &[u8]) {
    let path = Path::new("/data").join(path);
    crashsafe::create_dir_all(env.disk(), crashsafe::parent(&path)).unwrap();
    crashsafe::write_file(env.disk(), &path, content).unwrap();
}

fn read(env: &SimEnv, path: &str) -> Vec<u8> {
    crashsafe::read_file(env.disk(), &Path::new("/data").join(path), 1 << 20).expect(path)
}

fn names(env: &SimEnv, folder: &str) -> Vec<String> {
    env.disk().read_dir(Path::new(folder)).unwrap().into_iter().map(|entry| entry.name).collect()
}

async fn start(env: &SimEnv, placement: Placement) -> LogDir {
    let directory = LogDir::open(env.clone().into(), Path::new("/data"), LogDirOptions::new(1)).unwrap();
    assert!(directory.load(move |_| placement.clone()).await.unwrap().failed.is_empty());
    directory
}

fn fill(directory: &LogDir) {
    let log = directory.create_log(identity(), small()).unwrap();
    (0..12).for_each(|_| _ = append(&log).unwrap());
    log.flush().unwrap();
}

#[test]
fn only_the_directorys_own_folders_are_deleted_or_set_aside() {
    for placement in [Placement::Delete, Placement::Stray] {
        sim::run(0, |env| async move {
            let directory = start(&env, Placement::Ignore).await;
            fill(&directory);
            directory.close().await.unwrap();
            let own_metadata = read(&env, "flights-0/partition.metadata");
            let files: [(&str, &[u8]); 8] = [
                ("do-not-delete/00000000000000000000.log", CONTENT),
                ("old-0.0123456789abcdef0123456789abcdef-delete/00000000000000000000.log", CONTENT),
                ("week-1/exercise.py", CONTENT),
                ("week-1.unrestored", CONTENT),
                ("headwater-01.journal", CONTENT),
                ("copy-0/partition.metadata", &own_metadata),
                ("kafka-0/partition.metadata", KAFKA_METADATA),
                (".temporary", CONTENT),
            ];
            files.iter().for_each(|(path, content)| write(&env, path, content));
            let found = find_logs(env.disk(), Path::new("/data")).unwrap();
            assert_eq!(
                Vec::from_iter(found.iter().map(|one| one.topic_partition.to_string())),
                ["flights-0"]
            );

            let directory = start(&env, placement).await;
            for (topic, partition) in [("week", 1), ("copy", 0), ("kafka", 0)] {
                let created = directory.create_log(LogIdentity::new(topic, TOPIC_ID, partition), small());
                assert!(matches!(created, Err(OpenError::Foreign { .. })), "{topic}");
            }
            for count in [2, usize::MAX] {
                let topics = [("week", count), ("copy", 1), ("kafka", 0), ("free", 1)];
                let taken =
                    directory.taken_names(topics.map(|(name, count)| (name.to_owned(), count)).into()).await;
                let mut taken = Vec::from_iter(taken.iter().map(|(partition, _)| partition.to_string()));
                taken.sort();
                assert_eq!(taken, ["copy-0", "week-1"]);
            }
            directory.close().await.unwrap();
            assert!(!names(&env, "/data").contains(&"flights-0".to_owned()));
            files.iter().for_each(|(path, content)| assert_eq!(read(&env, path), *content));
        });
    }
}

#[test]
fn a_file_with_the_name_of_a_folder_only_prevents_that_partition() {
    sim::run(0, |env| async move {
        write(&env, "flights-0", CONTENT);
        let directory = start(&env, Placement::Ignore).await;
        assert!(matches!(directory.create_log(identity(), small()), Err(OpenError::Foreign { .. })));
        assert!(directory.failure().is_none());
        assert_eq!(read(&env, "flights-0"), CONTENT);
    });
}

#[test]
fn a_deletion_keeps_other_files_and_frees_the_name_even_if_the_power_fails() {
    const OTHERS: [&str; 4] = [".DS_Store", "00000000000000000000.log.bak", "draft.tmp", "notes/a.cleaned"];
    let completes = |operation| {
        sim::run(operation, |env| async move {
            let directory = start(&env, Placement::Ignore).await;
            fill(&directory);
            OTHERS.iter().for_each(|name| write(&env, &format!("flights-0/{name}"), CONTENT));
            env.disk().crash_at_op(operation);
            let is_complete = directory.delete_log(&identity().topic_partition()).is_ok();
            drop(directory);
            let env = env.power_cut().await;
            let directory = start(&env, Placement::Delete).await;
            // With the rules of Windows, the deletion waits for a virus scanner.
            sleep(Duration::from_secs(30)).await;
            let mut left = names(&env, "/data/flights-0");
            left.retain(|name| !OTHERS.iter().any(|other| other.split('/').next() == Some(name)));
            assert_eq!(left, ["partition.metadata"]);
            assert_eq!(find_logs(env.disk(), Path::new("/data")).unwrap(), []);

            let successor = LogIdentity::new("flights", Uuid::from_bytes([8; 16]), 0);
            assert_eq!(directory.create_log(successor, small()).unwrap().log_end(), 0);
            OTHERS.iter().for_each(|name| assert_eq!(read(&env, &format!("flights-0/{name}")), CONTENT));
            is_complete
        })
    };
    assert!(!completes(1) && (2..1000).any(completes));
}

#[test]
fn the_next_start_finishes_a_deletion_and_keeps_what_was_added_meanwhile() {
    sim::run(0, |env| async move {
        let directory = start(&env, Placement::Ignore).await;
        fill(&directory);
        directory.delete_log(&identity().topic_partition()).unwrap();
        drop(directory);
        let env = env.power_cut().await;
        let moved = names(&env, "/data").into_iter().find(|name| name.ends_with("-delete")).unwrap();
        let moved = format!("/data/{moved}");
        assert!(!names(&env, &moved).is_empty());
        env.disk().open(&Path::new(&moved).join("late.txt"), OpenMode::Create).unwrap();
        let _directory = start(&env, Placement::Ignore).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(names(&env, &moved), ["late.txt"]);
    });
}

#[test]
fn a_folder_that_could_not_be_deleted_does_not_look_like_a_saved_copy() {
    sim::run(0, |env| async move {
        let directory = start(&env, Placement::Ignore).await;
        fill(&directory);
        env.disk().fail(Fault::new(Operation::Rename, ErrorKind::StorageFull).on("flights-0"));
        directory.delete_log(&identity().topic_partition()).unwrap_err();
        directory.close().await.unwrap();
        assert!(find_logs(env.disk(), Path::new("/data")).unwrap()[0].is_listed);
    });
}
