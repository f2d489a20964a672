//! `Admin`: topics, settings, groups, offsets, users, ACLs, quotas and features.

pub(crate) mod access;
pub(crate) mod settings;

use std::collections::BTreeMap;

use headwater_client::admin::{
    AclFilter, ConfigChange, ConfigResource, GroupDescription, ItemResults, MemberName, NewPartitions,
    NewTopic, OffsetSpec, QuotaChanges, QuotaEntity, ScramMechanism, ScramPassword, TopicDescription,
};
use headwater_client::{
    AdminConfig, ClientError, IsolationLevel, Node, OffsetAndMetadata, PartitionMetadata,
};
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString};

use crate::admin::settings::{config_value, read_changes};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::config::text_map;
use crate::convert::duration::Timeout;
use crate::convert::offset_spec::read_offset_spec;
use crate::convert::target;
use crate::convert::tuples::{self, by_partition, make, read_partition, read_partitions};
use crate::errors::{ExceptionClass, IntoPyErr, choice, misuse};
use crate::hints;
use crate::runtime::{OwnerProcess, env};
use crate::wait::wait;

/// Administers a cluster; see the stub for the documentation of each method.
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Admin {
    inner: headwater_client::Admin,
    target: Py<PyAny>,
    owner: OwnerProcess,
}

#[pymethods]
impl Admin {
    #[new]
    #[pyo3(signature = (target, *, config=None, **settings))]
    fn new(
        target: &Bound<'_, PyAny>,
        config: Option<&Bound<'_, PyAny>>,
        settings: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = target.py();
        let config = Some(&merged(py, config, settings)?);
        let settings = ClientSettings::read(target, config, &AdminConfig::keys())?.parse(py, &[])?;
        let inner = headwater_client::Admin::new(env()?, target::bootstrap(target)?, settings)
            .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        Ok(Self { inner, target: target.clone().unbind(), owner: OwnerProcess::current() })
    }

