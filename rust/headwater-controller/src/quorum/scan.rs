//! Reads the metadata log at the start, finds its end, and checks that nothing is missing.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_env::{Disk, DiskFile, OpenMode, crashsafe};

use super::frame::{
    Frame, Framed, NoFrame, SEGMENT_HEADER_SIZE, SegmentHeader, VERSION, decode_frame, decode_segment_header,
    encode_segment_header, find_witness,
};
use super::types::{RaftLogId, RaftVote};
use super::wal::{ALLOCATION_RESERVE, Slot};
use crate::error::OpenError;
use crate::records::{Encoder, RecordError};

/// The maximum size of a segment file. Snapshots keep the log far smaller.
const SEGMENT_SIZE_MAX: usize = 1 << 30;
const SUFFIX: &str = ".log";

/// One file of the log.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    pub(super) file: Arc<DiskFile>,
    /// Highest index of all entries that were ever written to it.
    pub(super) last_index: Option<u64>,
    /// Bytes used by frames.
    pub(super) end: u64,
    /// Size of the file, including the preallocated space.
    pub(super) allocated: u64,
}

/// The combined contents of all segments.
#[derive(Debug)]
pub(super) struct Content {
    /// In order; the last one is the active segment.
    pub(super) segments: VecDeque<Segment>,
    /// The live entries, from `first_index` on.
    pub(super) slots: VecDeque<Slot>,
    pub(super) first_index: u64,
    pub(super) purged: Option<RaftLogId>,
    pub(super) vote: Option<RaftVote>,
    pub(super) committed: Option<RaftLogId>,
    pub(super) next_sequence: u64,
    /// Total size of the frames of all live entries.
    pub(super) live_bytes: u64,
}

impl Content {
    fn new() -> Content {
        Content {
            segments: VecDeque::new(),
            slots: VecDeque::new(),
            first_index: 0,
            purged: None,
            vote: None,
            committed: None,
            next_sequence: 0,
            live_bytes: 0,
        }
    }

    /// Applies a frame to the state. Frames that are being written use the same code.
    pub(super) fn replay(&mut self, frame: &Frame, slot: impl FnOnce() -> Slot) -> Result<(), String> {
        match frame {
            Frame::Entry(entry) => {
                let next = self.first_index + self.slots.len() as u64;
                if self.slots.is_empty() && self.purged.is_none_or(|purged| purged.index < entry.log_id.index)
                {
                    self.first_index = entry.log_id.index;
                } else if entry.log_id.index != next {
                    return Err(format!("expected entry {next}, found {}", entry.log_id.index));
                }
                let slot = slot();
                self.live_bytes += slot.size as u64;
                self.slots.push_back(slot);
            }
            Frame::Vote(vote) => self.vote = Some(*vote),
            Frame::Committed(id) => self.committed = *id,
            Frame::TruncateAfter(id) => {
                let keep = id.map_or(0, |id| (id.index + 1).saturating_sub(self.first_index));
                let keep = usize::try_from(keep).unwrap_or(usize::MAX).min(self.slots.len());
                self.live_bytes -= self.slots.drain(keep..).map(|slot| slot.size as u64).sum::<u64>();
            }
            Frame::Purged(id) => {
                let gone = (id.index + 1).saturating_sub(self.first_index);
                let gone = usize::try_from(gone).unwrap_or(usize::MAX).min(self.slots.len());
                self.live_bytes -= self.slots.drain(..gone).map(|slot| slot.size as u64).sum::<u64>();
                self.first_index = self.first_index.max(id.index + 1);
                self.purged = self.purged.max(Some(*id));
            }
        }
        Ok(())
    }
}

pub(super) fn segment_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:020}{SUFFIX}"))
}

