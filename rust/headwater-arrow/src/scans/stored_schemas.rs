//! Reads the schema registry of a stopped broker.

use arrow_array::cast::AsArray;
use headwater_registry::Registry;
use tokio::runtime::Handle;

use super::error::ScanError;
use super::plan::ScanPlan;
use super::scan::Scan;
use crate::formats::schemas::Schemas;
use crate::sources::Source;
use crate::tables::projection::{Column, Projection};

impl Schemas {
    /// Reads the registry of a stopped broker from the `source` of its topic `_schemas`. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn stored(source: Source, runtime: Handle) -> Result<Schemas, ScanError> {
        let projection = Projection::of_records(&[Column::Key, Column::Value], Default::default());
        let mut scan = Scan::new(ScanPlan { projection, ..ScanPlan::default() }, source)?;
        let batches: Vec<_> =
            std::iter::from_fn(|| scan.next_batch().transpose()).collect::<Result<_, _>>()?;
        let records = batches.iter().flat_map(|batch| {
            let [keys, values] = [0, 1].map(|index| batch.column(index).as_binary::<i32>());
            keys.iter().zip(values).filter_map(|(key, value)| Some((key?, value)))
        });
        Ok(Schemas::new(Registry::from_records(records), runtime))
    }
}
