//! What lasting readers use besides their scans: the ends of many topics, and a group. The stub documents both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::admin::{self, OffsetSpec, StoredOffsets};
use headwater_client::{Admin, ClientError, ErrorCode, IsolationLevel};
use headwater_copier::Selection;
use headwater_error::Explanation;
use headwater_record::{TopicPartition, Uuid};
use pyo3::prelude::*;

use crate::errors::{IntoPyErr, invalid_argument};
use crate::runtime::{Owned, env};
use crate::tables::connections::Connection;
use crate::tables::sources::Origin;

const NAME: &str = "ReaderGroup";
/// The longest time for which a leader that does not answer delays the topics of the others.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);

/// The id of a topic, and an offset for each partition.
type TopicOffsets = (Option<String>, BTreeMap<i32, i64>);

#[pyfunction]
pub(crate) fn selected_topics(
    existing: Vec<String>,
    include: Vec<String>,
    exclude: Vec<String>,
) -> Vec<String> {
    Vec::from_iter(Selection { include, exclude }.topics(existing))
}

#[pyfunction]
pub(crate) fn topic_ends<'py>(
    topics: Vec<String>,
    cluster: &Bound<'py, PyAny>,
    config: Option<&Bound<'py, PyAny>>,
    isolation_level: Option<&str>,
) -> PyResult<BTreeMap<String, Bound<'py, PyAny>>> {
    let py = cluster.py();
    let origin = Origin::read(cluster, config, isolation_level)?;
    let isolation = origin.isolation();
    let found = origin.connected(py, |connection| {
        connection.style.block(py, look_up_ends(&connection.cluster.admin, &topics, isolation))
    })?;
    let mut converted = BTreeMap::new();
    for (topic, ends) in found {
        let value = match ends {
            Ok(ends) => ends.into_pyobject(py)?.into_any(),
            Err(error) => error.into_py_err(py).into_value(py).into_bound(py).into_any(),
        };
        converted.insert(topic, value);
    }
    Ok(converted)
}

async fn look_up_ends(
    admin: &Admin,
    topics: &[String],
    isolation: IsolationLevel,
) -> Result<BTreeMap<String, Result<TopicOffsets, ClientError>>, ClientError> {
    let mut found = BTreeMap::new();
    if topics.is_empty() {
        return Ok(found);
    }
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    let mut by_leader = BTreeMap::<i32, BTreeMap<TopicPartition, OffsetSpec>>::new();
    for (name, described) in admin.describe_topics(&names).await? {
        let ends = described.and_then(|topic| {
            for one in &topic.partitions {
                let partition = TopicPartition::new(name.as_str(), one.partition);
                let Some(leader) = one.leader else {
                    return Err(ClientError::rejected(ErrorCode::LeaderNotAvailable, partition.to_string()));
                };
                by_leader.entry(leader).or_default().insert(partition, OffsetSpec::Latest);
            }
            Ok(((!topic.topic_id.is_zero()).then(|| topic.topic_id.to_string()), BTreeMap::new()))
        });
        found.insert(name, ends);
    }

    // Each leader is asked separately, because one that does not answer fails the whole call.
    let impatient = admin.within(LEADER_WAIT_MAX);
    let calls = Vec::from_iter(by_leader.values().map(|specs| impatient.list_offsets(specs, isolation)));
    let answers = join_all(calls).await;
    for (specs, answer) in by_leader.values().zip(answers) {
        for partition in specs.keys() {
            let end = match &answer {
                Ok(ends) => ends.get(partition).cloned().unwrap_or(Ok(None)),
                Err(error) => Err(error.clone()),
            };
            let Some(topic) = found.get_mut(&*partition.topic) else { continue };
            match end {
                Err(error) => *topic = Err(error),
                Ok(end) => {
                    if let Ok((_, ends)) = topic {
                        ends.insert(partition.partition, end.map_or(0, |end| end.offset));
                    }
                }
            }
        }
    }
    Ok(found)
}

/// The group of an export or a sink.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct ReaderGroup {
    connection: Arc<Owned<Connection>>,
    group: Owned<admin::ReaderGroup>,
}

#[pymethods]
impl ReaderGroup {
    #[new]
    fn new(
        name: &str,
        cluster: &Bound<'_, PyAny>,
        config: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<ReaderGroup> {
        let connection = Origin::read(cluster, config, None)?.lasting_connection(cluster.py())?;
        let group = admin::ReaderGroup::new(&env()?, &connection.checked(NAME)?.cluster.admin, name);
        Ok(ReaderGroup { connection, group: Owned::new(group) })
    }

    #[staticmethod]
    fn default_name(reader: &str, location: &str) -> String {
        admin::ReaderGroup::default_name(reader, location)
    }

    #[staticmethod]
    fn check_name(py: Python<'_>, name: &str, holds_retention: bool) -> PyResult<()> {
        match admin::ReaderGroup::problem_with_name(name, holds_retention) {
            Some(problem) => Err(invalid_argument(py, "group", problem)),
            None => Ok(()),
        }
    }

    fn commit(
        &self,
        py: Python<'_>,
        stored: BTreeMap<String, TopicOffsets>,
        is_last: bool,
    ) -> PyResult<Vec<String>> {
        let convert = |(topic, (id, offsets)): (String, TopicOffsets)| {
            (topic, StoredOffsets { topic_id: topic_id(id.as_deref()), offsets })
        };
        let stored = BTreeMap::from_iter(stored.into_iter().map(convert));
        let group = self.group.checked(NAME)?;
        self.warnings_of(py, async { Vec::from_iter(group.commit(&stored, is_last).await) })
    }

    #[getter]
    fn is_failing(&self) -> PyResult<bool> {
        Ok(self.group.checked(NAME)?.is_failing())
    }

    fn hold_retention(
        &self,
        py: Python<'_>,
        topics: BTreeMap<String, Option<String>>,
        expects_more: bool,
    ) -> PyResult<Vec<String>> {
        let topics =
            BTreeMap::from_iter(topics.into_iter().map(|(name, id)| (name, topic_id(id.as_deref()))));
        self.warnings_of(py, self.group.checked(NAME)?.hold_retention(&topics, expects_more))
    }
}

impl ReaderGroup {
    fn warnings_of(
        &self,
        py: Python<'_>,
        call: impl Future<Output = Vec<Explanation>> + Send,
    ) -> PyResult<Vec<String>> {
        let style = &self.connection.checked(NAME)?.style;
        let warnings = style.block(py, async { Ok::<_, ClientError>(call.await) })?;
        Ok(warnings.iter().map(Explanation::to_lines).collect())
    }
}

fn topic_id(text: Option<&str>) -> Uuid {
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}
