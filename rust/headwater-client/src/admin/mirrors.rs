//! Creates, fills, describes and promotes mirrors. Every call is safe to repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_macros::boxed;
use headwater_mirror::Origin;
use headwater_protocol::Str;
use headwater_protocol::messages::alter_mirror::AlterMirrorRequest;
use headwater_protocol::messages::append_to_mirrors::{
    AppendToMirrorsRequest, MirrorAppend, MirrorAppendResult,
};
use headwater_protocol::messages::describe_mirrors::{DescribeMirrorsRequest, DescribedMirror};
use headwater_protocol::messages::take_recovery_point::TakeRecoveryPointRequest;
use headwater_record::{TopicPartition, Uuid};

use super::{Admin, ItemResults, NewTopic};
use crate::backoff::Backoff;
use crate::client::Destination;
use crate::error::ClientError;
use crate::leaders;
use crate::mirror::{
    Append, Appended, Change, LogStatus, Mirror, MirrorDescription, MirrorState, PointTopics, Start,
};
use crate::net::Lane;

/// How long a description waits for the leaders. It is needed most when one of them hangs.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

impl Admin {
    /// Returns whether the cluster supports mirrors.
    #[boxed]
    pub async fn has_mirrors(&self) -> Result<bool, ClientError> {
        let connect = || self.client.connection(&Destination::Any, Lane::General);
        let connection = self.client.retrying(self.limit(), &|| "connecting".to_owned(), connect).await?;
        Ok(connection.version_of::<AlterMirrorRequest>(0).is_ok())
    }

    /// Creates `topic` as a mirror. If it already is one of the same source, replaces its copier and adds the missing
    /// partitions. Any other topic with this name causes TOPIC_ALREADY_EXISTS.
    #[boxed]
    pub async fn start_mirror(&self, topic: &NewTopic, start: Start) -> Result<Mirror, ClientError> {
        let partitions = match topic.partitions {
            Some(partitions) if topic.assignment.is_empty() => partitions,
            _ => {
                let problem = "a mirror needs a number of partitions, and no assignment";
                return Err(ClientError::Misuse(problem.into()));
            }
        };
        let change = Change::Start {
            start,
            copier: Uuid::random(|bytes| bytes.fill_with(|| self.client.env().random_u64() as u8)),
            partitions,
            replication_factor: topic.replication_factor.unwrap_or(-1),
            configs: topic.configs.clone(),
        };
        self.alter_mirror(&named(&topic.name), change).await
    }

    /// Changes a mirror and returns its new state. Fails with PRODUCER_FENCED if it has another copier by now, or was
    /// promoted.
    #[boxed]
    pub async fn alter_mirror(&self, mirror: &Mirror, change: Change) -> Result<Mirror, ClientError> {
        decode(&self.send_change(mirror, change).await?)
    }