/// Returns the numbers of the segments in `directory`, in order.
pub(super) fn segment_numbers(disk: &Disk, directory: &Path) -> Result<Vec<u64>, OpenError> {
    let entries = disk.read_dir(directory).map_err(|source| io_error("list", directory, source))?;
    let number = |name: &str| name.strip_suffix(SUFFIX).filter(|stem| stem.len() == 20)?.parse().ok();
    let mut numbers: Vec<u64> = entries.iter().filter_map(|entry| number(&entry.name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

pub(super) fn io_error(action: &'static str, path: &Path, source: std::io::Error) -> OpenError {
    OpenError::Io { action, path: path.to_owned(), source }
}

/// Atomically creates a synced segment with `frames`.
pub(super) fn create_segment(
    disk: &Disk,
    directory: &Path,
    number: u64,
    frames: &[Frame],
    first_sequence: u64,
) -> std::io::Result<Segment> {
    let mut encoder = Encoder::new();
    encode_segment_header(&mut encoder, number, first_sequence);
    for (frame, sequence) in frames.iter().zip(first_sequence..) {
        // Everything before this segment is synced before the segment is created.
        super::frame::encode_frame(&mut encoder, frame, sequence, first_sequence.saturating_sub(1));
    }
    let mut bytes = encoder.into_bytes();
    let end = bytes.len() as u64;
    // Preallocate space for votes and marks, so that a full disk only stops proposals.
    bytes.resize(bytes.len() + ALLOCATION_RESERVE as usize, 0);
    let path = segment_path(directory, number);
    crashsafe::write_file(disk, &path, &bytes)?;
    let file = Arc::new(disk.open(&path, OpenMode::ReadWrite)?);
    Ok(Segment { number, path, file, last_index: None, end, allocated: bytes.len() as u64 })
}

/// Reads all segments. A torn tail of the last one is erased, durably. Anything else that is wrong is an error, and
/// nothing is changed.
pub(super) fn read_log(disk: &Disk, directory: &Path) -> Result<Content, OpenError> {
    let numbers = segment_numbers(disk, directory)?;
    let mut content = Content::new();
    for (index, number) in numbers.iter().enumerate() {
        let path = segment_path(directory, *number);
        if index > 0 && numbers[index - 1] + 1 != *number {
            return Err(damaged(&path, 0, "the segment before it is missing"));
        }
        let is_last = index + 1 == numbers.len();
        read_segment(disk, &path, *number, is_last, &mut content)?;
    }
    check_start(&content)?;
    Ok(content)
}

/// Checks that no needed entry is missing: the first one must follow the purged ones.
fn check_start(content: &Content) -> Result<(), OpenError> {
    let expected = content.purged.map_or(0, |purged| purged.index + 1);
    match content.segments.front() {
        Some(segment) if !content.slots.is_empty() && content.first_index != expected => Err(damaged(
            &segment.path,
            0,
            format!("the log begins with entry {} instead of {expected}", content.first_index),
        )),
        _ => Ok(()),
    }
}

fn read_segment(
    disk: &Disk,
    path: &Path,
    number: u64,
    is_last: bool,
    content: &mut Content,
) -> Result<(), OpenError> {
    let bytes = crashsafe::read_file(disk, path, SEGMENT_SIZE_MAX)
        .map_err(|source| io_error("read", path, source))?;
    let SegmentHeader { number: found, first_sequence } =
        decode_segment_header(&bytes).map_err(|error| match error {
            RecordError::Newer { version, .. } => newer(path, version),
            other => damaged(path, 0, other.to_string()),
        })?;
    if found != number {
        return Err(damaged(path, 0, format!("its header belongs to segment {found}")));
    }
    if !content.segments.is_empty() && first_sequence != content.next_sequence {
        return Err(damaged(
            path,
            0,
            format!("frames {} to {first_sequence} are missing", content.next_sequence),
        ));
    }
    content.next_sequence = first_sequence;
    let mode = if is_last { OpenMode::ReadWrite } else { OpenMode::Read };
    let file = Arc::new(disk.open(path, mode).map_err(|source| io_error("open", path, source))?);
    let mut segment = Segment {
        number,
        path: path.to_owned(),
        file,
        last_index: None,
        end: SEGMENT_HEADER_SIZE as u64,
        allocated: bytes.len() as u64,
    };
    let unsynced_from = read_frames(&bytes, &mut segment, is_last, content)?;
    if is_last {
        rewrite_tail(bytes, unsynced_from, &segment)?;
    }
    content.segments.push_back(segment);
    Ok(())
}

/// Replays the frames of a segment. Returns the position of the first one that no later frame proves to be synced.
fn read_frames(
    bytes: &[u8],
    segment: &mut Segment,
    is_last: bool,
    content: &mut Content,
) -> Result<u64, OpenError> {
    // Sequence numbers and positions.
    let mut unsynced = VecDeque::new();
    loop {
        let position = segment.end;
        let rest = bytes.get(position as usize..).unwrap_or_default();
        let reason = match decode_frame(rest) {
            Ok(framed) => {
                while unsynced.pop_front_if(|(sequence, _)| *sequence <= framed.synced).is_some() {}
                unsynced.push_back((framed.sequence, position));
                take_frame(framed, segment, content)?;
                continue;
            }
            Err(NoFrame::Newer(version)) => return Err(newer(&segment.path, version)),
            Err(NoFrame::End) => "a frame is missing".to_owned(),
            Err(NoFrame::Broken(reason)) => reason,
        };
        // Only needed in the last segment: in a sealed one, missing frames are noticed by the first sequence number of
        // the next segment.
        if is_last && let Some(witness) = find_witness(rest, content.next_sequence) {
            let later = position + witness as u64;
            let reason = format!("{reason}, but the frame at byte {later} proves that it had been synced");
            return Err(damaged(&segment.path, position, reason));
        }
        return Ok(unsynced.front().map_or(position, |(_, position)| *position));
    }
}

fn take_frame(framed: Framed, segment: &mut Segment, content: &mut Content) -> Result<(), OpenError> {
    let position = segment.end;
    if framed.sequence != content.next_sequence {
        let reason = format!("expected frame {}, found {}", content.next_sequence, framed.sequence);
        return Err(damaged(&segment.path, position, reason));
    }
    let file = segment.file.clone();
    let slot = || Slot::on_disk(&framed, file, position);
    content.replay(&framed.frame, slot).map_err(|reason| damaged(&segment.path, position, reason))?;
    if let Frame::Entry(entry) = &framed.frame {
        segment.last_index = segment.last_index.max(Some(entry.log_id.index));
    }
    content.next_sequence += 1;
    segment.end += framed.size as u64;
    Ok(())
}

/// Makes the frames that were read durable, and replaces a torn frame after them with zeros.
///
/// A sync alone is not enough: after a failed one, the operating system still returns the frames, but never writes
/// them. So the frames from `unsynced_from` on are written again. The file keeps its size, because votes need the
/// preallocated space if the disk is full.
fn rewrite_tail(mut bytes: Vec<u8>, unsynced_from: u64, segment: &Segment) -> Result<(), OpenError> {
    let end = segment.end as usize;
    let torn = bytes[end..].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    if torn > 0 {
        let file = segment.path.display();
        tracing::warn!(%file, position = end, bytes = torn, "erasing the torn tail of the metadata log");
        bytes[end..].fill(0);
    }
    let tail = &bytes[unsynced_from as usize..end + torn];
    let failed = |source| io_error("sync", &segment.path, source);
    segment.file.write_all_at(tail, unsynced_from).map_err(failed)?;
    segment.file.sync().map_err(failed)
}

pub(super) fn damaged(path: &Path, position: u64, reason: impl Into<String>) -> OpenError {
    OpenError::Damaged { path: path.to_owned(), position, reason: reason.into() }
}

fn newer(path: &Path, version: u8) -> OpenError {
    OpenError::Newer { path: path.to_owned(), found: u64::from(version), supported: u64::from(VERSION) }
}
