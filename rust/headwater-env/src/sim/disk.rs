//! [`SimDisk`]: a simulated [`Disk`], and functions to control it in tests.

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::faults::{Counters, Fault, Operation};
use super::strict::Strict;
use super::world::{NodeId, World, power_lost};
use crate::disk::held::Claim;
use crate::disk::{
    DirEntry, DirLock, Disk, DiskFile, DiskKind, DiskSpace, FileKind, FileMap, LockError, LockHolder,
    OpenMode, SyncDir,
};
use crate::net::Descriptor;
use crate::sync::{Mutex, MutexGuard};

/// The process id of all processes on simulated machines.
pub(super) const SIMULATED_PID: u32 = 1;

/// A disk in memory that may lose unsynced data in a crash. Clones refer to the same disk.
///
/// Relative paths start at the root directory. After [`SimDisk::crash`] or [`SimDisk::restart`], only the returned disk
/// works. It dereferences to the [`Disk`] that the code under test uses.
#[derive(Debug, Clone)]
pub struct SimDisk {
    mount: Mount,
    disk: Disk,
}

/// The access of one process to a simulated disk, which ends with the next crash or restart.
#[derive(Debug, Clone)]
pub(crate) struct Mount {
    world: Arc<Mutex<World>>,
    generation: u64,
}

/// An open file of a [`SimDisk`].
#[derive(Debug)]
pub(crate) struct SimFile {
    disk: Mount,
    node: NodeId,
    path: PathBuf,
    is_writable: bool,
    handle: Arc<()>,
}

/// Files that another program has open, until this is dropped. See [`SimDisk::hold`].
#[derive(Debug)]
pub struct Hold {
    _handles: Vec<Arc<()>>,
}

impl SimDisk {
    /// Creates an empty disk. `seed` determines what crashes and failed writes leave behind.
    pub fn new(seed: u64) -> Self {
        Self::mounted(Arc::new(Mutex::new(World::new(SmallRng::seed_from_u64(seed)))), 0)
    }

    /// Simulates a power failure and a restart. Any part of the unsynced data is lost, and locks are released. Faults
    /// and [`SimDisk::crash_at_op`] are reset; [`SimDisk::set_capacity`] and the counters are kept. This disk and its open
    /// files only return errors from now on.
    #[must_use = "only the returned disk works from now on"]
    pub fn crash(&self) -> Self {
        let mut world = self.mount.any_world();
        world.crash();
        Self::mounted(self.mount.world.clone(), world.generation)
    }

    /// Simulates the end of the process that uses the disk. All data is kept, even if it was not synced, and locks are
    /// released. This disk and its open files only return errors from now on.
    #[must_use = "only the returned disk works from now on"]
    pub fn restart(&self) -> Self {
        let mut world = self.mount.any_world();
        world.restart();
        Self::mounted(self.mount.world.clone(), world.generation)
    }

    /// Turns the power off. Every call fails until [`SimDisk::crash`] restarts the machine.
    pub fn power_off(&self) {
        let mut world = self.mount.any_world();
        if world.generation == self.mount.generation {
            world.powered = false;
        }
    }

    /// Returns whether this disk belongs to a running machine.
    pub fn is_powered(&self) -> bool {
        self.mount.world().is_ok()
    }

    /// Turns the power off at the `n`th call from now that changes the disk, counted from 1; 0 cancels this. That call
    /// and all later ones fail, but the call may still have had its effect.
    pub fn crash_at_op(&self, n: u64) {
        self.mount.any_world().crash_after = (n > 0).then_some(n);
    }

    /// Fails the `n`th call of this kind from now, counted from 1.
    pub fn fail_nth(&self, operation: Operation, n: u64, kind: io::ErrorKind) {
        self.fail(Fault::new(operation, kind).nth(n));
    }

    /// Fails the next call of this kind.
    pub fn fail_next(&self, operation: Operation, kind: io::ErrorKind) {
        self.fail(Fault::new(operation, kind));
    }

    /// Adds a fault.
    pub fn fail(&self, fault: Fault) {
        self.mount.any_world().faults.push(fault);
    }

    /// Removes all faults.
    pub fn clear_faults(&self) {
        self.mount.any_world().faults.clear();
    }

    /// Makes names that differ only in case refer to the same file, as on macOS and Windows.
    pub fn ignore_case(&self) {
        self.mount.any_world().ignores_case = true;
    }

    /// Applies the strictest rules of Windows and macOS: names ignore case, open files restrict renames and removals,
    /// and a scanner holds random files briefly.
    pub fn be_strict(&self) {
        let mut world = self.mount.any_world();
        let seed = world.random.clone().random();
        world.ignores_case = true;
        world.strict.get_or_insert_with(|| Strict::new(seed));
    }

