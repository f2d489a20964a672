//! A conformance suite for implementations of [`Disk`]: the behavior that the rest of the system relies on.
//!
//! It only covers what a running program can observe. What survives a crash is specified by [`crate::sim`] and its
//! tests. The real and the simulated disk both pass the suite.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::crashsafe;
use crate::disk::{DirEntry, Disk, DiskFile, LockError, OpenMode};

/// One check, which runs in an empty directory.
type Check = fn(&Disk, &Path);

/// Runs all checks in new directories below `root`, which must exist.
///
/// # Panics
/// If a check fails. The message names it.
pub fn check_disk(disk: &Disk, root: &Path) {
    let checks: [(&str, Check); 13] = [
        ("open-modes", open_modes),
        ("reading", reading),
        ("writing", writing),
        ("direct-io", direct_io),
        ("lengths", lengths),
        ("renaming-files", renaming_files),
        ("renaming-directories", renaming_directories),
        ("exchanging", exchanging),
        ("removing", removing),
        ("listing", listing),
        ("space", space),
        ("locking", locking),
        ("crash-safe", crash_safe),
    ];
    for (name, check) in checks {
        let directory = root.join(name);
        good(disk.create_dir_all(&directory), name);
        check(disk, &directory);
    }
}

/// Each open mode creates, keeps, truncates or rejects files as documented.
pub fn open_modes(disk: &Disk, root: &Path) {
    let path = root.join("file");
    fails(disk.open(&path, OpenMode::Read), ErrorKind::NotFound, "reading a missing file");
    fails(disk.open(&path, OpenMode::ReadWrite), ErrorKind::NotFound, "ReadWrite does not create");
    fails(
        disk.open(&root.join("no/file"), OpenMode::Create),
        ErrorKind::NotFound,
        "the directory must exist",
    );
    let file = good(disk.open(&path, OpenMode::CreateNew), "create new");
    good(file.write_all_at(b"content", 0), "write");
    fails(
        disk.open(&path, OpenMode::CreateNew),
        ErrorKind::AlreadyExists,
        "CreateNew fails if the file exists",
    );
    fails(
        disk.open(&path.join("below"), OpenMode::Create),
        ErrorKind::NotADirectory,
        "a file is not a directory",
    );
    fails(disk.open(root, OpenMode::Create), ErrorKind::IsADirectory, "a directory is not a file");

    for mode in [OpenMode::Read, OpenMode::ReadWrite, OpenMode::Create] {
        let file = good(disk.open(&path, mode), "open");
        assert_eq!(content(&file), b"content", "{mode:?} keeps the content");
    }
    let file = good(disk.open(&path, OpenMode::Read), "open to read");
    assert!(file.write_all_at(b"x", 0).is_err(), "a file opened for reading cannot be written");
    fails(file.set_len(0), ErrorKind::InvalidInput, "a file opened for reading cannot be truncated");
    let file = good(disk.open(&path, OpenMode::Truncate), "truncate");
    assert_eq!(content(&file), b"", "Truncate empties");
    good(disk.open(&root.join("other"), OpenMode::Truncate), "Truncate creates");
}

/// Reads stop at the end of the file. Handles see each other's writes immediately.
pub fn reading(disk: &Disk, root: &Path) {
    let path = root.join("file");
    let writer = good(disk.open(&path, OpenMode::Create), "create");
    let reader = good(disk.open(&path, OpenMode::Read), "open");
    good(writer.write_all_at(b"0123456789", 0), "write");
    let mut buffer = [0; 6];
    assert_eq!(good(reader.read_at(&mut buffer, 2), "read"), 6, "a full buffer inside the file");
    assert_eq!(&buffer, b"234567", "the bytes at the position");
    assert_eq!(good(reader.read_at(&mut buffer, 8), "read"), 2, "fewer bytes at the end");
    assert_eq!(&buffer[..2], b"89", "up to the end");
    assert_eq!(good(reader.read_at(&mut buffer, 10), "read"), 0, "nothing at the end");
    assert_eq!(good(reader.read_at(&mut buffer, 1 << 40), "read"), 0, "nothing far past the end");
    good(reader.read_exact_at(&mut buffer, 4), "the last bytes");
    fails(reader.read_exact_at(&mut buffer, 5), ErrorKind::UnexpectedEof, "one byte too many");
    let map = good(reader.map(), "map");
    assert_eq!(&map[..], b"0123456789", "a map is the whole content");
    let empty = good(disk.open(&root.join("empty"), OpenMode::Create), "create");
    assert!(good(empty.map(), "map").is_empty(), "an empty file can be mapped");
}

