//! `Admin`: topics, settings, groups, offsets, users, ACLs, quotas and features.

pub(crate) mod access;
pub(crate) mod settings;

use std::collections::BTreeMap;

use headwater_client::admin::{
    AclFilter, ConfigChange, ConfigResource, GroupDescription, ItemResults, MemberName, NewPartitions,
    NewTopic, OffsetSpec, QuotaChanges, QuotaEntity, ScramMechanism, ScramPassword, TopicDescription,
    check_user_name,
};
use headwater_client::{AdminConfig, ClientError, Node, OffsetAndMetadata, PartitionMetadata};
use headwater_error::Explain;
use headwater_macros::from_stub;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple};

use crate::admin::settings::{config_value, read_changes};
use crate::broker::Broker;
use crate::call::{Client, Outcome, Style, call};
use crate::convert::client_settings::{ClientSettings, merged, warn};
use crate::convert::cluster;
use crate::convert::config::text_map;
use crate::convert::duration::Timeout;
use crate::convert::offset_spec::read_offset_spec;
use crate::convert::tuples::{self, by_partition, make, read_partition, read_partitions};
use crate::errors::{ExceptionClass, IntoPyErr, choice, misuse};
use crate::hints;
use crate::mistakes;
use crate::runtime::{OwnerProcess, env};

/// The offset with which `delete_records` deletes all records of a partition.
const HIGH_WATERMARK: i64 = -1;

/// Administers a cluster.
#[from_stub]
#[pyclass(frozen, module = "headwater")]
pub(crate) struct Admin {
    inner: headwater_client::Admin,
    cluster: Py<PyAny>,
    style: Style,
    owner: OwnerProcess,
}

#[from_stub]
#[pymethods]
impl Admin {
    #[new]
    #[pyo3(signature = (cluster=None, *extra, config=None, **settings))]
    fn new(
        cluster: Option<&Bound<'_, PyAny>>,
        extra: &Bound<'_, PyTuple>,
        config: Option<&Bound<'_, PyAny>>,
        settings: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let py = extra.py();
        let cluster = mistakes::check_client(&py.get_type::<Self>(), cluster, None, extra, settings)?;
        let config = Some(&merged(py, config, settings)?);
        let settings = ClientSettings::read(cluster, config, &AdminConfig::keys())?.parse(py, &[])?;
        let inner = headwater_client::Admin::new(env()?, cluster::bootstrap(cluster)?, settings)
            .map_err(|error| error.into_py_err(py))?;
        warn(py, inner.client().warnings())?;
        Ok(Self {
            style: Style::new(inner.client()),
            inner,
            cluster: cluster.clone().unbind(),
            owner: OwnerProcess::current(),
        })
    }

