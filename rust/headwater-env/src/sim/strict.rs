//! The strictest rules of Windows and macOS, and other programs that hold files. See [`crate::disk::held`].
//!
//! - Names ignore case, have none of `<>:"|?*`, and do not end with a dot or a space.
//! - A rename cannot replace an open file, or move a directory that contains one.
//! - A removed file keeps its name until it is closed, and cannot be opened meanwhile.
//! - A file that is only open for reading cannot be synced, and one that is mapped cannot be truncated.
//! - A scanner holds random files, so that they cannot be opened, truncated, renamed or removed. It gives a file up
//!   after some rejected calls. It cannot hold a claimed file, and takes one that is open only in order to read it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::world::{Name, NodeId, World, shared_handle};

/// The scanner takes a file before one in this many calls.
const SCANNED_ONE_IN: u32 = 12;
/// For how many calls the scanner holds a file at most, by default. The retries of one call outlast that.
const REJECTIONS_MAX: u32 = 2;
const SLOW_REJECTIONS_MAX: u32 = 25;

type Handles = BTreeMap<NodeId, Weak<()>>;

#[derive(Debug, Clone)]
pub(super) struct Strict {
    /// Separate from that of the disk, so that the scanner does not change what a crash loses.
    random: SmallRng,
    pub(super) is_slow: bool,
    pub(super) has_claims: bool,
    /// The files that the scanner holds, and how many more calls it rejects.
    scanned: BTreeMap<NodeId, u32>,
    /// The files that a test holds, like a program that reads them.
    read: Handles,
    claimed: Handles,
    mapped: Handles,
    /// Removed files that are still open.
    being_removed: BTreeMap<NodeId, Name>,
}

impl Strict {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: SmallRng::seed_from_u64(seed),
            is_slow: false,
            has_claims: true,
            scanned: BTreeMap::new(),
            read: Handles::new(),
            claimed: Handles::new(),
            mapped: Handles::new(),
            being_removed: BTreeMap::new(),
        }
    }

    /// Closes the handles of the process. Those of other programs stay open.
    pub(super) fn forget_handles(&mut self) {
        self.claimed.clear();
        self.mapped.clear();
    }

    /// Ends the other programs, and forgets the removals that were not finished.
    pub(super) fn crash(&mut self) {
        *self = Self::new(self.random.random());
    }

    pub(super) fn unique_number(&mut self) -> u64 {
        self.random.random()
    }

    /// Returns whether the scanner rejects a call that needs this file.
    fn is_scanned(&mut self, file: NodeId) -> bool {
        if !self.scanned.contains_key(&file)
            && !has(&self.claimed, file)
            && self.random.random_ratio(1, SCANNED_ONE_IN)
        {
            let rejections_max = if self.is_slow { SLOW_REJECTIONS_MAX } else { REJECTIONS_MAX };
            self.scanned.insert(file, self.random.random_range(1..=rejections_max));
        }
        match self.scanned.remove(&file) {
            Some(left @ 1..) => {
                // With 0, the next call succeeds, so that the scanner cannot take the file again at once.
                self.scanned.insert(file, left - 1);
                true
            }
            _ => false,
        }
    }

    fn is_held(&mut self, file: NodeId) -> bool {
        has(&self.read, file) || self.being_removed.contains_key(&file) || self.is_scanned(file)
    }
}

fn has(handles: &Handles, file: NodeId) -> bool {
    handles.get(&file).is_some_and(|handle| handle.strong_count() > 0)
}

fn reject_if(is_held: bool) -> io::Result<()> {
    if is_held {
        Err(io::Error::new(io::ErrorKind::ResourceBusy, "another program has the file open"))
    } else {
        Ok(())
    }
}

pub(super) fn check_name(name: &str) -> io::Result<()> {
    let is_invalid = name.contains(['<', '>', ':', '"', '|', '?', '*']) || name.ends_with(['.', ' ']);
    if is_invalid { Err(io::ErrorKind::InvalidFilename.into()) } else { Ok(()) }
}

