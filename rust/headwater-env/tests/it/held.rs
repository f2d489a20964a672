//! Files that are open, on the real disk of this system and with the strictest rules.

use std::io::ErrorKind;
use std::path::Path;

use headwater_env::sim::SimDisk;
use headwater_env::{Disk, DiskFile, OpenMode, crashsafe, is_held};

fn strict(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.be_strict();
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk
}

fn on_all_disks(check: fn(&Disk, &Path)) {
    check(&Disk::REAL, tempfile::Builder::new().prefix("Jürgen Müller").tempdir().unwrap().path());
    (0..50).for_each(|seed| check(&strict(seed), Path::new("/data")));
}

fn create(disk: &Disk, path: &Path, content: &[u8]) -> DiskFile {
    let file = disk.open(path, OpenMode::CreateNew).unwrap();
    file.write_all_at(content, 0).unwrap();
    file
}

fn content(file: &DiskFile) -> [u8; 3] {
    let mut bytes = [0; 3];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

fn names(disk: &Disk, folder: &Path) -> Vec<String> {
    disk.read_dir(folder).unwrap().into_iter().map(|entry| entry.name).collect()
}

#[test]
fn the_name_of_a_removed_file_is_free_while_the_file_is_open() {
    on_all_disks(|disk, root| {
        let old = create(disk, &root.join("file"), b"old");
        disk.remove_file(&root.join("file")).unwrap();
        assert_eq!(names(disk, root), [""; 0]);
        let new = create(disk, &root.join("file"), b"new");
        assert_eq!((&content(&old), &content(&new)), (b"old", b"new"));
    });
}

#[test]
fn an_open_and_claimed_file_can_be_displaced() {
    on_all_disks(|disk, root| {
        let from = root.join("from");
        let to = root.join("to");
        let _new = create(disk, &from, b"new");
        let old = create(disk, &to, b"old");
        let _claims = disk.claim(&mut [from.clone(), to.clone(), root.join("missing")].into_iter()).unwrap();
        disk.displace(&from, &to).unwrap();
        assert_eq!(disk.displace(&from, &to).unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(crashsafe::read_file(disk, &to, 3).unwrap(), b"new");
        assert_eq!((&content(&old), names(disk, root)), (b"old", vec!["to".to_owned()]));
    });
}

#[test]
fn names_may_be_long_or_those_of_devices() {
    on_all_disks(|disk, root| {
        for name in ["con.x-0", "nul", &"t".repeat(255)] {
            let path = root.join("other/../").join(name).join("00000000000000000000.log");
            disk.create_dir_all(&root.join("other")).unwrap();
            crashsafe::create_dir_all(disk, crashsafe::parent(&path)).unwrap();
            crashsafe::write_file(disk, &path, b"abc").unwrap();
            assert_eq!(crashsafe::read_file(disk, &path, 3).unwrap(), b"abc");
            assert!(names(disk, root).contains(&name.to_owned()));
            disk.remove_dir_all(&root.join(name)).unwrap();
        }
    });
}

#[test]
fn a_strict_disk_rejects_what_some_windows_rejects() {
    let disk = strict(1);
    let data = Path::new("/data");
    let one = data.join("one");
    let other = data.join("other");
    drop(create(&disk, &other, b"new"));
    let file = create(&disk, &one, b"old");
    assert!(is_held(&disk.rename(&other, &one).unwrap_err()));
    assert!(is_held(&disk.rename(data, Path::new("/moved")).unwrap_err()));
    assert!(disk.open(&data.join("ONE"), OpenMode::Read).unwrap().sync().is_err());
    let map = file.map().unwrap();
    assert!(is_held(&file.set_len(1).unwrap_err()));
    assert!(is_held(&disk.remove_dir_all(data).unwrap_err()));
    assert!(is_held(&disk.open(&one, OpenMode::Create).unwrap_err()));
    drop((map, file));
    disk.remove_dir_all(data).unwrap();
    for name in ["/a:b", "/a."] {
        assert_eq!(disk.create_dir_all(Path::new(name)).unwrap_err().kind(), ErrorKind::InvalidFilename);
    }
}

#[test]
fn a_file_that_another_program_holds_stays_as_it_is() {
    let disk = strict(1);
    let data = Path::new("/data");
    let held = data.join("held");
    let other = data.join("other");
    drop((create(&disk, &held, b"old"), create(&disk, &other, b"new")));
    let hold = disk.hold(&held);
    assert!(is_held(&disk.remove_file(&held).unwrap_err()));
    assert!(is_held(&disk.displace(&other, &held).unwrap_err()));
    assert!(is_held(&disk.displace(&held, &other).unwrap_err()));
    assert!(
        disk.claim(&mut [held.clone()].into_iter())
            .is_err_and(|(path, error)| path == held && is_held(&error))
    );
    assert_eq!([&held, &other].map(|path| crashsafe::read_file(&disk, path, 3).unwrap()), [b"old", b"new"]);
    drop(hold);
    disk.remove_file(&held).unwrap();
}

#[test]
fn a_removal_that_a_crash_interrupts_leaves_no_file_behind() {
    for seed in 0..50 {
        let disk = strict(seed);
        let path = Path::new("/file");
        crashsafe::write_file(&disk, path, b"old").unwrap();
        let _open = disk.open(path, OpenMode::Read).unwrap();
        crashsafe::remove_file_durably(&disk, path).unwrap();
        let disk = disk.crash();
        disk.set_capacity(100);
        // The scanner may delay it.
        (0..5).for_each(|_| assert!(names(&disk, Path::new("/")).iter().all(|name| name == "data")));
        assert_eq!(disk.space(Path::new("/")).unwrap().usable, 100);
    }
}