    #[pyo3(signature = (
        name, *, partitions=None, replication_factor=None, assignment=None, config=None, validate_only=false
    ))]
    #[expect(clippy::too_many_arguments, reason = "the options of a topic")]
    fn create_topic(
        &self,
        py: Python<'_>,
        name: &str,
        partitions: Option<i32>,
        replication_factor: Option<i16>,
        assignment: Option<BTreeMap<i32, Vec<i32>>>,
        config: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let topic = NewTopic {
            name: name.to_owned(),
            partitions,
            replication_factor,
            assignment: assignment.unwrap_or_default(),
            configs: text_map(config)?,
        };
        let created = wait(py, self.inner.create_topics(&[topic], validate_only))?;
        all_or_error(py, created).map(|_| ())
    }

    fn delete_topics(&self, py: Python<'_>, names: &Bound<'_, PyAny>) -> PyResult<()> {
        self.owner.check("Admin")?;
        let names = one_or_many(names)?;
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        all_or_error(py, wait(py, self.inner.delete_topics(&names))?).map(|_| ())
    }

    #[pyo3(signature = (*, internal=false))]
    fn list_topics(&self, py: Python<'_>, internal: bool) -> PyResult<Vec<String>> {
        self.owner.check("Admin")?;
        let topics = wait(py, self.inner.list_topics(internal))?;
        Ok(topics.into_iter().map(|topic| topic.name).collect())
    }

    fn describe_topic<'py>(&self, py: Python<'py>, name: &str) -> PyResult<Bound<'py, PyAny>> {
        self.owner.check("Admin")?;
        let described = all_or_error(py, wait(py, self.inner.describe_topics(&[name]))?)?;
        topic_description(py, only(py, described)?)
    }

    #[pyo3(signature = (topic, count, *, assignment=None, validate_only=false))]
    fn create_partitions(
        &self,
        py: Python<'_>,
        topic: String,
        count: i32,
        assignment: Option<Vec<Vec<i32>>>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let additions = BTreeMap::from([(topic, NewPartitions { count, assignment })]);
        all_or_error(py, wait(py, self.inner.create_partitions(&additions, validate_only))?).map(|_| ())
    }

    fn delete_records<'py>(
        &self,
        py: Python<'py>,
        before: &Bound<'_, PyDict>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        let before = before
            .iter()
            .map(|(partition, offset)| Ok((read_partition(&partition)?, offset.extract()?)))
            .collect::<PyResult<BTreeMap<TopicPartition, i64>>>()?;
        let starts = all_or_error(py, wait(py, self.inner.delete_records(&before))?)?;
        by_partition(py, starts, |start| Ok(start.into_pyobject(py)?.into_any()))
    }

    fn describe_config<'py>(&self, py: Python<'py>, topic: String) -> PyResult<Bound<'py, PyDict>> {
        self.describe(py, ConfigResource::Topic(topic))
    }

    #[pyo3(signature = (node=None))]
    fn describe_broker_config<'py>(
        &self,
        py: Python<'py>,
        node: Option<i32>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        let node = match node {
            Some(node) => node,
            None => wait(py, self.inner.describe_cluster())?.controller_id,
        };
        self.describe(py, ConfigResource::Broker(Some(node)))
    }

    fn describe_group_config<'py>(&self, py: Python<'py>, group: String) -> PyResult<Bound<'py, PyDict>> {
        self.describe(py, ConfigResource::Group(group))
    }

    #[pyo3(signature = (topic, changes=None, *, append=None, subtract=None, validate_only=false))]
    fn alter_config(
        &self,
        py: Python<'_>,
        topic: String,
        changes: Option<&Bound<'_, PyDict>>,
        append: Option<&Bound<'_, PyDict>>,
        subtract: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.alter(py, ConfigResource::Topic(topic), read_changes(changes, append, subtract)?, validate_only)
    }

    #[pyo3(signature = (changes=None, *, node=None, append=None, subtract=None, validate_only=false))]
    fn alter_broker_config(
        &self,
        py: Python<'_>,
        changes: Option<&Bound<'_, PyDict>>,
        node: Option<i32>,
        append: Option<&Bound<'_, PyDict>>,
        subtract: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.alter(py, ConfigResource::Broker(node), read_changes(changes, append, subtract)?, validate_only)
    }

    #[pyo3(signature = (group, changes=None, *, append=None, subtract=None, validate_only=false))]
    fn alter_group_config(
        &self,
        py: Python<'_>,
        group: String,
        changes: Option<&Bound<'_, PyDict>>,
        append: Option<&Bound<'_, PyDict>>,
        subtract: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.alter(py, ConfigResource::Group(group), read_changes(changes, append, subtract)?, validate_only)
    }

    fn describe_cluster<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.owner.check("Admin")?;
        let cluster = wait(py, self.inner.describe_cluster())?;
        let nodes = cluster.nodes.iter().map(|found| node(py, found)).collect::<PyResult<Vec<_>>>()?;
        make(py, "ClusterDescription", (cluster.cluster_id, cluster.controller_id, nodes))
    }

    fn list_groups<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.owner.check("Admin")?;
        let groups = wait(py, self.inner.list_groups())?;
        let groups = groups
            .into_iter()
            .map(|group| {
                let fields = (group.group_id, group.protocol_type, group.state, group.group_type);
                make(py, "GroupListing", fields)
            })
            .collect::<PyResult<Vec<_>>>()?;
        make(py, "Groups", (groups,))
    }

    fn lag<'py>(&self, py: Python<'py>, group: &str) -> PyResult<Bound<'py, PyAny>> {
        self.owner.check("Admin")?;
        let (group, _) = wait(py, self.inner.group_lag(group))?;
        let mut rows = Vec::new();
        for (TopicPartition { topic, partition }, row) in &group.partitions {
            let fields = (&**topic, *partition, row.committed, row.end(), row.lag(), row.member.as_deref());
            rows.push(make(py, "PartitionLag", fields)?);
        }
        let total = group.total();
        make(py, "GroupLag", (&group.id, group.state(), rows, total.lag, total.is_exact))
    }

    fn describe_group<'py>(&self, py: Python<'py>, group: &str) -> PyResult<Bound<'py, PyAny>> {
        self.owner.check("Admin")?;
        let described = all_or_error(py, wait(py, self.inner.describe_groups(&[group]))?)?;
        group_description(py, only(py, described)?)
    }

    fn delete_groups(&self, py: Python<'_>, groups: &Bound<'_, PyAny>) -> PyResult<()> {
        self.owner.check("Admin")?;
        let groups = one_or_many(groups)?;
        let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
        all_or_error(py, wait(py, self.inner.delete_groups(&groups))?).map(|_| ())
    }

    #[pyo3(signature = (group, members=None, *, instances=None, reason="removed by an administrator"))]
    fn remove_group_members(
        &self,
        py: Python<'_>,
        group: &str,
        members: Option<&Bound<'_, PyAny>>,
        instances: Option<&Bound<'_, PyAny>>,
        reason: &str,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let ids = members.map(one_or_many).transpose()?.unwrap_or_default();
        let instances = instances.map(one_or_many).transpose()?.unwrap_or_default();
        let names: Vec<MemberName> = ids
            .into_iter()
            .map(MemberName::Id)
            .chain(instances.into_iter().map(MemberName::Instance))
            .collect();
        if names.is_empty() {
            return Err(misuse(py, "remove_group_members expects members or instances"));
        }
        all_or_error(py, wait(py, self.inner.remove_group_members(group, &names, reason))?).map(|_| ())
    }

    #[pyo3(signature = (group, partitions=None))]
    fn list_group_offsets<'py>(
        &self,
        py: Python<'py>,
        group: &str,
        partitions: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        let partitions = partitions.map(read_partitions).transpose()?;
        let offsets = wait(py, self.inner.list_group_offsets(group, partitions.as_deref()))?;
        by_partition(py, offsets, |offset| match offset {
            Some(offset) => tuples::offset_and_metadata(py, &offset),
            None => Ok(py.None().into_bound(py)),
        })
    }

    fn alter_group_offsets(&self, py: Python<'_>, group: &str, offsets: &Bound<'_, PyDict>) -> PyResult<()> {
        self.owner.check("Admin")?;
        let offsets: BTreeMap<TopicPartition, OffsetAndMetadata> = tuples::read_offsets(offsets)?;
        let outcomes = wait(py, self.inner.alter_group_offsets(group, &offsets))?;
        let is_busy = |outcome: &Result<(), ClientError>| {
            let code = outcome.as_ref().err().and_then(ClientError::code);
            code == Some(ErrorCode::UnknownMemberId)
        };
        if outcomes.values().any(is_busy) {
            let message = format!(
                "group {group} has members, which own its offsets; close its consumers first \
                 (Admin.describe_group() shows them)"
            );
            return Err(ExceptionClass::Broker.error(py, &message, Some("UNKNOWN_MEMBER_ID"), false, false));
        }
        all_or_error(py, outcomes).map(|_| ())
    }

    fn delete_group_offsets(
        &self,
        py: Python<'_>,
        group: &str,
        partitions: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let partitions = read_partitions(partitions)?;
        all_or_error(py, wait(py, self.inner.delete_group_offsets(group, &partitions))?).map(|_| ())
    }

    #[pyo3(signature = (partitions, *, at=None), text_signature = "(self, partitions, *, at='latest')")]
    fn list_offsets<'py>(
        &self,
        py: Python<'py>,
        partitions: &Bound<'_, PyAny>,
        at: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        let spec = at.map_or(Ok(OffsetSpec::Latest), |at| read_offset_spec("at", at))?;
        let specs = read_partitions(partitions)?.into_iter().map(|partition| (partition, spec)).collect();
        let offsets =
            all_or_error(py, wait(py, self.inner.list_offsets(&specs, IsolationLevel::ReadUncommitted))?)?;
        by_partition(py, offsets, |found| Ok(found.map(|found| found.offset).into_pyobject(py)?.into_any()))
    }

    #[pyo3(signature = (specs, *, isolation_level="read_uncommitted", timeout=None))]
    fn find_offsets<'py>(
        &self,
        py: Python<'py>,
        specs: &Bound<'_, PyDict>,
        isolation_level: &str,
        timeout: Option<Timeout>,
    ) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        let isolation = choice(py, "isolation_level", isolation_level)?;
        let specs = specs
            .iter()
            .map(|(partition, spec)| Ok((read_partition(&partition)?, read_offset_spec("specs", &spec)?)))
            .collect::<PyResult<BTreeMap<TopicPartition, OffsetSpec>>>()?;
        let limited = timeout.map(|Timeout(limit)| self.inner.within(limit));
        let admin = limited.as_ref().unwrap_or(&self.inner);
        let found = all_or_error(py, wait(py, admin.list_offsets(&specs, isolation))?)?;
        by_partition(py, found, |found| match found {
            Some(found) => tuples::offset_and_timestamp(py, &found),
            None => Ok(py.None().into_bound(py)),
        })
    }

    fn create_acls(&self, py: Python<'_>, acls: &Bound<'_, PyAny>) -> PyResult<()> {
        self.owner.check("Admin")?;
        let acls = access::read_each(acls, access::read_acl)?;
        all_or_error(py, wait(py, self.inner.create_acls(&acls))?).map(|_| ())
    }

    #[pyo3(signature = (matching=None))]
    fn describe_acls<'py>(
        &self,
        py: Python<'py>,
        matching: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.owner.check("Admin")?;
        let filter = matching.map_or_else(|| Ok(AclFilter::default()), access::read_acl_filter)?;
        access::acls(py, wait(py, self.inner.describe_acls(&filter))?)
    }

    fn delete_acls<'py>(
        &self,
        py: Python<'py>,
        matching: &Bound<'_, PyAny>,
    ) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.owner.check("Admin")?;
        let filters = access::read_each(matching, access::read_acl_filter)?;
        let outcomes = wait(py, self.inner.delete_acls(&filters))?.into_iter().enumerate().collect();
        access::acls(py, all_or_error(py, outcomes)?.into_values().flatten().collect())
    }

    #[pyo3(signature = (users=None))]
    fn describe_scram_credentials(
        &self,
        py: Python<'_>,
        users: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<BTreeMap<String, BTreeMap<&'static str, i32>>> {
        self.owner.check("Admin")?;
        let users = users.map(one_or_many).transpose()?;
        let users: Option<Vec<&str>> = users.as_ref().map(|users| users.iter().map(String::as_str).collect());
        let found = all_or_error(py, wait(py, self.inner.describe_scram_credentials(users.as_deref()))?)?;
        let named = |(mechanism, iterations): (ScramMechanism, i32)| (mechanism.name(), iterations);
        Ok(found.into_iter().map(|(user, found)| (user, found.into_iter().map(named).collect())).collect())
    }

    #[pyo3(signature = (user, password, *, mechanisms=None, iterations=4096, salt=None))]
    fn set_scram_credentials(
        &self,
        py: Python<'_>,
        user: &str,
        password: &Bound<'_, PyAny>,
        mechanisms: Option<&Bound<'_, PyAny>>,
        iterations: u32,
        salt: Option<Vec<u8>>,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let password = ScramPassword { password: access::read_password(password)?, iterations, salt };
        let mechanisms =
            mechanisms.map_or_else(|| Ok(ScramMechanism::ALL.into()), access::read_mechanisms)?;
        let changes = mechanisms.into_iter().map(|mechanism| (mechanism, Some(password.clone()))).collect();
        wait(py, self.inner.alter_scram_credentials(user, &changes))
    }

    #[pyo3(signature = (user, *, mechanisms=None))]
    fn delete_scram_credentials(
        &self,
        py: Python<'_>,
        user: &str,
        mechanisms: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let mechanisms = match mechanisms {
            Some(names) => access::read_mechanisms(names)?,
            None => {
                let found =
                    all_or_error(py, wait(py, self.inner.describe_scram_credentials(Some(&[user])))?)?;
                only(py, found)?.into_keys().collect()
            }
        };
        let changes = mechanisms.into_iter().map(|mechanism| (mechanism, None)).collect();
        wait(py, self.inner.alter_scram_credentials(user, &changes))
    }

    #[pyo3(signature = (entity=None))]
    fn describe_client_quotas<'py>(
        &self,
        py: Python<'py>,
        entity: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Vec<Bound<'py, PyAny>>> {
        self.owner.check("Admin")?;
        let filter = entity.map_or_else(|| Ok(QuotaEntity::default()), access::read_entity)?;
        let found = wait(py, self.inner.describe_client_quotas(&filter))?;
        found.into_iter().map(|(entity, quotas)| make(py, "ClientQuotas", (entity.0, quotas))).collect()
    }

    #[pyo3(signature = (entity, changes, *, validate_only=false))]
    fn alter_client_quotas(
        &self,
        py: Python<'_>,
        entity: &Bound<'_, PyAny>,
        changes: QuotaChanges,
        validate_only: bool,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let changes = BTreeMap::from([(access::read_entity(entity)?, changes)]);
        all_or_error(py, wait(py, self.inner.alter_client_quotas(&changes, validate_only))?).map(|_| ())
    }

    #[pyo3(signature = (node=None))]
    fn describe_features<'py>(&self, py: Python<'py>, node: Option<i32>) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        access::features(py, wait(py, self.inner.describe_features(node))?)
    }

    #[pyo3(signature = (levels, *, downgrade=None, validate_only=false))]
    fn update_features(
        &self,
        py: Python<'_>,
        levels: BTreeMap<String, i16>,
        downgrade: Option<&str>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let kind = access::read_upgrade_type(py, downgrade)?;
        let levels = levels.into_iter().map(|(name, level)| (name, (level, kind))).collect();
        all_or_error(py, wait(py, self.inner.update_features(&levels, validate_only))?).map(|_| ())
    }

    fn close(&self) {
        self.inner.close();
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (_kind=None, _error=None, _traceback=None))]
    fn __exit__(&self, _kind: Option<Py<PyAny>>, _error: Option<Py<PyAny>>, _traceback: Option<Py<PyAny>>) {
        self.inner.close();
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("Admin({})", self.target.bind(py).repr()?))
    }
}