    #[pyo3(signature = (
        topic, *extra, partitions=None, replication_factor=None, assignment=None, topic_config=None,
        exist_ok=false, validate_only=false, **unknown
    ))]
    #[expect(clippy::too_many_arguments, reason = "the options of a topic")]
    fn create_topic(
        slf: &Bound<'_, Self>,

        topic: String,
        extra: &Bound<'_, PyTuple>,
        partitions: Option<i32>,
        replication_factor: Option<i16>,
        assignment: Option<BTreeMap<i32, Vec<i32>>>,
        topic_config: Option<&Bound<'_, PyDict>>,
        exist_ok: bool,
        validate_only: bool,
        unknown: Option<&Bound<'_, PyDict>>,
    ) -> Outcome {
        mistakes::check_arguments(&slf.get_type().getattr("create_topic")?, 2, extra, unknown)?;
        let topic = NewTopic {
            name: topic,
            partitions,
            replication_factor,
            assignment: assignment.unwrap_or_default(),
            configs: text_map(topic_config)?,
        };
        call(slf, async move |py, this| {
            let mut created = this.style.wait(py, this.inner.create_topics(&[topic], validate_only)).await?;
            if exist_ok {
                created.retain(|_, outcome| !outcome.as_ref().is_err_and(ClientError::is_existing_topic));
            }
            all_or_error(py, created).map(|_| ())
        })
    }

    fn delete_topics(slf: &Bound<'_, Self>, topics: &Bound<'_, PyAny>) -> Outcome {
        let names = one_or_many(topics)?;
        call(slf, async move |py, this| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let outcomes = this.style.wait(py, this.inner.delete_topics(&names)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    #[pyo3(signature = (*, internal=false))]
    fn list_topics(slf: &Bound<'_, Self>, internal: bool) -> Outcome {
        call(slf, async move |py, this| {
            let topics = this.style.wait(py, this.inner.list_topics(internal)).await?;
            Ok(topics.into_iter().map(|topic| topic.name).collect::<Vec<_>>())
        })
    }

    fn describe_topic(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.describe_topics(&[&topic])).await?;
            topic_description(py, only(py, all_or_error(py, outcomes)?)?)
        })
    }

    #[pyo3(signature = (topic, count, *, assignment=None, validate_only=false))]
    fn create_partitions(
        slf: &Bound<'_, Self>,

        topic: String,
        count: i32,
        assignment: Option<Vec<Vec<i32>>>,
        validate_only: bool,
    ) -> Outcome {
        let additions = BTreeMap::from([(topic, NewPartitions { count, assignment })]);
        call(slf, async move |py, this| {
            let outcomes =
                this.style.wait(py, this.inner.create_partitions(&additions, validate_only)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    fn delete_records(slf: &Bound<'_, Self>, records: &Bound<'_, PyAny>) -> Outcome {
        let topic = records.extract::<String>().ok();
        let mut before = BTreeMap::new();
        if let Ok(offsets) = records.cast::<PyDict>() {
            for (partition, offset) in offsets {
                before.insert(read_partition(&partition)?, offset.extract()?);
            }
        } else if topic.is_none() {
            let message =
                format!("delete_records expects a topic, or a dict of offsets by partition, got {records:?}");
            return Err(misuse(slf.py(), &message));
        }
        call(slf, async move |py, this| {
            if let Some(topic) = topic {
                let described = this.style.wait(py, this.inner.describe_topics(&[&topic])).await?;
                for one in only(py, all_or_error(py, described)?)?.partitions {
                    before.insert(TopicPartition::new(topic.as_str(), one.partition), HIGH_WATERMARK);
                }
            }
            let outcomes = this.style.wait(py, this.inner.delete_records(&before)).await?;
            let starts = all_or_error(py, outcomes)?;
            by_partition(py, starts, |start| Ok(start.into_pyobject(py)?.into_any()))
        })
    }

    fn describe_topic_config(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        call(slf, async move |py, this| this.describe(py, ConfigResource::Topic(topic)).await)
    }

    #[pyo3(signature = (node=None))]
    fn describe_broker_config(slf: &Bound<'_, Self>, node: Option<i32>) -> Outcome {
        call(slf, async move |py, this| {
            let node = match node {
                Some(node) => node,
                None => this.style.wait(py, this.inner.describe_cluster()).await?.controller_id,
            };
            this.describe(py, ConfigResource::Broker(Some(node))).await
        })
    }

    fn describe_group_config(slf: &Bound<'_, Self>, group: String) -> Outcome {
        call(slf, async move |py, this| this.describe(py, ConfigResource::Group(group)).await)
    }

    #[pyo3(signature = (topic, changes=None, *, append=None, subtract=None, validate_only=false))]
    fn alter_topic_config(
        slf: &Bound<'_, Self>,

        topic: String,
        changes: Option<&Bound<'_, PyDict>>,
        append: Option<&Bound<'_, PyDict>>,
        subtract: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> Outcome {
        let changes = read_changes(changes, append, subtract)?;
        call(slf, async move |py, this| {
            this.alter(py, ConfigResource::Topic(topic), changes, validate_only).await
        })
    }

    #[pyo3(signature = (changes=None, *, node=None, append=None, subtract=None, validate_only=false))]
    fn alter_broker_config(
        slf: &Bound<'_, Self>,

        changes: Option<&Bound<'_, PyDict>>,
        node: Option<i32>,
        append: Option<&Bound<'_, PyDict>>,
        subtract: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> Outcome {
        let changes = read_changes(changes, append, subtract)?;
        call(slf, async move |py, this| {
            this.alter(py, ConfigResource::Broker(node), changes, validate_only).await
        })
    }

    #[pyo3(signature = (group, changes=None, *, append=None, subtract=None, validate_only=false))]
    fn alter_group_config(
        slf: &Bound<'_, Self>,

        group: String,
        changes: Option<&Bound<'_, PyDict>>,
        append: Option<&Bound<'_, PyDict>>,
        subtract: Option<&Bound<'_, PyDict>>,
        validate_only: bool,
    ) -> Outcome {
        let changes = read_changes(changes, append, subtract)?;
        call(slf, async move |py, this| {
            this.alter(py, ConfigResource::Group(group), changes, validate_only).await
        })
    }

    fn describe_cluster(slf: &Bound<'_, Self>) -> Outcome {
        // The result shows the address, so the port must be open.
        if let Ok(broker) = slf.get().cluster.bind(slf.py()).cast::<Broker>() {
            broker.get().bootstrap_servers(slf.py())?;
        }
        call(slf, async move |py, this| {
            let cluster = this.style.wait(py, this.inner.describe_cluster()).await?;
            let nodes = cluster.nodes.iter().map(|found| node(py, found)).collect::<PyResult<Vec<_>>>()?;
            make(py, "ClusterDescription", (cluster.cluster_id, cluster.controller_id, nodes))
        })
    }

    fn list_groups(slf: &Bound<'_, Self>) -> Outcome {
        call(slf, async move |py, this| {
            let groups = this.style.wait(py, this.inner.list_groups()).await?;
            let mut listings = Vec::new();
            for group in groups {
                let fields = (group.group_id, group.protocol_type, group.state, group.group_type);
                listings.push(make(py, "GroupListing", fields)?);
            }
            make(py, "GroupListings", (listings,))
        })
    }

    fn lag(slf: &Bound<'_, Self>, group: String) -> Outcome {
        call(slf, async move |py, this| {
            let (group, _) = this.style.wait(py, this.inner.group_lag(&group)).await?;
            let mut rows = Vec::new();
            for (TopicPartition { topic, partition }, row) in &group.partitions {
                let fields =
                    (&**topic, *partition, row.committed, row.end(), row.lag(), row.member.as_deref());
                rows.push(make(py, "PartitionLag", fields)?);
            }
            let total = group.total();
            let given_up = group.given_up().map(|counts| {
                make(py, "GivenUpCounts", (counts.dead_letters, counts.dropped, counts.removed))
            });
            let lag = make(py, "GroupLag", (&group.id, group.state(), rows, total.lag, total.is_exact))?;
            lag.setattr("given_up", given_up.transpose()?)?;
            Ok(lag)
        })
    }

    fn redrive(slf: &Bound<'_, Self>, group: String) -> Outcome {
        call(slf, async move |py, this| {
            let outcome = this.style.wait(py, this.inner.redrive(&group)).await?;
            make(py, "RedriveResult", (outcome.records, outcome.missing, outcome.remaining))
        })
    }

    fn describe_group(slf: &Bound<'_, Self>, group: String) -> Outcome {
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.describe_groups(&[&group])).await?;
            group_description(py, only(py, all_or_error(py, outcomes)?)?)
        })
    }

    fn delete_groups(slf: &Bound<'_, Self>, groups: &Bound<'_, PyAny>) -> Outcome {
        let groups = one_or_many(groups)?;
        call(slf, async move |py, this| {
            let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
            let outcomes = this.style.wait(py, this.inner.delete_groups(&groups)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    #[pyo3(signature = (group, members=None, *, instances=None, reason="removed by an administrator"))]
    fn remove_group_members(
        slf: &Bound<'_, Self>,

        group: String,
        members: Option<&Bound<'_, PyAny>>,
        instances: Option<&Bound<'_, PyAny>>,
        reason: &str,
    ) -> Outcome {
        let reason = reason.to_owned();
        let mut names = Vec::new();
        if let Some(members) = members {
            names.extend(one_or_many(members)?.into_iter().map(MemberName::Id));
        }
        if let Some(instances) = instances {
            names.extend(one_or_many(instances)?.into_iter().map(MemberName::Instance));
        }
        if names.is_empty() {
            return Err(misuse(slf.py(), "remove_group_members expects members or instances"));
        }
        call(slf, async move |py, this| {
            let outcomes =
                this.style.wait(py, this.inner.remove_group_members(&group, &names, &reason)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    #[pyo3(signature = (group, partitions=None))]
    fn list_group_offsets(
        slf: &Bound<'_, Self>,

        group: String,
        partitions: Option<&Bound<'_, PyAny>>,
    ) -> Outcome {
        let partitions = partitions.map(read_partitions).transpose()?;
        call(slf, async move |py, this| {
            let offsets =
                this.style.wait(py, this.inner.list_group_offsets(&group, partitions.as_deref())).await?;
            by_partition(py, offsets, |offset| match offset {
                Some(offset) => tuples::offset_and_metadata(py, &offset),
                None => Ok(py.None().into_bound(py)),
            })
        })
    }

    fn alter_group_offsets(slf: &Bound<'_, Self>, group: String, offsets: &Bound<'_, PyDict>) -> Outcome {
        let offsets: BTreeMap<TopicPartition, OffsetAndMetadata> = tuples::read_offsets(offsets)?;
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.alter_group_offsets(&group, &offsets)).await?;
            let is_busy = |outcome: &Result<(), ClientError>| {
                let code = outcome.as_ref().err().and_then(ClientError::code);
                code == Some(ErrorCode::UnknownMemberId)
            };
            if outcomes.values().any(is_busy) {
                let message = format!("group {group} has members, which own its offsets")
                    .with_hint("close its consumers first (Admin.describe_group() shows them)");
                return Err(ExceptionClass::Broker.error(
                    py,
                    &message,
                    Some("UNKNOWN_MEMBER_ID"),
                    false,
                    false,
                ));
            }
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    fn delete_group_offsets(slf: &Bound<'_, Self>, group: String, partitions: &Bound<'_, PyAny>) -> Outcome {
        let partitions = read_partitions(partitions)?;
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.delete_group_offsets(&group, &partitions)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    #[pyo3(signature = (partitions, *, at=None, isolation_level="read_uncommitted", timeout=None))]
    fn list_offsets(
        slf: &Bound<'_, Self>,

        partitions: &Bound<'_, PyAny>,
        at: Option<&Bound<'_, PyAny>>,
        isolation_level: &str,
        timeout: Option<Timeout>,
    ) -> Outcome {
        let isolation = choice(slf.py(), "isolation_level", isolation_level)?;
        let spec = match at {
            Some(at) => read_offset_spec("at", at)?,
            None => OffsetSpec::Latest,
        };
        let specs = read_partitions(partitions)?.into_iter().map(|partition| (partition, spec)).collect();
        call(slf, async move |py, this| {
            let limited = timeout.map(|Timeout(limit)| this.inner.within(limit));
            let admin = limited.as_ref().unwrap_or(&this.inner);
            let outcomes = this.style.wait(py, admin.list_offsets(&specs, isolation)).await?;
            let offsets = all_or_error(py, outcomes)?;
            by_partition(py, offsets, |found| {
                Ok(found.map(|found| found.offset).into_pyobject(py)?.into_any())
            })
        })
    }

    fn create_acls(slf: &Bound<'_, Self>, acls: &Bound<'_, PyAny>) -> Outcome {
        let acls = access::read_each(acls, access::read_acl)?;
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.create_checked_acls(&acls)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    #[pyo3(signature = (matching=None))]
    fn describe_acls(slf: &Bound<'_, Self>, matching: Option<&Bound<'_, PyAny>>) -> Outcome {
        let filter = match matching {
            Some(matching) => access::read_acl_filter(matching)?,
            None => AclFilter::default(),
        };
        call(slf, async move |py, this| {
            access::acls(py, this.style.wait(py, this.inner.describe_acls(&filter)).await?)
        })
    }

    fn delete_acls(slf: &Bound<'_, Self>, matching: &Bound<'_, PyAny>) -> Outcome {
        let filters = access::read_each(matching, access::read_acl_filter)?;
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.delete_acls(&filters)).await?;
            let deleted = all_or_error(py, outcomes.into_iter().enumerate().collect())?;
            access::acls(py, deleted.into_values().flatten().collect())
        })
    }

    #[pyo3(signature = (users=None))]
    fn describe_scram_credentials(slf: &Bound<'_, Self>, users: Option<&Bound<'_, PyAny>>) -> Outcome {
        let users = users.map(one_or_many).transpose()?;
        call(slf, async move |py, this| {
            let users: Option<Vec<&str>> =
                users.as_ref().map(|users| users.iter().map(String::as_str).collect());
            let outcomes =
                this.style.wait(py, this.inner.describe_scram_credentials(users.as_deref())).await?;
            let found = all_or_error(py, outcomes)?;
            let named = |(mechanism, iterations): (ScramMechanism, i32)| (mechanism.name(), iterations);
            Ok(found
                .into_iter()
                .map(|(user, found)| (user, found.into_iter().map(named).collect()))
                .collect::<BTreeMap<_, BTreeMap<_, _>>>())
        })
    }

    #[pyo3(signature = (user, password, *, mechanisms=None, iterations=4096, salt=None))]
    fn set_scram_credentials(
        slf: &Bound<'_, Self>,

        user: String,
        password: &Bound<'_, PyAny>,
        mechanisms: Option<&Bound<'_, PyAny>>,
        iterations: u32,
        salt: Option<Vec<u8>>,
    ) -> Outcome {
        check_user_name(&user).map_err(|why| misuse(slf.py(), &why))?;
        let password = ScramPassword { password: access::read_password(password)?, iterations, salt };
        let mechanisms = match mechanisms {
            Some(names) => access::read_mechanisms(names)?,
            None => ScramMechanism::ALL.into(),
        };
        let changes = mechanisms.into_iter().map(|mechanism| (mechanism, Some(password.clone()))).collect();
        call(slf, async move |py, this| {
            this.style.wait(py, this.inner.alter_scram_credentials(&user, &changes)).await
        })
    }

    #[pyo3(signature = (user, *, mechanisms=None))]
    fn delete_scram_credentials(
        slf: &Bound<'_, Self>,

        user: String,
        mechanisms: Option<&Bound<'_, PyAny>>,
    ) -> Outcome {
        let mechanisms = mechanisms.map(access::read_mechanisms).transpose()?;
        call(slf, async move |py, this| {
            let mechanisms = match mechanisms {
                Some(mechanisms) => mechanisms,
                None => {
                    let outcomes =
                        this.style.wait(py, this.inner.describe_scram_credentials(Some(&[&user]))).await?;
                    only(py, all_or_error(py, outcomes)?)?.into_keys().collect()
                }
            };
            let changes = mechanisms.into_iter().map(|mechanism| (mechanism, None)).collect();
            this.style.wait(py, this.inner.alter_scram_credentials(&user, &changes)).await
        })
    }

    #[pyo3(signature = (entity=None))]
    fn describe_client_quotas(slf: &Bound<'_, Self>, entity: Option<&Bound<'_, PyAny>>) -> Outcome {
        let filter = match entity {
            Some(entity) => access::read_entity(entity)?,
            None => QuotaEntity::default(),
        };
        call(slf, async move |py, this| {
            let found = this.style.wait(py, this.inner.describe_client_quotas(&filter)).await?;
            found
                .into_iter()
                .map(|(entity, quotas)| make(py, "ClientQuotas", (entity.0, quotas)))
                .collect::<PyResult<Vec<_>>>()
        })
    }

    #[pyo3(signature = (entity, changes, *, validate_only=false))]
    fn alter_client_quotas(
        slf: &Bound<'_, Self>,

        entity: &Bound<'_, PyAny>,
        changes: QuotaChanges,
        validate_only: bool,
    ) -> Outcome {
        let entity = access::read_entity(entity)?;
        entity.check(&changes).map_err(|why| misuse(slf.py(), &why))?;
        let changes = BTreeMap::from([(entity, changes)]);
        call(slf, async move |py, this| {
            let outcomes =
                this.style.wait(py, this.inner.alter_client_quotas(&changes, validate_only)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    #[pyo3(signature = (node=None))]
    fn describe_features(slf: &Bound<'_, Self>, node: Option<i32>) -> Outcome {
        call(slf, async move |py, this| {
            access::features(py, this.style.wait(py, this.inner.describe_features(node)).await?)
        })
    }

    fn _origins(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        call(slf, async move |py, this| {
            let origins = this.style.wait(py, this.inner.origins(&topic)).await?.into_iter();
            Ok(Vec::from_iter(origins.map(|one| (one.topic_id.to_string(), one.ends, one.is_planned))))
        })
    }

    /// Returns the time of the exact recovery point at which a copy was promoted, if it was.
    fn _recovered_at(slf: &Bound<'_, Self>, topic: String) -> Outcome {
        call(slf, async move |py, this| {
            let found =
                this.style.wait(py, this.inner.describe_mirrors(Some(&[&topic]))).await?.remove(&topic);
            Ok(found
                .filter(|one| one.mirror.is_exact())
                .and_then(|one| Some(one.mirror.recovery_point?.time_ms)))
        })
    }

    #[pyo3(signature = (levels, *, downgrade=None, validate_only=false))]
    fn update_features(
        slf: &Bound<'_, Self>,

        levels: BTreeMap<String, i16>,
        downgrade: Option<&str>,
        validate_only: bool,
    ) -> Outcome {
        let kind = access::read_upgrade_type(slf.py(), downgrade)?;
        let levels = levels.into_iter().map(|(name, level)| (name, (level, kind))).collect();
        call(slf, async move |py, this| {
            let outcomes = this.style.wait(py, this.inner.update_features(&levels, validate_only)).await?;
            all_or_error(py, outcomes).map(|_| ())
        })
    }

    fn close(&self) {
        self.inner.close();
    }

    fn _use_asyncio(&self) {
        self.style.use_asyncio();
    }

    fn __enter__(slf: Bound<'_, Self>) -> Bound<'_, Self> {
        slf
    }

    #[pyo3(signature = (_kind=None, _error=None, _traceback=None))]
    fn __exit__(&self, _kind: Option<Py<PyAny>>, _error: Option<Py<PyAny>>, _traceback: Option<Py<PyAny>>) {
        self.inner.close();
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("Admin({})", self.cluster.bind(py).repr()?))
    }
}

impl Admin {
    async fn alter(
        &self,
        py: Python<'_>,
        resource: ConfigResource,
        changes: Vec<ConfigChange>,
        validate_only: bool,
    ) -> PyResult<()> {
        self.style.wait(py, self.inner.alter_configs_checked(resource, changes, validate_only)).await
    }

    async fn describe<'py>(&self, py: Python<'py>, resource: ConfigResource) -> PyResult<Bound<'py, PyDict>> {
        let outcomes = self.style.wait(py, self.inner.describe_configs(&[resource])).await?;
        let described = all_or_error(py, outcomes)?;
        let values = PyDict::new(py);
        for entry in only(py, described)? {
            let name = entry.name.clone();
            values.set_item(name, config_value(py, entry)?)?;
        }
        Ok(values)
    }
}

impl Client for Admin {
    fn style(&self) -> PyResult<&Style> {
        self.owner.check("Admin").map(|()| &self.style)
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
            Ok(value) => {
                done.insert(key, value);
            }
            Err(error) => failed.push(error),
        }
    }
    match failed.len() {
        0 => Ok(done),
        1 if count == 1 => Err(failed.remove(0).into_py_err(py)),
        errors => {
            let first = &failed[0];
            let message =
                hints::of_client(first).context(&format!("{errors} of {count} failed, the first error"));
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
    make(py, "NodeDescription", (node.id, &node.host, node.port, node.rack.as_deref()))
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
    let list = |partitions: &[TopicPartition]| {
        partitions
            .iter()
            .map(|partition| tuples::topic_partition(py, partition))
            .collect::<PyResult<Vec<_>>>()
    };
    let mut members = Vec::new();
    for member in group.members {
        let fields = (
            member.member_id,
            member.group_instance_id,
            member.client_id,
            member.client_host,
            list(&member.assignment)?,
            member.member_type.name(),
            member.epoch,
            member.target_assignment.as_deref().map(list).transpose()?,
        );
        members.push(make(py, "MemberDescription", fields)?);
    }
    let GroupDescription { group_id, state, protocol_type, protocol, group_type, epoch, .. } = group;
    make(
        py,
        "GroupDescription",
        (group_id, state, protocol_type, protocol, members, group_type.name(), epoch),
    )
}

pub(crate) fn one_or_many(names: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    if let Ok(one) = names.cast::<PyString>() {
        return Ok(vec![one.to_str()?.to_owned()]);
    }
    names.extract().map_err(|_| misuse(names.py(), "expected a str or a list of str"))
}
