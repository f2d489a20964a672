//! Checking a segment of an open log in small steps, with the rules of [`verify`](crate::verify).

use std::io;
use std::sync::Arc;

use super::load::read_snapshot;
use super::{Inner, Log};
use crate::config::OpenHints;
use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::error::{Damage, StorageError};
use crate::file_names::snapshot_path;
use crate::segment::Segment;
use crate::segment_range::{FOLLOWER_SPAN_MAX, missing_segment};
use crate::verify::{Expectations, SegmentCheck, VerifyReport};

/// A check of one segment that is in progress. Damage is recorded in the log.
pub(crate) struct Scrub {
    log: Log,
    segment: Arc<Segment>,
    generation: u64,
    /// The offset after the last record of the segment.
    end_offset: i64,
    is_active: bool,
    /// The bytes to check if the indexes are only complete in memory; `None` to check all files.
    size: Option<u64>,
    check: Option<(SegmentCheck, Expectations)>,
    report: VerifyReport,
}

impl Log {
    /// Begins to check the first segment with records at or above `offset`. Returns `None` if there is none.
    pub(crate) fn scrub(&self, offset: i64) -> Option<Scrub> {
        let state = self.0.state();
        let segments = self.0.view.segments.load();
        let published = self.0.published();
        let offset = offset.max(published.log_start);
        if offset >= published.log_end {
            return None;
        }
        let index = Inner::floor(&segments, offset)?;
        let segment = Arc::clone(&segments[index]);
        let next = segments.get(index + 1);
        let is_written = next.is_some()
            && !state.unsynced.iter().any(|other| Arc::ptr_eq(other, &segment))
            && !segment.indexes().has_pending();
        Some(Scrub {
            log: self.clone(),
            generation: published.generation,
            end_offset: next.map_or(published.log_end, |next| next.base_offset()),
            is_active: next.is_none(),
            size: (!is_written).then(|| segment.size()),
            segment,
            check: None,
            report: VerifyReport::default(),
        })
    }
}

impl Scrub {
    /// Returns the offset at which the check of the next segment begins.
    pub(crate) fn next_offset(&self) -> i64 {
        // End the pass after the active segment, or it would never end for a log that keeps growing.
        if self.is_active { i64::MAX } else { self.end_offset }
    }

    /// Checks about `bytes_max` more bytes. Returns how many it has read, and whether the segment is finished.
    pub(crate) fn step(&mut self, bytes_max: u64) -> (u64, bool) {
        // Close a removed segment, so that its disk space can be freed.
        if !self.is_current() {
            return (0, true);
        }
        let before = self.report.bytes;
        let outcome = self.advance(bytes_max);
        if let Err(error) = &outcome {
            // Wait for a running compaction or truncation, which changes the files before the list of segments.
            let _flush_guard = self.log.0.lock_flushing();
            if self.is_current() && self.log.0.compaction.committed.lock().is_none() {
                self.log.0.note_damage(error, self.generation);
            }
        }
        (self.report.bytes - before, outcome.unwrap_or(true))
    }

    fn is_current(&self) -> bool {
        let segments = self.log.0.view.segments.load();
        !self.segment.is_released() && segments.iter().any(|segment| Arc::ptr_eq(segment, &self.segment))
    }

    fn advance(&mut self, bytes_max: u64) -> Result<bool, StorageError> {
        let context = &self.log.0.context;
        let folder = self.log.folder();
        let base = self.segment.base_offset();
        let disk = context.env.disk();
        let path = self.segment.path(FileKind::Log);
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => missing_segment(folder, base).into(),
            _ => read_failed(&path, error),
        };
        let (mut check, mut expectations) = match self.check.take() {
            Some(running) => running,
            None => {
                let expectations = self.expectations();
                let check =
                    SegmentCheck::open(disk, folder, base, self.size, &mut self.report).map_err(failed)?;
                (check, expectations)
            }
        };
        if !check.step(bytes_max, &mut expectations, &mut self.report).map_err(failed)? {
            self.first_finding()?;
            self.check = Some((check, expectations));
            return Ok(false);
        }
        self.first_finding()?;
        let gap = self.end_offset - check.end_offset();
        if gap != 0 && (gap <= FOLLOWER_SPAN_MAX || check.position() != self.segment.size()) {
            let reason =
                format!("the segment ends at offset {} instead of {}", check.end_offset(), self.end_offset);
            return Err(Damage { file: path, position: check.position(), reason }.into());
        }
        check.finish(disk, &expectations, &mut self.report).map_err(failed)?;
        self.first_finding()?;
        Ok(true)
    }

    fn first_finding(&self) -> Result<(), Damage> {
        let Some(finding) = self.report.findings.first() else { return Ok(()) };
        Err(Damage {
            file: finding.file.clone(),
            position: finding.position.unwrap_or(0),
            reason: finding.what.clone(),
        })
    }

    fn expectations(&self) -> Expectations {
        let inner = &self.log.0;
        let base = self.segment.base_offset();
        let has_snapshot =
            || inner.context.env.disk().exists(&snapshot_path(&inner.folder, base)).unwrap_or(false);
        let producers = if self.size.is_none() && has_snapshot() {
            read_snapshot(&inner.context, &inner.folder, base).unwrap_or(None)
        } else {
            None
        };
        // Read the epochs before the log start, so that they cover every offset from that start on.
        let epochs = inner.epochs();
        Expectations {
            hints: OpenHints {
                log_start: self.log.log_start(),
                clean_shutdown: true,
                ..OpenHints::default()
            },
            epochs: Some(epochs),
            knows_producers: true,
            producers: producers.unwrap_or_default(),
            first_base: base,
            last_epoch: -1,
            is_last: false,
        }
    }
}