impl Admin {
    fn alter(
        &self,
        py: Python<'_>,
        resource: ConfigResource,
        changes: Vec<ConfigChange>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.owner.check("Admin")?;
        let changes = BTreeMap::from([(resource, changes)]);
        all_or_error(py, wait(py, self.inner.alter_configs(&changes, validate_only))?).map(|_| ())
    }

    fn describe<'py>(&self, py: Python<'py>, resource: ConfigResource) -> PyResult<Bound<'py, PyDict>> {
        self.owner.check("Admin")?;
        let described = all_or_error(py, wait(py, self.inner.describe_configs(&[resource]))?)?;
        let values = PyDict::new(py);
        for entry in only(py, described)? {
            let name = entry.name.clone();
            values.set_item(name, config_value(py, entry)?)?;
        }
        Ok(values)
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        // The client's threads do not exist in a forked child, so its parts must not be dropped there.
        if !self.owner.is_current() {
            std::mem::forget(self.inner.clone());
        }
    }
}

/// Returns all values, or the first error together with the number of failures.
fn all_or_error<K: Ord, T>(py: Python<'_>, outcomes: ItemResults<K, T>) -> PyResult<BTreeMap<K, T>> {
    let count = outcomes.len();
    let mut done = BTreeMap::new();
    let mut failed: Vec<ClientError> = Vec::new();
    for (key, outcome) in outcomes {
        match outcome {
            Ok(value) => drop(done.insert(key, value)),
            Err(error) => failed.push(error),
        }
    }
    match failed.len() {
        0 => Ok(done),
        1 if count == 1 => Err(failed.remove(0).into_py_err(py)),
        errors => {
            let first = &failed[0];
            let message = format!("{errors} of {count} failed, the first error: {first}");
            let message = hints::with_hint(&message, hints::of_client(first).as_deref());
            let code = first.code().map(|code| code.name());
            Err(ExceptionClass::of_rejection(first).error(
                py,
                &message,
                code,
                first.retriable(),
                first.fatal(),
            ))
        }
    }
}