/// Writes overwrite and extend a file, and fill gaps with zeros.
pub fn writing(disk: &Disk, root: &Path) {
    let file = good(disk.open(&root.join("file"), OpenMode::Create), "create");
    assert!(good(file.is_empty(), "is_empty"), "a new file is empty");
    good(file.write_all_at(b"abcdef", 0), "write");
    good(file.write_all_at(b"XY", 2), "overwrite");
    assert_eq!(content(&file), b"abXYef", "overwritten in place");
    good(file.write_all_at(b"ghi", 5), "write across the end");
    assert_eq!(content(&file), b"abXYeghi", "lengthened");
    good(file.write_all_at(b"!", 10), "write past the end");
    assert_eq!(content(&file), b"abXYeghi\0\0!", "a gap of zeros");
    good(file.write_all_at(b"", 100), "write nothing");
    assert_eq!(good(file.len(), "len"), 11, "no change");
    good(file.write_back(4, 1 << 20), "write back beyond the end");
    good(file.sync(), "sync");
    assert_eq!(content(&file), b"abXYeghi\0\0!", "sync does not change the content");
}

/// Direct writes are visible through other handles, even if they are not aligned.
pub fn direct_io(disk: &Disk, root: &Path) {
    let path = root.join("file");
    let file = write(disk, &path, b"");
    let block_bytes = file.enable_direct_io();
    assert!(crate::DIRECT_BLOCK_BYTES.is_multiple_of(block_bytes));
    let memory = vec![7; 2 * block_bytes];
    let block = &memory[memory.as_ptr().align_offset(block_bytes)..][..block_bytes];
    good(file.write_all_at(block, 0), "aligned write");
    good(file.write_all_at(b"odd", block_bytes as u64), "unaligned write");
    good(file.sync(), "sync");
    assert_eq!(content(&open(disk, &path)), [block, b"odd"].concat());
}

/// `set_len` truncates a file, or extends it with zeros.
pub fn lengths(disk: &Disk, root: &Path) {
    let file = good(disk.open(&root.join("file"), OpenMode::Create), "create");
    good(file.write_all_at(b"abcdef", 0), "write");
    good(file.set_len(3), "cut");
    assert_eq!(content(&file), b"abc", "cut");
    good(file.set_len(5), "lengthen");
    assert_eq!(content(&file), b"abc\0\0", "truncated bytes do not reappear");
    good(file.set_len(5), "same length");
    assert_eq!(good(file.len(), "len"), 5, "same length");
}

/// A rename replaces the target. Open handles refer to the file, not to its name.
pub fn renaming_files(disk: &Disk, root: &Path) {
    let old = root.join("old");
    let new = root.join("new");
    fails(disk.rename(&old, &new), ErrorKind::NotFound, "renaming a missing file");
    let renamed = write(disk, &old, b"renamed");
    let replaced = write(disk, &new, b"replaced");
    good(disk.rename(&old, &new), "rename");
    assert!(!good(disk.exists(&old), "exists"), "the old name is gone");
    assert_eq!(content(&open(disk, &new)), b"renamed", "the new name is the renamed file");
    good(renamed.write_all_at(b"R", 0), "write by the handle");
    assert_eq!(content(&open(disk, &new)), b"Renamed", "the handle follows");
    assert_eq!(content(&replaced), b"replaced", "a replaced file stays readable by its handle");
    good(disk.rename(&new, &new), "rename to itself");
    assert_eq!(content(&open(disk, &new)), b"Renamed", "no change");
    let directory = root.join("directory");
    good(disk.create_dir_all(&directory), "create directory");
    fails(disk.rename(&new, &directory), ErrorKind::IsADirectory, "a file does not replace a directory");
    good(disk.rename(&new, &directory.join("new")), "rename across directories");
    assert_eq!(content(&open(disk, &directory.join("new"))), b"Renamed", "moved");
    fails(
        disk.rename(&directory.join("new"), &root.join("no/new")),
        ErrorKind::NotFound,
        "no such directory",
    );
}

