//! Both disks pass the same conformance suite.

use std::path::Path;

use headwater_env::conformance::check_disk;
use headwater_env::sim::SimDisk;
use headwater_env::{Disk, OpenMode};

#[test]
fn the_real_disk_conforms() {
    let directory = tempfile::tempdir().unwrap();
    check_disk(&Disk::REAL, directory.path());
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
