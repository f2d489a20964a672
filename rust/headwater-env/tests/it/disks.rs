//! Both disks pass the same conformance suite.

use std::path::Path;

use headwater_env::OpenMode;
use headwater_env::conformance::check_disk;
use headwater_env::sim::SimDisk;

/// Windows has other errors and more rules, which `held` tests.
#[cfg(unix)]
#[test]
fn the_real_disk_conforms() {
    let directory = tempfile::tempdir().unwrap();
    check_disk(&headwater_env::Disk::REAL, directory.path());
}

#[test]
fn the_simulated_disk_conforms() {
    check_disk(&SimDisk::new(1), Path::new("/"));
}

#[test]
fn relative_paths_start_at_the_simulated_root() {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("data")).unwrap();
    disk.open(Path::new("./data/file"), OpenMode::Create).unwrap().write_all_at(b"x", 0).unwrap();
    assert!(disk.exists(Path::new("/data/other/../file")).unwrap());
}

#[cfg(target_os = "linux")]
#[test]
fn a_handle_is_the_last_reference_only_without_names_readers_and_maps() {
    let directory = tempfile::tempdir().unwrap();
    let disk = headwater_env::Disk::REAL;
    let path = directory.path().join("file");
    let link = directory.path().join("link");
    let check = |share: &dyn Fn() -> Box<dyn std::any::Any>| {
        let file = disk.open(&path, OpenMode::CreateNew).unwrap();
        file.write_all_at(b"content", 0).unwrap();
        let other = share();
        disk.remove_file(&path).unwrap();
        assert!(!file.is_last_reference());
        drop(other);
        disk.remove_file(&link).ok();
        assert!(file.is_last_reference());
    };
    let open = || disk.open(&path, OpenMode::Read).unwrap();
    check(&|| Box::new(open()));
    check(&|| Box::new(open().map().unwrap()));
    check(&|| Box::new(headwater_env::net::ReadOnlyFile::of(open().raw_fd().unwrap()).unwrap()));
    check(&|| Box::new(std::fs::hard_link(&path, &link)));
}

#[cfg(unix)]
#[test]
fn an_open_file_is_at_its_path_and_its_links_until_it_is_moved_or_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let disk = headwater_env::Disk::REAL;
    let [path, link, moved] = ["file", "link", "moved"].map(|name| directory.path().join(name));
    let file = disk.open(&path, OpenMode::CreateNew).unwrap();
    std::os::unix::fs::symlink(&path, &link).unwrap();
    let places = || [&path, &link, &moved].map(|place| file.is_at(place));
    assert_eq!(places(), [true, true, false]);
    disk.rename(&path, &moved).unwrap();
    assert_eq!(places(), [false, false, true]);
    disk.open(&path, OpenMode::CreateNew).unwrap();
    assert_eq!(places(), [false, false, true]);
}

#[test]
fn only_files_that_were_created_as_private_are_private() {
    use headwater_env::real::private;
    let directory = tempfile::tempdir().unwrap();
    let [secret, usual] = ["secret", "usual"].map(|name| directory.path().join(name));
    private::create_file(&secret, b"password").unwrap();
    std::fs::write(&usual, b"text").unwrap();
    assert_eq!([&secret, &usual].map(|path| private::is_private_file(path).unwrap()), [true, false]);
    assert_eq!(private::create_file(&secret, b"").unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
    assert_eq!(std::fs::read(&secret).unwrap(), b"password");
}

#[cfg(windows)]
#[test]
fn a_directory_on_a_missing_drive_is_an_error() {
    let created =
        headwater_env::crashsafe::create_dir_all(&headwater_env::Disk::REAL, Path::new("Q:/data/below"));
    assert_eq!(created.unwrap_err().kind(), std::io::ErrorKind::NotFound);
}