fn only<K, T>(py: Python<'_>, outcomes: BTreeMap<K, T>) -> PyResult<T> {
    let answer = outcomes.into_values().next();
    answer.ok_or_else(|| {
        ExceptionClass::Broker.error(py, "the broker returned an empty response", None, false, false)
    })
}

fn node<'py>(py: Python<'py>, node: &Node) -> PyResult<Bound<'py, PyAny>> {
    make(py, "Node", (node.id, &node.host, node.port, node.rack.as_deref()))
}

fn partition_description<'py>(py: Python<'py>, of: PartitionMetadata) -> PyResult<Bound<'py, PyAny>> {
    make(py, "PartitionDescription", (of.partition, of.leader, of.leader_epoch, of.replicas, of.isr))
}

fn topic_description(py: Python<'_>, topic: TopicDescription) -> PyResult<Bound<'_, PyAny>> {
    let partitions = topic.partitions.into_iter().map(|partition| partition_description(py, partition));
    let partitions = partitions.collect::<PyResult<Vec<_>>>()?;
    make(py, "TopicDescription", (topic.name, topic.topic_id.to_string(), topic.internal, partitions))
}

fn group_description(py: Python<'_>, group: GroupDescription) -> PyResult<Bound<'_, PyAny>> {
    let mut members = Vec::new();
    for member in group.members {
        let assignment = member.assignment.iter().map(|partition| tuples::topic_partition(py, partition));
        let assignment = assignment.collect::<PyResult<Vec<_>>>()?;
        let fields =
            (member.member_id, member.group_instance_id, member.client_id, member.client_host, assignment);
        members.push(make(py, "MemberDescription", fields)?);
    }
    make(py, "GroupDescription", (group.group_id, group.state, group.protocol_type, group.protocol, members))
}

pub(crate) fn one_or_many(names: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    if let Ok(one) = names.cast::<PyString>() {
        return Ok(vec![one.to_str()?.to_owned()]);
    }
    names.extract().map_err(|_| misuse(names.py(), "expected a str or a list of str"))
}
