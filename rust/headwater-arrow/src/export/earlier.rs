//! Keeps the exports of one topic in one directory readable as one table.
//!
//! Readers take the columns from one file and convert the other files to them; DuckDB rounds `19.99` to `20` if the
//! first file has integers. So each file with inferred fields stores what inference has seen, and a new export starts
//! from the fields of the exports next to it. If its records need wider types, the earlier files must follow.
//!
//! ```text
//! sales/day=1/partition=0/part-00000.parquet    amount long    ─► rewritten with amount double
//! sales/day=2/                                  amount double     the new export
//! ```
//!
//! Each file is replaced by one rename, before the new export appears. No value changes, so an interruption leaves a
//! correct table, and the next export converts the remaining files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use arrow_array::RecordBatch;
use arrow_schema::{Schema, SchemaRef};
use bytes::Bytes;
use headwater_env::{Disk, OpenMode, crashsafe};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::errors::ParquetError;

use super::file::PartitionFile;
use super::layout::{FILE_NAME, is_one_table, neighbours, partition_folders};
use super::properties::{Inference, Origin, writer_properties};
use super::staging::Staging;
use super::widen::Target;
use super::{ExportError, ExportOptions};
use crate::extent::listed;
use crate::typed::VALUE_ERROR;
use crate::{Coverage, Extent, Inferred, Interrupt, ScanError};

/// The other exports of a topic next to a target.
pub(super) struct Earlier {
    target: PathBuf,
    files: Vec<EarlierFile>,
}

struct EarlierFile {
    export: PathBuf,
    path: PathBuf,
    schema: SchemaRef,
    origin: Origin,
    /// `None` unless the fields were inferred from this very topic, and not from another one with its name.
    inference: Option<Inference>,
}

impl Earlier {
    /// Reads the metadata of the exports next to `target`, an absolute path. Ignores everything else there.
    pub(super) fn find(disk: &Disk, target: &Path, extent: &Extent) -> Earlier {
        let mut files = Vec::new();
        let is_visible =
            |path: &PathBuf| !path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b".");
        for export in neighbours(disk, target).into_iter().filter(is_visible) {
            for path in partition_folders(disk, &export).map(|folder| folder.join(FILE_NAME)) {
                let Ok(reader) = open(disk, &path) else { continue };
                let metadata = Origin::read(reader.metadata().file_metadata());
                let Some((origin, inference)) = metadata.filter(|(origin, _)| origin.topic == extent.topic)
                else {
                    break;
                };
                let inference = inference.filter(|_| origin.topic_id == extent.topic_id.to_string());
                files.push(EarlierFile {
                    export: export.clone(),
                    path,
                    schema: reader.schema().clone(),
                    origin,
                    inference,
                });
            }
        }
        Earlier { target: target.to_owned(), files }
    }

    /// Returns the fields that the exports have inferred; `None` if none has.
    pub(super) fn inferred(&self) -> Option<Inferred> {
        let mut all = None;
        for inference in self.files.iter().filter_map(|file| file.inference.as_ref()) {
            all.get_or_insert_with(Inferred::default).add_fields(&inference.inferred);
        }
        all
    }

    /// Returns whether an export with inferred fields reports bad values in a column.
    pub(super) fn has_error_column(&self) -> bool {
        self.files
            .iter()
            .any(|file| file.inference.is_some() && file.schema.field_with_name(VALUE_ERROR).is_ok())
    }

    /// Selects the files to rewrite for a new export, and removes them from the list. Files are only rewritten if
    /// `may_rewrite`, or if both exports are parts of one table.
    pub(super) fn take_narrower<'a>(
        &mut self,
        target: Target<'a>,
        may_rewrite: bool,
    ) -> Result<Rewrite<'a>, ExportError> {
        let mut rewrite = Rewrite { target, files: Vec::new() };
        for file in std::mem::take(&mut self.files) {
            let old = file.schema.fields();
            let new = rewrite.widen(&file, &RecordBatch::new_empty(file.schema.clone()))?.schema();
            let changed = old.iter().find(|field| new.field_with_name(field.name()).ok() != Some(field));
            let differs = changed.is_some() || old.len() != new.fields().len();
            if differs && (may_rewrite || is_one_table(&self.target, &file.export)) {
                rewrite.files.push(file);
            } else if let Some(field) = changed {
                return Err(ExportError::Narrower { earlier: file.export, column: field.name().clone() });
            } else {
                self.files.push(file);
            }
        }
        Ok(rewrite)
    }

    /// Returns how the exports differ from a new one with this schema, as sentences.
    pub(super) fn warnings(&self, schema: &Schema, is_inferred: bool) -> Vec<String> {
        let (mut other_types, mut other_columns) = (BTreeSet::new(), BTreeSet::new());
        for EarlierFile { export, schema: old, inference, .. } in &self.files {
            let (mut is_same, shown) = (old.fields().len() == schema.fields().len(), export.display());
            for field in old.fields() {
                match schema.field_with_name(field.name()) {
                    Ok(new) if new.data_type().equals_datatype(field.data_type()) => {}
                    Ok(_) => drop(other_types.insert(format!("`{}` in {shown}", field.name()))),
                    Err(_) => is_same = false,
                }
            }
            // Other exports often have other columns on purpose.
            if !is_same && (is_one_table(&self.target, export) || is_inferred && inference.is_some()) {
                other_columns.insert(shown.to_string());
            }
        }
        let list = |set: BTreeSet<String>| (!set.is_empty()).then(|| listed(&Vec::from_iter(set), ", "));
        let types = list(other_types).map(|columns| {
            format!(
                "this export has another type than {columns}; a reader that combines them may round values, unless it \
                 unifies the types (`union_by_name` in DuckDB)"
            )
        });
        let columns = list(other_columns).map(|exports| {
            format!(
                "this export has other columns than {exports}; match the columns by name when you read them together \
                 (`union_by_name` in DuckDB, `mergeSchema` in Spark)"
            )
        });
        types.into_iter().chain(columns).collect()
    }
}

