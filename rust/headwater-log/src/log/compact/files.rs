//! The temporary files of a compacted segment, before they replace the old ones.
//!
//! If they cannot be written, compaction stops and the old files stay in use. Left-overs are removed immediately,
//! because on a nearly full disk they would take the space that appends need.

use std::sync::Arc;

use headwater_env::{DiskFile, OpenMode, is_full};

use crate::context::Context;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::segment::Segment;
use crate::sparse_index::{IndexEntry, SparseIndex};

pub(super) const KINDS: [FileKind; 3] = [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex];

/// The temporary files of a segment. Dropping this removes those that were not renamed.
pub(super) struct CleanedFiles<'a> {
    segment: &'a Segment,
    context: &'a Context,
}

impl<'a> CleanedFiles<'a> {
    pub(super) fn of(segment: &'a Segment, context: &'a Context) -> Self {
        CleanedFiles { segment, context }
    }

    pub(super) fn create(&self, kind: FileKind) -> Result<DiskFile, StorageError> {
        let created = self.context.env.disk().open(&self.segment.cleaned_path(kind), OpenMode::Truncate);
        created.map_err(|error| self.failed(kind, error))
    }

    pub(super) fn write_index<T: IndexEntry>(
        &self,
        kind: FileKind,
        index: &mut SparseIndex<T>,
    ) -> Result<(), StorageError> {
        let file = self.create(kind)?;
        index.write_pending(&file).and_then(|()| file.sync()).map_err(|error| self.failed(kind, error))
    }

    pub(super) fn failed(&self, kind: FileKind, error: std::io::Error) -> StorageError {
        let path = self.segment.cleaned_path(kind);
        let (is_full, error) = (is_full(&error), Arc::new(error));
        if is_full { StorageError::StorageFull { path, error } } else { StorageError::Write { path, error } }
    }
}

impl Drop for CleanedFiles<'_> {
    fn drop(&mut self) {
        for kind in KINDS {
            // Usually the file was renamed by now. The next open removes what cannot be removed here.
            self.context.env.disk().remove_file(&self.segment.cleaned_path(kind)).ok();
        }
    }
}