    /// Like [`SimDisk::be_strict`], but [`Disk::claim`] has no effect until the next power failure, as in WSL.
    pub fn be_strict_without_claims(&self) {
        self.be_strict();
        if let Some(strict) = &mut self.mount.any_world().strict {
            strict.has_claims = false;
        }
    }

    /// Returns whether [`SimDisk::be_strict`] was called.
    pub fn is_strict(&self) -> bool {
        self.mount.holds_files()
    }

    /// Lets the scanner of a strict disk hold files for longer than a call waits, until the next power failure.
    pub fn set_slow_scanner(&self, is_slow: bool) {
        if let Some(strict) = &mut self.mount.any_world().strict {
            strict.is_slow = is_slow;
        }
    }

    /// Opens a file, or all files below a directory, as most programs on Windows do: they can still be read and
    /// written, but neither renamed nor removed. This outlasts the end of the process, but not a power failure.
    ///
    /// # Panics
    /// If the disk is not strict, or the path does not exist.
    pub fn hold(&self, path: &Path) -> Hold {
        Hold { _handles: self.mount.any_world().hold(path) }
    }

    /// Limits the total size of all files. Larger writes are truncated and fail with ENOSPC.
    pub fn set_capacity(&self, limit_bytes: u64) {
        self.mount.any_world().capacity = Some(limit_bytes);
    }

    /// Removes the limit of [`SimDisk::set_capacity`].
    pub fn remove_capacity_limit(&self) {
        self.mount.any_world().capacity = None;
    }

    /// Returns the number of calls and bytes so far.
    pub fn counters(&self) -> Counters {
        self.mount.any_world().counters.clone()
    }

    /// Returns an independent copy with its own seed, so that several crashes can be tried from the same state. Open
    /// files still belong to the original, and the copy has no locks.
    pub fn snapshot(&self, seed: u64) -> Self {
        let mut world = self.mount.any_world().clone();
        world.random = SmallRng::seed_from_u64(seed);
        world.forget_handles();
        let generation = world.generation;
        Self::mounted(Arc::new(Mutex::new(world)), generation)
    }

    pub(super) fn count_pause(&self, duration: Duration) {
        self.mount.any_world().counters.paused += duration;
    }

    fn mounted(world: Arc<Mutex<World>>, generation: u64) -> Self {
        let mount = Mount { world, generation };
        Self { disk: Disk::new(DiskKind::Simulated(mount.clone())), mount }
    }
}

impl Deref for SimDisk {
    type Target = Disk;

    fn deref(&self) -> &Disk {
        &self.disk
    }
}

