//! The locks of data directories and other folders. A second process runs this test binary.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use headwater_env::real::FolderLock;
use headwater_env::{Disk, LockError};

const PATH_VARIABLE: &str = "HEADWATER_TEST_LOCK";
const OTHER_ARGUMENTS: [&str; 3] = ["--exact", "lock::other_process", "--nocapture"];

/// The code of the second process. Does nothing in a normal test run.
#[test]
fn other_process() {
    let Some(path) = std::env::var_os(PATH_VARIABLE) else { return };
    let lock = Disk::REAL.lock(Path::new(&path));
    match &lock {
        Ok(_) => println!("\nANSWER got"),
        Err(LockError::Held { holder, .. }) => println!("\nANSWER held by {}", holder.pid),
        Err(error) => println!("\nANSWER {error}"),
    }
    // Until the test closes the pipe or kills this process.
    std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
}

fn start_other(path: &Path) -> (Child, String) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(OTHER_ARGUMENTS)
        .env(PATH_VARIABLE, path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let answer = lines.map(Result::unwrap).find_map(|line| line.strip_prefix("ANSWER ").map(str::to_owned));
    (child, answer.expect("the other process answers"))
}

fn end(mut child: Child) {
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_lock_excludes_other_processes_and_names_its_holder() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(".lock");
    let lock = Disk::REAL.lock(&path).unwrap();
    let held_by_us = format!("held by {}", std::process::id());

    let (other, answer) = start_other(&path);
    assert_eq!(answer, held_by_us);
    end(other);
    assert!(
        matches!(Disk::REAL.lock(&path), Err(LockError::Held { holder, .. }) if holder.pid == std::process::id())
    );
    let (other, answer) = start_other(&path);
    assert_eq!(answer, held_by_us, "the failed attempt in this process did not release the lock");
    end(other);

    drop(lock);
    let (other, answer) = start_other(&path);
    assert_eq!(answer, "got", "a dropped lock is free");
    let Err(LockError::Held { holder, .. }) = Disk::REAL.lock(&path) else {
        panic!("two processes have the lock")
    };
    assert_eq!(holder.pid, other.id());
    if cfg!(target_os = "linux") {
        // Only the start of a long command is reported, and the path of this program can have any length.
        let program = std::env::current_exe().unwrap();
        let whole = format!("{} {}", program.display(), OTHER_ARGUMENTS.join(" "));
        let reported = holder.command.unwrap();
        assert!(
            whole.starts_with(reported.trim_end_matches('…')),
            "`{reported}` is not the start of `{whole}`"
        );
    }
    end(other);
    Disk::REAL.lock(&path).expect("the lock of a killed process is taken over");
}

#[test]
fn reading_the_directory_releases_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(".lock");
    std::fs::write(&path, "of another program").unwrap();
    let lock = Disk::REAL.lock(&path).unwrap();
    for entry in std::fs::read_dir(directory.path()).unwrap() {
        std::fs::read(entry.unwrap().path()).unwrap();
    }
    let (other, answer) = start_other(&path);
    assert_eq!(answer, format!("held by {}", std::process::id()));
    end(other);
    drop(lock);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "of another program");
    assert_eq!(Disk::REAL.read_dir(directory.path()).unwrap().len(), 1);
}

#[cfg(unix)]
#[test]
fn deleting_the_lock_file_releases_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(".lock");
    let _lock = Disk::REAL.lock(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    let (other, answer) = start_other(&path);
    assert_eq!(answer, format!("held by {}", std::process::id()));
    end(other);
}

#[cfg(unix)]
#[test]
fn a_link_does_not_hide_the_lock() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, directory.path().join("link")).unwrap();
    let _lock = Disk::REAL.lock(&data.join(".lock")).unwrap();
    assert!(matches!(Disk::REAL.lock(&directory.path().join("link/.lock")), Err(LockError::Held { .. })));
}

/// A forked child that drops the lock it inherited must not take it from its parent.
#[cfg(unix)]
#[test]
fn a_forked_child_releases_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(".lock");
    let lock = Disk::REAL.lock(&path).unwrap();
    super::fork::in_child(|| {
        // Drops the child's copy of the value; the parent drops its own.
        // SAFETY: the child ends right after, so the value is dropped once in this process.
        drop(unsafe { std::ptr::read(&lock) });
        true
    });
    let (other, answer) = start_other(&path);
    assert_eq!(answer, format!("held by {}", std::process::id()));
    end(other);
}

#[test]
fn a_folder_lock_creates_no_file_and_follows_its_folder() {
    let parent = tempfile::tempdir().unwrap();
    let first = parent.path().join("first");
    let second = parent.path().join("second");
    Disk::REAL.create_dir_all(&first).unwrap();
    let lock = FolderLock::try_acquire(&first).unwrap().unwrap();
    assert!(lock.is_at(&first).unwrap());
    assert!(Disk::REAL.read_dir(&first).unwrap().is_empty());

    Disk::REAL.rename(&first, &second).unwrap();
    Disk::REAL.create_dir_all(&first).unwrap();
    assert!(!lock.is_at(&first).unwrap());
    assert!(FolderLock::try_acquire(&first).unwrap().is_some());
    assert!(FolderLock::try_acquire(&second).unwrap().is_none());
    drop(lock);
    assert!(FolderLock::try_acquire(&second).unwrap().is_some());
}