fn open(disk: &Disk, path: &Path) -> Result<ParquetRecordBatchReaderBuilder<Bytes>, ParquetError> {
    let map = disk.open(path, OpenMode::Read)?.map()?;
    ParquetRecordBatchReaderBuilder::try_new(Bytes::from_owner(map))
}

/// The files of earlier exports that need the columns of a new one.
pub(super) struct Rewrite<'a> {
    target: Target<'a>,
    files: Vec<EarlierFile>,
}

impl Rewrite<'_> {
    fn widen(&self, file: &EarlierFile, batch: &RecordBatch) -> Result<RecordBatch, ExportError> {
        let Some(from) = &file.inference else { return Ok(batch.clone()) };
        let widened = self.target.widen(batch, from);
        widened.map_err(|column| {
            let schema = from.inferred.schema(Coverage::All).to_string();
            ExportError::Incompatible { schema, earlier: file.export.clone(), column }
        })
    }

    /// Rewrites the files, and returns the exports that they belong to.
    pub(super) fn apply(
        &self,
        disk: &Disk,
        staging: &Staging<'_>,
        options: &ExportOptions,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<PathBuf>, ExportError> {
        let temporary = staging.path().join(".widened");
        for file in &self.files {
            let unreadable = |source| ExportError::Parquet { path: file.path.clone(), source };
            let schema = self.widen(file, &RecordBatch::new_empty(file.schema.clone()))?.schema();
            let inferred = self.target.inference.inferred.clone();
            let inference = file.inference.clone().map(|old| Inference { inferred, ..old });
            let properties = writer_properties(&file.origin, inference.as_ref(), &schema, options)?;
            let mut writer = PartitionFile::create(disk, &temporary, &schema, properties)?;
            for batch in open(disk, &file.path).and_then(|reader| reader.build()).map_err(unreadable)? {
                interrupt.check().map_err(ScanError::from)?;
                writer.write(&self.widen(file, &batch.map_err(|error| unreadable(error.into()))?)?)?;
            }
            writer.finish()?;
            crashsafe::rename(disk, &temporary, &file.path)
                .map_err(|error| ExportError::write(&file.path, error))?;
        }
        let mut exports: Vec<PathBuf> = self.files.iter().map(|file| file.export.clone()).collect();
        exports.dedup();
        Ok(exports)
    }
}
