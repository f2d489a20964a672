//! `ExportPlan`: the part of a [`Plan`] that only exports use. The stub documents the methods.

use headwater_arrow::{
    Ambiguity, Envelope, Format, Inferred, ReadAs, Recognized, Survey, Table, TableOptions, exports,
};
use pyo3::prelude::*;
use pyo3::types::PyIterator;

use crate::errors::{IntoPyErr, misuse};
use crate::tables::export::{self, Retyping, TableColumns, TableReader};
use crate::tables::inference::Inference;
use crate::tables::plan::{Formats, Plan};

/// A plan with the formats that a table has stored. It recognizes nothing by itself.
#[pyclass(frozen, extends = Plan, module = "headwater._headwater")]
pub(crate) struct ExportPlan;

#[pymethods]
impl ExportPlan {
    #[new]
    #[pyo3(signature = (topic, cluster, options, *, needs=None, wraps_values=false, keeps_encodings=false))]
    fn new<'py>(
        topic: &str,
        cluster: &Bound<'py, PyAny>,
        options: &Bound<'py, PyAny>,
        needs: Option<&str>,
        wraps_values: bool,
        keeps_encodings: bool,
    ) -> PyResult<PyClassInitializer<ExportPlan>> {
        let table = |records, mut options: TableOptions| {
            options.decoding.wraps_values = wraps_values;
            options.decoding.keeps_encodings = keeps_encodings;
            Table::new(records, options)
        };
        Plan::create(topic, cluster, options, needs, false, table).map(extended)
    }

    #[pyo3(signature = (*, keeps_mixed=false))]
    fn recognize(slf: &Bound<'_, Self>, keeps_mixed: bool) -> PyResult<Formats> {
        let py = slf.py();
        let plan = slf.as_super().get();
        let given = plan.formats(py)?;
        let Some(recognizer) = plan.run(py, Table::recognize)? else { return Ok(given) };
        let found = match recognizer.finish() {
            Err(Ambiguity::MixedFormats("JSON")) if keeps_mixed => Recognized {
                format: None,
                envelope: None,
                wraps_values: false,
                description: Some(
                    "plain text or bytes, because only some values are JSON objects".to_owned(),
                ),
            },
            found => found.map_err(|ambiguity| misuse(py, &ambiguity.explain(plan.topic())))?,
        };
        Ok(Formats {
            value_format: found.format.map_or(ReadAs::Bytes.name(), Format::name),
            key_format: given.key_format,
            envelope: found.envelope.map_or("auto", Envelope::name),
            wraps_values: found.wraps_values || given.wraps_values,
            description: found.description,
            // A table that has stored blank values as text cannot decode later ones.
            is_final: !recognizer.is_empty() || found.format.is_none(),
        })
    }

    fn time_of_source(slf: &Bound<'_, Self>) -> PyResult<Option<(i64, i64)>> {
        let time = slf.as_super().get().run(slf.py(), |table| table.records().time_of_source())?;
        Ok(time.map(|time| (time.earliest_ms, time.latest_ms)))
    }

    fn first_record_type(slf: &Bound<'_, Self>) -> PyResult<Option<String>> {
        slf.as_super().get().run(slf.py(), Table::first_record_type)
    }

    fn select(slf: &Bound<'_, Self>, columns: Option<Vec<String>>) -> PyResult<Py<ExportPlan>> {
        Py::new(slf.py(), extended(slf.as_super().get().select(slf.py(), columns)?))
    }

    fn changes(slf: &Bound<'_, Self>) -> PyResult<Py<ExportPlan>> {
        Py::new(slf.py(), extended(slf.as_super().get().derive(slf.py(), Table::changes)?))
    }

    fn for_table(
        slf: &Bound<'_, Self>,
        inference: Option<&Inference>,
        stored: &TableColumns,
        columns: Vec<String>,
        fixed: Vec<String>,
    ) -> PyResult<Py<ExportPlan>> {
        let mut earlier = Inferred::default();
        if let Some(inference) = inference {
            earlier = Inferred::clone(&inference.0);
            earlier.publish(&columns, &fixed);
        }
        earlier.survey = Survey::of_table(&stored.0.0);
        after(slf, earlier)
    }

    fn with_bad_rows(slf: &Bound<'_, Self>, batches: Py<PyIterator>) -> PyResult<Py<ExportPlan>> {
        let plan = slf.as_super().get();
        let options = plan.options(slf.py())?;
        let mut inferred = plan.table.earlier();
        export::run(slf.py(), |_| {
            let mut batches = std::iter::from_fn(|| export::next_rows(&batches));
            exports::infer_bad_rows(&mut inferred, options, plan.table.records().topic(), &mut batches)
        })?;
        after(slf, inferred)
    }

    fn retyping(
        slf: &Bound<'_, Self>,
        stored: &TableColumns,
        hidden: Vec<String>,
        is_current: bool,
    ) -> PyResult<Retyping> {
        let py = slf.py();
        let plan = slf.as_super().get();
        let projection = plan.projection(py)?.clone();
        let retyping =
            exports::Retyping::new(plan.topic().into(), projection, &stored.0, &hidden, is_current);
        retyping.map(Retyping).map_err(|error| error.into_py_err(py))
    }

    #[pyo3(signature = (*, with_records=false))]
    fn batches(slf: &Bound<'_, Self>, with_records: bool) -> PyResult<TableReader> {
        let py = slf.py();
        let plan = slf.as_super().get();
        if !with_records {
            return plan.batches(py);
        }
        plan.prepare(py, None, false)?;
        let projection = plan.projection(py)?.with_records();
        Ok(plan.run(py, |table| table.records().scan(projection))?.into())
    }
}

fn extended(plan: Plan) -> PyClassInitializer<ExportPlan> {
    PyClassInitializer::from(plan).add_subclass(ExportPlan)
}

fn after(plan: &Bound<'_, ExportPlan>, earlier: Inferred) -> PyResult<Py<ExportPlan>> {
    let derived = plan.as_super().get().derive(plan.py(), |table| table.after(earlier))?;
    Py::new(plan.py(), extended(derived))
}
