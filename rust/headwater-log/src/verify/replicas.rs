//! Compares the replicas of each partition across the data directories of a stopped cluster.
//!
//! Replicas hold the same batches at the same offsets, except where that is expected:
//! - Compaction rewrites batches on each node at its own pace, so the comparison starts above what was compacted.
//! - A follower may have been behind, so the comparison ends where the shorter log ends.
//! - A leader that failed may hold records that reached no other node. The next start truncates them.
//!
//! Only batch headers are read: [`verify_directory`](super::verify_directory) compares the checksums with the records.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;

use headwater_env::{Disk, DiskFile, OpenMode};
use headwater_record::{BatchHeader, TopicPartition, Uuid};

use super::{Severity, VerifyReport};
use crate::config::OpenHints;
use crate::descriptors::FileKind;
use crate::file_names::{file_path, parse_name};
use crate::log_dir::{FoundLog, StoredOffsets, find_logs};
use crate::replacement::finish_interrupted;
use crate::scan::{Found, Walk, WalkError};

/// Batches of one replica that are in memory at once.
const BATCHES_AT_ONCE: usize = 1024;

/// Compares the replicas of every partition that several directories hold. The report counts the partitions that were
/// compared, and names the first difference between two replicas. The caller makes sure that no broker uses the
/// directories.
///
/// # Errors
/// If an existing file or folder cannot be read.
pub fn compare_replicas(disk: &Disk, directories: &[PathBuf]) -> io::Result<VerifyReport> {
    // The id distinguishes a topic from an earlier one with the same name.
    let mut found: BTreeMap<(TopicPartition, Option<Uuid>), Vec<Replica<'_>>> = BTreeMap::new();
    for directory in directories {
        // An unreadable checkpoint is a finding of `verify_directory`.
        let offsets = StoredOffsets::read(disk, directory).unwrap_or_default().offsets;
        for FoundLog { topic_partition: partition, topic_id, folder, .. } in find_logs(disk, directory)? {
            let hints = offsets.get(&partition).copied().unwrap_or_default();
            found.entry((partition, topic_id)).or_default().push(Replica::new(disk, folder, hints)?);
        }
    }
    let mut report = VerifyReport::default();
    for ((partition, _), replicas) in found {
        if replicas.len() > 1 {
            report.partitions += 1;
            compare(&partition, replicas, &mut report)?;
        }
    }
    Ok(report)
}