impl Mount {
    /// Returns the state, even if this disk has been replaced.
    fn any_world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    /// Returns the state, or an error if the power is off or this disk has been replaced.
    fn world(&self) -> io::Result<MutexGuard<'_, World>> {
        let mut world = self.any_world();
        if !world.powered || world.generation != self.generation {
            return Err(power_lost());
        }
        world.finish_removals();
        Ok(world)
    }

    pub(crate) fn holds_files(&self) -> bool {
        self.any_world().strict.is_some()
    }

    pub(crate) fn claim(&self, path: &Path) -> io::Result<Claim> {
        self.world()?.claim(path).map(Claim::new)
    }

    /// Does nothing, because the scanner counts calls instead of time.
    pub(crate) fn pause(&self, _duration: Duration) {}

    pub(crate) fn unique_number(&self) -> u64 {
        self.any_world().strict.as_mut().map_or(0, Strict::unique_number)
    }

    pub(crate) fn open(&self, path: &Path, mode: OpenMode) -> io::Result<DiskFile> {
        let mut world = self.world()?;
        let node = match world.resolve(path) {
            Ok(_) if mode == OpenMode::CreateNew => {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            Ok(node) => {
                world.open_existing(path, node)?;
                if mode == OpenMode::Truncate && world.length(node)? > 0 {
                    world.set_length(path, node, 0)?;
                }
                node
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => match mode {
                OpenMode::Read | OpenMode::ReadWrite => return Err(error),
                OpenMode::Create | OpenMode::CreateNew | OpenMode::Truncate => world.create_file(path)?,
            },
            Err(error) => return Err(error),
        };
        let file = SimFile {
            disk: self.clone(),
            node,
            path: path.to_owned(),
            is_writable: mode.is_writable(),
            handle: world.handle(node)?,
        };
        Ok(DiskFile(FileKind::Simulated(file)))
    }

    pub(crate) fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.world()?.create_dir_all(path)
    }

    /// A simulated machine has only one user.
    pub(crate) fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir_all(path)
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.world()?.rename(from, to)
    }

    /// Always unsupported, so that simulations test the fallback of the callers.
    pub(crate) fn exchange(&self, _one: &Path, _other: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.world()?.remove_file(path)
    }

    pub(crate) fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.world()?.remove_dir(path)
    }

    pub(crate) fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.world()?.remove_dir_all(path)
    }

    pub(crate) fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let entries = self.world()?.list(path)?;
        Ok(entries.into_iter().map(|(name, is_dir)| DirEntry { name, is_dir }).collect())
    }

    /// The simulation has no links.
    pub(crate) fn has_entry(&self, path: &Path) -> io::Result<bool> {
        self.exists(path)
    }

    pub(crate) fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.world()?.resolve(path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let world = self.world()?;
        world.resolve(path)?;
        let total = world.capacity.unwrap_or(u64::MAX);
        Ok(DiskSpace { total, usable: total.saturating_sub(world.used()) })
    }

    pub(crate) fn open_dir<'a>(&'a self, path: &'a Path) -> io::Result<SyncDir<'a>> {
        self.world()?.open_dir(path)?;
        Ok(Box::new(move || self.world()?.sync_dir(path)))
    }

    pub(crate) fn lock(&self, path: &Path) -> Result<DirLock, LockError> {
        let failed = |source: io::Error| LockError::Io { path: path.to_owned(), source };
        let mut world = self.world().map_err(failed)?;
        let node = match world.resolve(path) {
            Ok(node) => node,
            Err(_) => world.create_file(path).map_err(failed)?,
        };
        if !world.locked.insert(node) {
            return Err(LockError::Held {
                holder: LockHolder { pid: SIMULATED_PID, command: None },
                path: path.to_owned(),
            });
        }
        Ok(DirLock::new(path.to_owned(), Box::new(SimLock { disk: self.clone(), node })))
    }
}

struct SimLock {
    disk: Mount,
    node: NodeId,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        // After a crash there is nothing to release, and the file may be locked again.
        if let Ok(mut world) = self.disk.world() {
            world.locked.remove(&self.node);
        }
    }
}

impl SimFile {
    fn writable_world(&self) -> io::Result<MutexGuard<'_, World>> {
        if self.is_writable { self.disk.world() } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.disk.world()?.length(self.node)
    }

    pub(crate) fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.disk.world()?.read(&self.path, self.node, buffer, position)
    }

    pub(crate) fn write_all_at(&self, buffer: &[u8], position: u64) -> io::Result<()> {
        self.writable_world()?.write(&self.path, self.node, buffer, position)
    }

    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        if !self.is_writable {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        self.disk.world()?.set_length(&self.path, self.node, length)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        // Windows only syncs a file that is open for writing.
        let mut world = if self.disk.holds_files() { self.writable_world()? } else { self.disk.world()? };
        world.sync(&self.path, self.node)
    }

    pub(crate) fn pause(&self, duration: Duration) {
        self.disk.pause(duration);
    }

    pub(crate) fn write_back(&self, _position: u64, length: u64) -> io::Result<()> {
        // Only counted: any part of the unsynced data may already survive a power failure.
        self.disk.world()?.counters.written_back_bytes += length;
        Ok(())
    }

    pub(crate) fn is_at(&self, path: &Path) -> bool {
        let Ok(world) = self.disk.world() else { return true };
        world.resolve(path).is_ok_and(|node| node == self.node)
    }

    pub(crate) fn is_last_reference(&self) -> bool {
        Arc::strong_count(&self.handle) == 1
            && self.disk.world().is_ok_and(|world| world.strict.is_none() && !world.has_name(self.node))
    }

    pub(crate) fn enable_direct_io(&self) -> usize {
        // Small blocks, because tests use small files and disks.
        64
    }

    pub(crate) fn map(&self) -> io::Result<FileMap> {
        let mut world = self.disk.world()?;
        let bytes = world.read_whole(&self.path, self.node)?;
        Ok(FileMap::new(SimMap { bytes, _mapped: world.note_mapped(self.node) }))
    }

    pub(crate) fn raw_fd(&self) -> Option<Descriptor<'_>> {
        None
    }

    pub(crate) fn is_scarce(&self) -> bool {
        false
    }
}

struct SimMap {
    bytes: Vec<u8>,
    _mapped: Arc<()>,
}

impl AsRef<[u8]> for SimMap {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
