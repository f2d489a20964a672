//! `ClusterSnapshot`: several topics that were looked up together, as the cluster of their plans. The stub documents
//! the methods.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_arrow::sources::{self, Source};
use headwater_client::ClientError;
use headwater_record::TopicPartition;
use pyo3::prelude::*;

use crate::runtime::Owned;
use crate::tables::connections::{Connection, Connections};
use crate::tables::own_records::wait_for_own_records;
use crate::tables::sources::Origin;

const NAME: &str = "ClusterSnapshot";

/// A topic and the number of a partition.
type Partition = (String, i32);
/// The id of a topic, and the first offset and the end of each partition.
type Described = (Option<String>, BTreeMap<i32, (i64, i64)>);

/// Several topics that were looked up together.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct ClusterSnapshot {
    pub(crate) connections: Py<Connections>,
    /// The connection that took the snapshot.
    connection: Arc<Owned<Connection>>,
    snapshot: Owned<sources::ClusterSnapshot>,
}

#[pymethods]
impl ClusterSnapshot {
    #[new]
    fn new(
        connections: &Bound<'_, Connections>,
        topics: BTreeMap<String, Option<Vec<i32>>>,
        config: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<ClusterSnapshot> {
        let py = connections.py();
        wait_for_own_records(topics.keys().cloned().collect(), connections.as_any(), config, Vec::new())?;
        let connection =
            Origin::read(connections.as_any(), config, None)?.connection(py, connections.get())?;
        let Connection { sources, style, .. } = connection.checked(NAME)?;
        let snapshot = Owned::new(style.block(py, sources::ClusterSnapshot::take(sources, &topics))?);
        Ok(ClusterSnapshot { connections: connections.clone().unbind(), connection, snapshot })
    }

    #[getter]
    fn topics(&self) -> PyResult<BTreeMap<String, Described>> {
        let describe = |found: &sources::TopicSnapshot| {
            let id = (!found.topic.id.is_zero()).then(|| found.topic.id.to_string());
            let ranges =
                found.bounds.iter().map(|(partition, bounds)| (*partition, (bounds.start, bounds.end)));
            (found.topic.name.to_string(), (id, ranges.collect()))
        };
        Ok(self.snapshot.checked(NAME)?.topics().map(describe).collect())
    }

    fn offsets_for_times(
        &self,
        py: Python<'_>,
        times: HashMap<Partition, i64>,
    ) -> PyResult<BTreeMap<Partition, Option<i64>>> {
        let times = times.into_iter().map(|((topic, number), ms)| (TopicPartition::new(topic, number), ms));
        let times = times.collect();
        let snapshot = self.snapshot.checked(NAME)?;
        let found = self.connection.checked(NAME)?.style.block(py, snapshot.offsets_for_times(&times))?;
        Ok(found
            .into_iter()
            .map(|(name, offset)| ((name.topic.to_string(), name.partition), offset))
            .collect())
    }

    fn fetch_ahead(&self, py: Python<'_>, ranges: BTreeMap<Partition, (i64, i64)>) -> PyResult<()> {
        let ranges = ranges
            .into_iter()
            .map(|((topic, number), (start, end))| (TopicPartition::new(topic, number), start..end));
        let ranges = ranges.collect();
        let snapshot = self.snapshot.checked(NAME)?;
        self.connection.checked(NAME)?.style.block(py, async {
            snapshot.fetch_ahead(&ranges).await;
            Ok::<_, ClientError>(())
        })
    }
}

impl ClusterSnapshot {
    /// Returns the source of a topic, unless the reader has another connection, and so perhaps another login.
    pub(crate) fn source(&self, topic: &str, connection: &Arc<Owned<Connection>>) -> Option<Source> {
        let snapshot = self.snapshot.get()?;
        if !Arc::ptr_eq(connection, &self.connection) {
            return None;
        }
        snapshot.source(topic)
    }
}
