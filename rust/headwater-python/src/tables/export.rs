//! `Admin.export`: writes retained records to Parquet.

use std::path::Path;

use headwater_arrow::{BytesLayout, ExportError, ExportOptions, ExportReport, ScanError, ScanPlan, export};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::errors::{ExceptionClass, IntoPyErr, misuse};
use crate::hints::with_hint;
use crate::progress::Progress;
use crate::runtime::env;
use crate::tables::sources::{self, ReadConfig};
use crate::tables::values;
use crate::wait::without_gil;

/// The arguments of one export.
pub(crate) struct Request<'a> {
    pub(crate) topic: &'a str,
    pub(crate) to: &'a Path,
    pub(crate) plan: ScanPlan,
    pub(crate) config: ReadConfig,
    pub(crate) options: ExportOptions,
}

/// Returns the form in which an export stores these arguments of `scan`.
pub(crate) fn stored_options(options: &Bound<'_, PyDict>) -> PyResult<String> {
    options.py().import("headwater._export_options")?.call_method1("to_json", (options,))?.extract()
}

/// Exports a topic of `target`.
pub(crate) fn run<'py>(
    py: Python<'py>,
    target: &Py<PyAny>,
    request: Request<'_>,
    progress: Option<&Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyAny>> {
    let Request { topic, to, plan, config, options } = request;
    let mut progress = Progress::new(py, progress, topic)?;
    let plan = ScanPlan { interrupt: progress.interrupt(), ..plan };
    let open = || {
        let sources = Python::attach(|py| {
            sources::open(target.bind(py), topic, BytesLayout::Binary, &config, &plan.interrupt)
        });
        sources.map_err(|error| ScanError::Open(Box::new(error)))
    };
    let env = env()?;
    let exported = without_gil(py, || {
        export(env.disk(), &plan, &open, to, &options, &mut |at| {
            progress.show(at.offsets_done, at.offsets_total)
        })
    });
    let exported = progress.finish(py, exported.map_err(|error| error.into_py_err(py)))?;
    if let Some(inferred) = &exported.inferred {
        values::print_schema(py, topic, inferred, options.table.coverage())?;
    }
    for earlier in &exported.widened {
        values::print_note(py, &format!("rewrote {} with the wider columns", earlier.display()))?;
    }
    values::warn(py, &exported.warnings)?;
    report(py, &exported)
}

fn report<'py>(py: Python<'py>, report: &ExportReport) -> PyResult<Bound<'py, PyAny>> {
    let files: Vec<String> = report
        .partitions
        .iter()
        .map(|partition| report.target.join(&partition.file).to_string_lossy().into_owned())
        .collect();
    let fields =
        (report.rows(), report.bytes_read(), report.bytes_written(), files, report.extent.end_offsets());
    py.import("headwater._types")?.getattr("ExportReport")?.call1(fields)
}

impl IntoPyErr for ExportError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        let message = self.to_string();
        match self {
            Self::Scan(error) => error.into_py_err(py),
            Self::Exists { .. } => {
                let hint = format!(
                    "{message}; pass overwrite=True to replace it, or call headwater.lake.export(topic, target, to) to \
                     add the records that it lacks"
                );
                pyo3::exceptions::PyFileExistsError::new_err(hint)
            }
            Self::Infer(error) => error.into_py_err(py),
            Self::Narrower { .. } => {
                let hint =
                    "widen_earlier=True rewrites the earlier export, and a value_schema chooses the types";
                misuse(py, &with_hint(&message, Some(hint)))
            }
            Self::Incompatible { .. } => {
                let hint = "pass it as value_schema with bad_rows=\"column\", or export into another parent directory";
                misuse(py, &with_hint(&message, Some(hint)))
            }
            Self::BadLevel { .. } | Self::BadTarget { .. } | Self::Columns(_) => misuse(py, &message),
            _ => ExceptionClass::Storage.error(py, &message, None, false, false),
        }
    }
}