    async fn send_change(&self, mirror: &Mirror, change: Change) -> Result<bytes::Bytes, ClientError> {
        let request = AlterMirrorRequest {
            topic: Str::from(&mirror.topic),
            topic_id: mirror.topic_id,
            generation: mirror.generation,
            change: headwater_mirror::encode(&change).into(),
        };
        let attempt = || async {
            let answer = self.client.send(&Destination::Controller, request.clone()).await?;
            let subject = || format!("topic {}", mirror.topic);
            ClientError::check_with(answer.error_code, answer.error_message.as_deref(), subject)?;
            Ok(answer.mirror)
        };
        let operation = || format!("changing the mirror {}", mirror.topic);
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Returns log ends and group offsets that split no transaction, and the groups that the user may not describe.
    /// Makes one attempt, which fails with OFFSET_NOT_AVAILABLE if a leader is changing, missing or slow.
    #[boxed]
    pub async fn take_recovery_point(
        &self,
        topics: &[&str],
        groups: &[&str],
    ) -> Result<(PointTopics, Vec<String>), ClientError> {
        let topics = topics.iter().map(|name| Str::from(*name)).collect();
        let groups = groups.iter().map(|name| Str::from(*name)).collect();
        // Any node could answer, but two nodes would end each other's pauses.
        let answer =
            self.client.send(&Destination::Controller, TakeRecoveryPointRequest { topics, groups }).await?;
        ClientError::check_with(answer.error_code, answer.error_message.as_deref(), || {
            "recovery point".into()
        })?;
        let mut found = PointTopics::new();
        for topic in answer.topics {
            found.insert(topic.name.to_string(), (topic.topic_id, decode(&topic.point)?));
        }
        Ok((found, answer.denied_groups.iter().map(Str::to_string).collect()))
    }

    /// Appends copied batches with one request for each leader, and waits until they are committed.
    #[boxed]
    pub async fn append_to_mirrors(
        &self,
        appends: &BTreeMap<TopicPartition, Append>,
    ) -> Result<ItemResults<TopicPartition, Appended>, ClientError> {
        let names = appends.keys().map(|name| (name.clone(), 0)).collect();
        let ask = |leader, led| self.append_to_mirrors_at(leader, led, appends);
        leaders::ask_each(&self.client, &names, self.limit(), "copying to", ask).await
    }

    async fn append_to_mirrors_at(
        &self,
        leader: i32,
        led: Vec<(TopicPartition, i64)>,
        appends: &BTreeMap<TopicPartition, Append>,
    ) -> ItemResults<TopicPartition, Appended> {
        let partitions = led.iter().map(|(name, _)| requested(name.partition, &appends[name])).collect();
        // The leader must answer before the request times out here.
        let request = AppendToMirrorsRequest { timeout_ms: self.request_timeout_ms() / 2, partitions };
        let answer = self.client.send(&Destination::Node(leader), request).await;
        let names = led.into_iter().map(|(name, _)| name);
        match answer {
            Ok(answer) => names
                .zip(&answer.results)
                .map(|(name, result)| (name.clone(), appended(&name, result)))
                .collect(),
            Err(error) => names.map(|name| (name, Err(error.clone()))).collect(),
        }
    }

    /// Describes those of `topics` (`None`: all) that are mirrors, were promoted, or are read-only. The result is empty
    /// if the cluster does not support mirrors.
    #[boxed]
    pub async fn describe_mirrors(
        &self,
        topics: Option<&[&str]>,
    ) -> Result<BTreeMap<String, MirrorDescription>, ClientError> {
        let topics: Option<Vec<Str>> =
            topics.map(|names| names.iter().map(|name| Str::from(*name)).collect());
        let attempt = || self.describe_mirrors_once(&topics);
        match self.client.retrying(self.limit(), &|| "describing mirrors".to_owned(), attempt).await {
            Err(ClientError::Unsupported { .. }) => Ok(BTreeMap::new()),
            outcome => outcome,
        }
    }

    /// Returns the topics whose records `topic` has at the same offsets, nearest first. The result is empty if it is not
    /// a copy, or if the cluster does not support mirrors.
    #[boxed]
    pub async fn origins(&self, topic: &str) -> Result<Vec<Origin>, ClientError> {
        let described = self.describe_mirrors(Some(&[topic])).await?;
        Ok(described.get(topic).map(MirrorDescription::origins).unwrap_or_default())
    }

    async fn describe_mirrors_once(
        &self,
        topics: &Option<Vec<Str>>,
    ) -> Result<BTreeMap<String, MirrorDescription>, ClientError> {
        let request = |only_logs| DescribeMirrorsRequest { topics: topics.clone(), only_logs };
        let mut described = BTreeMap::new();
        // The controller has the newest metadata, but a description must also work while it is down.
        let newest = self.client.send(&Destination::Controller, request(false));
        let answer = match tokio::time::timeout(LEADER_WAIT_MAX.min(self.limit() / 4), newest).await {
            Ok(Ok(answer)) => answer,
            _ => self.client.call_any(0, |_| request(false)).await?.body,
        };
        for found in answer.mirrors {
            let mirror: Mirror = decode(&found.mirror)?;
            let mut description = MirrorDescription { logs: vec![None; mirror.partitions.len()], mirror };
            add_logs(&mut description, &found);
            described.insert(found.topic.to_string(), description);
        }
        if described.values().any(|description| description.logs.contains(&None)) {
            for found in self.ask_all_brokers(&request(true)).await? {
                if let Some(description) = described.get_mut(&*found.topic) {
                    add_logs(description, &found);
                }
            }
        }
        Ok(described)
    }

    /// Waits until a mirror is writable after [`Change::Promote`]. Returns it with the
    /// [`Promotion`](crate::mirror::Promotion) of each partition. After a timeout, the cluster still completes it.
    #[boxed]
    pub async fn wait_for_promotion(&self, topic: &str) -> Result<Mirror, ClientError> {
        let waiting = format!("promoting {topic}, which needs enough replicas of each partition,");
        let is_done = |found: &MirrorDescription| {
            found.mirror.state == MirrorState::Promoted && !found.logs.contains(&None)
        };
        Ok(self.wait_for_mirror(topic, waiting, is_done).await?.mirror)
    }

    /// Makes a topic read-only, waits until its transactions have ended, and returns the final end of each partition.
    /// After a timeout, the topic stays read-only.
    #[boxed]
    pub async fn make_read_only(&self, topic: &str) -> Result<Vec<i64>, ClientError> {
        self.send_change(&named(topic), Change::MakeReadOnly).await?;
        let waiting = format!("waiting for the open transactions and the replicas of {topic}");
        let is_done = |found: &MirrorDescription| {
            found.mirror.state == MirrorState::ReadOnly
                && found.logs.iter().all(|log| log.is_some_and(|log| log.last_stable == log.end))
        };
        let found = self.wait_for_mirror(topic, waiting, is_done).await?;
        Ok(found.logs.iter().flatten().map(|log| log.end).collect())
    }

    /// Undoes [`make_read_only`](Self::make_read_only).
    #[boxed]
    pub async fn make_writable(&self, topic: &str) -> Result<(), ClientError> {
        self.send_change(&named(topic), Change::MakeWritable).await?;
        // Producers do not retry a write to a read-only topic, so wait until all brokers know the change. A broker
        // that does not answer is ignored, because it cannot reject a write either.
        let request = DescribeMirrorsRequest { topics: Some(vec![topic.into()]), only_logs: true };
        let operation = || format!("making {topic} writable");
        let attempt = || async {
            let found = self.ask_all_brokers(&request).await?;
            if found.iter().any(|found| &*found.state == MirrorState::ReadOnly.name()) {
                return Err(ClientError::TimedOut { operation: operation(), after: self.limit() });
            }
            Ok(())
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }

    /// Returns the answers that arrive in time.
    async fn ask_all_brokers(
        &self,
        request: &DescribeMirrorsRequest,
    ) -> Result<Vec<DescribedMirror>, ClientError> {
        let cluster = self.client.refresh_metadata(&[], self.limit()).await?;
        let wait = LEADER_WAIT_MAX.min(self.limit() / 2);
        let mut calls = Vec::new();
        for node in cluster.nodes.keys() {
            let to = Destination::Node(*node);
            calls.push(tokio::time::timeout(
                wait,
                async move { self.client.send(&to, request.clone()).await },
            ));
        }
        let mut mirrors = Vec::new();
        for outcome in join_all(calls).await {
            if let Ok(Ok(answer)) = outcome {
                mirrors.extend(answer.mirrors);
            }
        }
        Ok(mirrors)
    }

    async fn wait_for_mirror(
        &self,
        topic: &str,
        operation: String,
        is_done: fn(&MirrorDescription) -> bool,
    ) -> Result<MirrorDescription, ClientError> {
        let topics = Some(vec![Str::from(topic)]);
        let after = self.limit();
        let attempt = || async {
            let found = self.describe_mirrors_once(&topics).await?.remove(topic);
            found.filter(is_done).ok_or_else(|| ClientError::TimedOut { operation: operation.clone(), after })
        };
        self.client.retrying_after(Backoff::new(5, 500), after, &|| operation.clone(), attempt).await
    }
}

fn named(topic: &str) -> Mirror {
    Mirror { topic: topic.to_owned(), ..Mirror::default() }
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, ClientError> {
    headwater_mirror::decode(bytes).ok_or_else(|| ClientError::Malformed {
        node: "the controller".into(),
        api: "AlterMirror, DescribeMirrors or TakeRecoveryPoint",
        reason: "the state of the mirror cannot be decoded".into(),
    })
}

fn requested(partition: i32, append: &Append) -> MirrorAppend {
    let Append { topic_id, generation, expected_end, batches, next_offset, source_start, source_end } =
        append.clone();
    MirrorAppend {
        topic_id,
        partition,
        generation,
        expected_end,
        next_offset,
        source_start,
        source_end,
        batches,
    }
}

fn appended(name: &TopicPartition, result: &MirrorAppendResult) -> Result<Appended, ClientError> {
    ClientError::check_with(result.error_code, result.error_message.as_deref(), || name.to_string())?;
    let MirrorAppendResult { is_accepted, log_start: start, log_end: end, high_watermark, .. } = *result;
    let last_record = result.last_record.as_deref().and_then(|text| text.parse().ok());
    Ok(Appended { is_accepted, start, end, high_watermark, last_record })
}

/// Adds the logs of one broker, unless it does not know the mirror's current state yet.
fn add_logs(description: &mut MirrorDescription, found: &DescribedMirror) {
    if &*found.state != description.mirror.state.name() {
        return;
    }
    for log in &found.logs {
        if let Some(slot) =
            usize::try_from(log.partition).ok().and_then(|index| description.logs.get_mut(index))
        {
            let has_report = log.source_end >= 0;
            *slot = Some(LogStatus {
                start: log.log_start,
                end: log.log_end,
                high_watermark: log.high_watermark,
                last_stable: log.last_stable,
                source_end: has_report.then_some(log.source_end),
                report_age_ms: has_report.then_some(log.report_age_ms),
            });
        }
    }
}