/// Two names are exchanged atomically, or nothing happens.
pub fn exchanging(disk: &Disk, root: &Path) {
    let file = root.join("file");
    let directory = root.join("directory");
    drop(write(disk, &file, b"content"));
    good(disk.create_dir_all(&directory), "create");
    drop(write(disk, &directory.join("inside"), b"inside"));
    assert!(disk.exchange(&file, &root.join("missing")).is_err(), "both names must exist");
    match disk.exchange(&file, &directory) {
        Ok(()) => {
            assert_eq!(content(&open(disk, &directory)), b"content", "each has the other's name");
            assert_eq!(content(&open(disk, &file.join("inside"))), b"inside", "with its content");
        }
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
            assert_eq!(content(&open(disk, &file)), b"content", "nothing has happened");
            assert_eq!(content(&open(disk, &directory.join("inside"))), b"inside", "nothing has happened");
        }
    }
}

/// Directories are renamed with their content, and only replace empty directories.
pub fn renaming_directories(disk: &Disk, root: &Path) {
    let old = root.join("old");
    let new = root.join("new");
    good(disk.create_dir_all(&old.join("deep")), "create");
    write(disk, &old.join("deep/file"), b"below");
    good(disk.create_dir_all(&new), "create");
    good(disk.rename(&old, &new), "replace an empty directory");
    assert_eq!(content(&open(disk, &new.join("deep/file"))), b"below", "the content moved, too");
    assert!(!good(disk.exists(&old), "exists"), "the old name is gone");
    good(disk.create_dir_all(&old), "create again");
    fails(disk.rename(&old, &new), ErrorKind::DirectoryNotEmpty, "a non-empty directory is not replaced");
    fails(disk.rename(&new, &new.join("deep/inside")), ErrorKind::InvalidInput, "not into itself");
    write(disk, &root.join("file"), b"");
    fails(
        disk.rename(&old, &root.join("file")),
        ErrorKind::NotADirectory,
        "a directory does not replace a file",
    );
}

/// Removed files disappear, but open handles remain usable.
pub fn removing(disk: &Disk, root: &Path) {
    let path = root.join("file");
    let file = write(disk, &path, b"content");
    good(disk.remove_file(&path), "remove");
    assert!(!good(disk.exists(&path), "exists"), "gone");
    fails(disk.remove_file(&path), ErrorKind::NotFound, "removing it again");
    good(file.write_all_at(b"C", 0), "write to a removed file");
    assert_eq!(content(&file), b"Content", "read a removed file");
    write(disk, &path, b"successor");
    assert_eq!(content(&file), b"Content", "a new file with the same name is a different file");

    let directory = root.join("directory");
    good(disk.create_dir_all(&directory.join("a/b")), "create");
    write(disk, &directory.join("a/b/file"), b"");
    assert!(disk.remove_file(&directory).is_err(), "a directory is not removed as a file");
    fails(disk.remove_dir_all(&path), ErrorKind::NotADirectory, "a file is not removed as a directory");
    fails(disk.remove_dir(&directory), ErrorKind::DirectoryNotEmpty, "only an empty directory is removed");
    good(disk.create_dir_all(&directory.join("empty")), "create");
    good(disk.remove_dir(&directory.join("empty")), "remove an empty directory");
    fails(disk.remove_dir(&directory.join("empty")), ErrorKind::NotFound, "removing it again");
    good(disk.remove_dir_all(&directory), "remove all");
    assert!(!good(disk.exists(&directory), "exists"), "gone with its content");
    fails(disk.remove_dir_all(&directory), ErrorKind::NotFound, "removing it again");
    assert!(good(disk.exists(&path), "exists"), "the neighbor stays");
}

/// Entries are sorted by name and distinguish directories from files.
pub fn listing(disk: &Disk, root: &Path) {
    assert_eq!(good(disk.read_dir(root), "read_dir"), [], "a new directory is empty");
    for name in ["b", "a", "c10", "c9"] {
        write(disk, &root.join(name), b"");
    }
    good(disk.create_dir_all(&root.join("bb/below")), "create");
    good(disk.create_dir_all(&root.join("bb/below")), "create what exists");
    let expected = [("a", false), ("b", false), ("bb", true), ("c10", false), ("c9", false)];
    let expected = expected.map(|(name, is_dir)| DirEntry { name: name.to_owned(), is_dir });
    assert_eq!(good(disk.read_dir(root), "read_dir"), expected, "sorted, only direct entries");
    fails(disk.read_dir(&root.join("none")), ErrorKind::NotFound, "listing a missing directory");
    fails(disk.read_dir(&root.join("a")), ErrorKind::NotADirectory, "listing a file");
    fails(disk.create_dir_all(&root.join("a")), ErrorKind::AlreadyExists, "a file is in the way");
    fails(disk.create_dir_all(&root.join("a/below")), ErrorKind::NotADirectory, "a file is in the way");
    good(disk.sync_dir(root), "sync_dir");
    fails(disk.sync_dir(&root.join("none")), ErrorKind::NotFound, "syncing a missing directory");
}