impl World {
    fn is_open(&self, file: NodeId) -> bool {
        let by_others =
            |strict: &Strict| [&strict.read, &strict.claimed, &strict.mapped].iter().any(|of| has(of, file));
        has(&self.handles, file) || self.locked.contains(&file) || self.strict.as_ref().is_some_and(by_others)
    }

    /// Returns the file, or all files in the directory and below it.
    fn files_in(&self, node: NodeId) -> Vec<NodeId> {
        match self.dir(node) {
            Ok(dir) => dir.names.values().flat_map(|node| self.files_in(*node)).collect(),
            Err(_) => vec![node],
        }
    }

    pub(super) fn check_open(&mut self, file: NodeId) -> io::Result<()> {
        let is_open = self.is_open(file);
        let Some(strict) = &mut self.strict else { return Ok(()) };
        reject_if(strict.being_removed.contains_key(&file) || (!is_open && strict.is_scanned(file)))
    }

    pub(super) fn check_truncation(&mut self, file: NodeId) -> io::Result<()> {
        let Some(strict) = &mut self.strict else { return Ok(()) };
        reject_if(has(&strict.mapped, file) || strict.is_scanned(file))
    }

    pub(super) fn check_removal(&mut self, file: NodeId) -> io::Result<()> {
        let Some(strict) = &mut self.strict else { return Ok(()) };
        reject_if(strict.is_held(file))
    }

    pub(super) fn check_rename(&mut self, node: NodeId, replaced: Option<NodeId>) -> io::Result<()> {
        if self.strict.is_none() {
            return Ok(());
        }
        let files = self.files_in(node);
        reject_if(self.is_dir(node) && files.iter().any(|file| self.is_open(*file)))?;
        reject_if(replaced.is_some_and(|replaced| self.is_dir(replaced) || self.is_open(replaced)))?;
        files.first().map_or(Ok(()), |file| self.check_removal(*file))
    }

    /// Returns whether a removed file keeps its name for now.
    pub(super) fn delays_removal(&mut self, name: &Name, file: NodeId) -> bool {
        let is_open = self.is_open(file);
        let Some(strict) = &mut self.strict else { return false };
        if is_open {
            strict.being_removed.insert(file, name.clone());
        }
        is_open
    }

    pub(super) fn is_being_removed(&self, file: NodeId) -> bool {
        self.strict.as_ref().is_some_and(|strict| strict.being_removed.contains_key(&file))
    }

    /// Removes the names of removed files that have been closed.
    pub(super) fn finish_removals(&mut self) {
        let Some(strict) = self.strict.as_ref().filter(|strict| !strict.being_removed.is_empty()) else {
            return;
        };
        let (open, closed): (BTreeMap<_, _>, _) =
            strict.being_removed.clone().into_iter().partition(|(file, _)| self.is_open(*file));
        if let Some(strict) = &mut self.strict {
            strict.being_removed = open;
        }
        for (file, name) in closed {
            self.unlink(name, file).ok();
        }
    }

    pub(super) fn claim(&mut self, path: &Path) -> io::Result<Arc<()>> {
        let file = self.resolve(path)?;
        self.length(file)?;
        if self.strict.as_ref().is_some_and(|strict| !strict.has_claims) {
            return Ok(Arc::default());
        }
        self.check_removal(file)?;
        Ok(self.strict.as_mut().map(|strict| shared_handle(&mut strict.claimed, file)).unwrap_or_default())
    }

    pub(super) fn note_mapped(&mut self, file: NodeId) -> Arc<()> {
        self.strict.as_mut().map(|strict| shared_handle(&mut strict.mapped, file)).unwrap_or_default()
    }

    pub(super) fn hold(&mut self, path: &Path) -> Vec<Arc<()>> {
        let files = self.files_in(self.resolve(path).expect("the path exists"));
        let strict = self.strict.as_mut().expect("only a strict disk has other programs");
        let mut handles = Vec::new();
        for file in files {
            if !has(&strict.claimed, file) && !strict.being_removed.contains_key(&file) {
                handles.push(shared_handle(&mut strict.read, file));
            }
        }
        handles
    }
}
