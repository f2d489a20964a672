//! Liveness marks of directories. `tests/broker/test_temporary_data.py` tests them with killed brokers.

use std::fs;
use std::path::Path;

use headwater_env::Disk;
use headwater_env::real::LivenessMark;

const NAME: &str = ".alive";

fn is_dead(directory: &Path) -> bool {
    LivenessMark::of_dead(directory, NAME).is_ok_and(|mark| mark.is_some())
}

#[test]
fn a_mark_lives_as_long_as_it_is_held() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("one");
    fs::create_dir(&directory).unwrap();
    assert!(!is_dead(&directory), "there is no mark");
    let mark = LivenessMark::make(&directory, NAME).unwrap();
    assert!(!is_dead(&directory));
    fs::read(directory.join(NAME)).unwrap();
    assert!(!is_dead(&directory), "closing another descriptor does not release the lock");
    drop(mark);

    let dead = LivenessMark::of_dead(&directory, NAME).unwrap().expect("the mark is not locked");
    assert!(!is_dead(&directory), "only one process can take it over");
    assert!(dead.is_in_place().unwrap());
    Disk::REAL.remove_file(&directory.join(NAME)).unwrap();
    assert!(!dead.is_in_place().unwrap());
    fs::write(directory.join(NAME), "").unwrap();
    assert!(!dead.is_in_place().unwrap(), "another file has its name");
}

#[cfg(unix)]
#[test]
fn a_mark_is_only_valid_for_its_directory() {
    use std::os::unix::fs::symlink;
    let place = tempfile::tempdir().unwrap();
    let [one, copy, renamed, link] = ["one", "copy", "renamed", "link"].map(|name| place.path().join(name));
    fs::create_dir(&one).unwrap();
    drop(LivenessMark::make(&one, NAME).unwrap());
    assert!(is_dead(&one));

    symlink(&one, &link).unwrap();
    assert!(!is_dead(&link));
    fs::create_dir(&copy).unwrap();
    fs::copy(one.join(NAME), copy.join(NAME)).unwrap();
    assert!(!is_dead(&copy));
    fs::remove_file(copy.join(NAME)).unwrap();
    symlink(one.join(NAME), copy.join(NAME)).unwrap();
    assert!(!is_dead(&copy), "a link in its place is not followed");
    fs::rename(&one, &renamed).unwrap();
    assert!(!is_dead(&renamed));
    fs::rename(&copy, &one).unwrap();
    assert!(!is_dead(&one), "another directory of the same name");
}