/// The usable space is part of the total.
pub fn space(disk: &Disk, root: &Path) {
    let space = good(disk.space(root), "space");
    assert!(space.total > 0 && space.usable <= space.total, "{space:?}");
    fails(disk.space(&root.join("none")), ErrorKind::NotFound, "the space of a missing directory");
}

/// A lock is exclusive until it is dropped.
pub fn locking(disk: &Disk, root: &Path) {
    let path = root.join(".lock");
    let lock = disk.lock(&path).unwrap_or_else(|error| panic!("the first lock succeeds: {error}"));
    assert_eq!(lock.path(), path, "the lock knows its path");
    for path in [path.clone(), root.join("./.lock")] {
        match disk.lock(&path) {
            Err(LockError::Held { .. }) => {}
            other => panic!("a second lock must fail, got {other:?}"),
        }
    }
    good(disk.create_dir_all(&root.join("other")), "create");
    let other = disk.lock(&root.join("other/.lock"));
    let other = other.unwrap_or_else(|error| panic!("another directory is free: {error}"));
    drop(lock);
    disk.lock(&path).unwrap_or_else(|error| panic!("a dropped lock is free: {error}"));
    drop(other);
    match disk.lock(&root.join("none/.lock")) {
        Err(LockError::Io { source, .. }) => {
            assert_eq!(source.kind(), ErrorKind::NotFound, "no such directory")
        }
        other => panic!("a lock in a missing directory must fail, got {other:?}"),
    }
}

/// The functions of [`crashsafe`] work as documented if nothing crashes.
pub fn crash_safe(disk: &Disk, root: &Path) {
    let path = root.join("made/of/many/file");
    good(crashsafe::create_dir_all(disk, crashsafe::parent(&path)), "create_dir_all");
    good(crashsafe::create_dir_all(disk, crashsafe::parent(&path)), "create_dir_all again");
    good(crashsafe::write_file(disk, &path, b"first"), "write_file");
    good(crashsafe::write_file(disk, &path, b"2nd"), "write_file again");
    assert_eq!(good(crashsafe::read_file(disk, &path, 3), "read_file"), b"2nd", "replaced whole");
    fails(crashsafe::read_file(disk, &path, 2), ErrorKind::FileTooLarge, "above the limit");
    let entries = good(disk.read_dir(crashsafe::parent(&path)), "read_dir");
    assert_eq!(entries.len(), 1, "no temporary file remains: {entries:?}");
    good(crashsafe::rename(disk, &path, &root.join("file")), "rename");
    good(crashsafe::remove_dir_durably(disk, &root.join("made")), "remove_dir_durably");
    good(crashsafe::remove_dir_durably(disk, &root.join("made")), "a missing one is fine");
    good(crashsafe::remove_file_durably(disk, &root.join("file")), "remove_file_durably");
    good(crashsafe::remove_file_durably(disk, &root.join("file")), "a missing one is fine");
    assert_eq!(good(disk.read_dir(root), "read_dir"), [], "all gone");
}

fn write(disk: &Disk, path: &Path, bytes: &[u8]) -> DiskFile {
    let file = good(disk.open(path, OpenMode::CreateNew), "create");
    good(file.write_all_at(bytes, 0), "write");
    file
}

fn open(disk: &Disk, path: &Path) -> DiskFile {
    good(disk.open(path, OpenMode::Read), "open")
}

fn content(file: &DiskFile) -> Vec<u8> {
    let length = usize::try_from(good(file.len(), "len")).expect("a small file");
    let mut bytes = vec![0; length];
    good(file.read_exact_at(&mut bytes, 0), "read all");
    bytes
}

fn good<T>(outcome: io::Result<T>, what: &str) -> T {
    outcome.unwrap_or_else(|error| panic!("{what}: {error}"))
}

fn fails<T>(outcome: io::Result<T>, kind: ErrorKind, what: &str) {
    match outcome {
        Err(error) => assert_eq!(error.kind(), kind, "{what}: {error}"),
        Ok(_) => panic!("{what}: should fail with {kind:?}"),
    }
}