/// Reads all replicas side by side. Stops reading a replica when it ends or differs from the first one.
fn compare(
    partition: &TopicPartition,
    mut replicas: Vec<Replica<'_>>,
    report: &mut VerifyReport,
) -> io::Result<()> {
    let start = replicas.iter().map(Replica::comparable_from).max().unwrap_or(0);
    for replica in &mut replicas {
        replica.end = start;
    }
    let mut ended: Vec<(PathBuf, i64)> = Vec::new();
    while !replicas.is_empty() {
        let mut heads: Vec<(Replica<'_>, Batch)> = Vec::with_capacity(replicas.len());
        for mut replica in std::mem::take(&mut replicas) {
            match replica.next_from(start)? {
                None => ended.push((replica.folder, replica.end)),
                Some(batch) => match heads.first() {
                    Some((first, other)) if !batch.is_same(other) => {
                        let (severity, what) = difference(partition, (&replica, &batch), (first, other));
                        report.add(severity, &batch.file, Some(batch.found.position), what);
                    }
                    _ => heads.push((replica, batch)),
                },
            }
        }
        replicas = heads.into_iter().map(|(replica, _)| replica).collect();
    }
    if let Some((longest, end)) = ended.iter().max_by_key(|(_, end)| *end) {
        for (folder, shorter) in ended.iter().filter(|(_, shorter)| shorter < end) {
            let what = format!("{partition} ends at offset {shorter}, at {end} in `{}`", longest.display());
            report.note(folder, None, what);
        }
    }
    Ok(())
}

/// Returns the severity and description of a difference. Two different batches at the same offset are an error if they
/// have the same leader epoch (an epoch has only one leader), or are below the high watermarks of both replicas. Any
/// other difference is an unreplicated log tail.
fn difference(
    partition: &TopicPartition,
    (replica, batch): (&Replica<'_>, &Batch),
    (other_replica, other): (&Replica<'_>, &Batch),
) -> (Severity, String) {
    let header = &batch.found.header;
    let other_header = &other.found.header;
    let offset = header.base_offset.min(other_header.base_offset);
    let is_committed = offset < replica.hints.high_watermark.min(other_replica.hints.high_watermark);
    let is_error = is_committed || header.partition_leader_epoch == other_header.partition_leader_epoch;
    let mut what = format!(
        "{partition} differs from `{}` at offset {offset}: {} here, {} there",
        other_replica.folder.display(),
        describe(header),
        describe(other_header)
    );
    if !is_error {
        what.push_str("; the next start truncates the unreplicated records");
    }
    (if is_error { Severity::Error } else { Severity::Note }, what)
}

fn describe(header: &BatchHeader) -> String {
    format!(
        "offsets {} to {} with CRC {:#010x} and leader epoch {}",
        header.base_offset,
        header.last_offset(),
        header.crc,
        header.partition_leader_epoch
    )
}

/// A batch and the segment that holds it.
struct Batch {
    file: PathBuf,
    found: Found,
}

impl Batch {
    fn is_same(&self, other: &Batch) -> bool {
        let identity = |batch: &Batch| {
            let header = &batch.found.header;
            (header.base_offset, header.last_offset_delta, header.partition_leader_epoch, header.crc)
        };
        identity(self) == identity(other)
    }
}

/// One node's copy of a partition, read from its start to its end.
struct Replica<'d> {
    disk: &'d Disk,
    folder: PathBuf,
    hints: OpenHints,
    /// Base offsets of the segments that are not read yet, in order.
    segments: VecDeque<i64>,
    /// The segment that is being read, and the position of the next batch in it.
    open: Option<(PathBuf, DiskFile, u64)>,
    ready: VecDeque<Found>,
    /// The offset after the last batch that was read.
    end: i64,
}

impl<'d> Replica<'d> {
    fn new(disk: &'d Disk, folder: PathBuf, hints: OpenHints) -> io::Result<Replica<'d>> {
        finish_interrupted(disk, &folder)?;
        let mut segments = Vec::new();
        for entry in disk.read_dir(&folder)? {
            if !entry.is_dir
                && let Some((base, ".log")) = parse_name(&entry.name)
            {
                segments.push(base);
            }
        }
        segments.sort_unstable();
        Ok(Replica {
            disk,
            folder,
            hints,
            segments: segments.into(),
            open: None,
            ready: VecDeque::new(),
            end: 0,
        })
    }

    /// Returns the offset from which this replica has every batch as the leader wrote it.
    fn comparable_from(&self) -> i64 {
        let first = self.segments.front().copied().unwrap_or(0);
        first.max(self.hints.log_start).max(self.hints.cleaned)
    }

    /// Returns the next batch that begins at or after `start`; `None` at the end of the log or at a damaged batch.
    fn next_from(&mut self, start: i64) -> io::Result<Option<Batch>> {
        while self.segments.get(1).is_some_and(|next| *next <= start) {
            self.segments.pop_front();
        }
        loop {
            if self.ready.is_empty() && !self.fill()? {
                return Ok(None);
            }
            let file = self.open.as_ref().map(|(path, ..)| path.clone()).unwrap_or_default();
            while let Some(found) = self.ready.pop_front() {
                self.end = self.end.max(found.header.next_offset());
                if found.header.base_offset >= start {
                    return Ok(Some(Batch { file, found }));
                }
            }
        }
    }

    /// Reads more batches. Returns whether there were any.
    fn fill(&mut self) -> io::Result<bool> {
        loop {
            let (path, file, position) = match self.open.take() {
                Some(open) => open,
                None => {
                    let Some(base) = self.segments.pop_front() else { return Ok(false) };
                    let path = file_path(&self.folder, base, FileKind::Log);
                    let file = self.disk.open(&path, OpenMode::Read)?;
                    (path, file, 0)
                }
            };
            let mut walk = Walk::new(&file, position, file.len()?);
            while self.ready.len() < BATCHES_AT_ONCE {
                match walk.next() {
                    Ok(Some(found)) => self.ready.push_back(found),
                    Ok(None) => break,
                    Err(WalkError::Read(error)) => return Err(error),
                    Err(WalkError::Bad { .. }) => {
                        self.segments.clear();
                        break;
                    }
                }
            }
            if let Some(last) = self.ready.back() {
                let next = last.end();
                self.open = Some((path, file, next));
                return Ok(true);
            }
        }
    }
}
