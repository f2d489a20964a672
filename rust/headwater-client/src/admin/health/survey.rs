//! Asks the bootstrap servers, and every node that one of them names, over new connections and all at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_protocol::Request;
use headwater_protocol::messages::api_versions::NodeStatus;
use tokio::time::Instant;

use crate::admin::ClusterDescription;
use crate::admin::cluster::{describe_request, description_of_cluster, description_of_metadata};
use crate::client::Client;
use crate::error::ClientError;
use crate::metadata::Scope;
use crate::net::{Address, Connection};

/// How long the survey waits for an answer, and for the end of an election or a start.
const PATIENCE: Duration = Duration::from_millis(2500);
/// How much longer a node may take if it was asked late.
const EXTENSION: Duration = Duration::from_millis(700);
/// The pause before nodes are asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// What one node has answered.
pub(super) struct Answer {
    connection: Connection,
    /// `None` from Apache Kafka.
    pub(super) status: Option<NodeStatus>,
    /// `None` until the node has opened its metadata.
    pub(super) cluster: Option<ClusterDescription>,
    /// How long the node took to describe the cluster.
    pub(super) response_micros: Option<u64>,
}

impl Answer {
    async fn of(client: &Client, address: &Address, deadline: Instant) -> Result<Answer, ClientError> {
        let (connection, status) = client.connect_as_monitor(address).await?;
        let mut answer = Answer { connection, status, cluster: None, response_micros: None };
        if answer.status.as_ref().is_none_or(|status| status.node_id >= 0) {
            let started = client.env().now();
            let cluster = match answer.call(client, deadline, |version| describe_request(true, version)).await
            {
                Err(ClientError::Unsupported { .. }) => {
                    let request = |version| Scope::Topics(BTreeSet::new()).request(version, false);
                    description_of_metadata(&answer.call(client, deadline, request).await?)
                }
                described => description_of_cluster(&described?)?,
            };
            answer.cluster = Some(cluster);
            answer.response_micros = u64::try_from((client.env().now() - started).as_micros()).ok();
        }
        Ok(answer)
    }

    /// Sends another request to the same node.
    pub(super) async fn call<R: Request>(
        &self,
        client: &Client,
        deadline: Instant,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let version = self.connection.version_of::<R>(i16::MAX)?;
        let timeout = deadline.saturating_duration_since(client.env().now());
        let response = self.connection.submit(&build(version), version, timeout)?;
        response.await
    }

    pub(super) fn node_id(&self) -> Option<i32> {
        self.status.as_ref().map(|status| status.node_id).filter(|id| *id >= 0)
    }

    pub(super) fn waiting_for(&self) -> Option<&str> {
        self.status.as_ref()?.waiting_for.as_deref()
    }

    fn leader(&self) -> Option<i32> {
        self.status.as_ref().map(|status| status.quorum_leader).filter(|id| *id >= 0)
    }

    /// Returns whether the node has started, and reports that it reaches no leader of the metadata quorum.
    pub(super) fn is_isolated(&self) -> bool {
        self.status.is_some() && self.waiting_for().is_none() && self.leader().is_none()
    }

    pub(super) fn cluster_id(&self) -> Option<&str> {
        self.cluster.as_ref().map(|cluster| cluster.cluster_id.as_str())
    }
}

/// The answers of all nodes.
pub(super) struct Survey<'a> {
    pub(super) client: &'a Client,
    /// The id of the cluster before this survey. It applies while no bootstrap server has reported one.
    last_id: Option<String>,
    /// The answer at each address, or why there is none.
    pub(super) outcomes: BTreeMap<Address, Result<Answer, String>>,
}

impl<'a> Survey<'a> {
    /// Asks the nodes at `addresses` and all that they name, until they have answered or `is_done` holds. Nodes in a
    /// temporary state are asked again.
    pub(super) async fn take(
        client: &'a Client,
        addresses: BTreeSet<Address>,
        last_id: Option<String>,
        is_done: impl Fn(&Survey) -> bool,
    ) -> Survey<'a> {
        let patient_until = client.env().now() + PATIENCE;
        let mut survey = Survey { client, last_id, outcomes: BTreeMap::new() };
        survey.ask(addresses, patient_until, &is_done).await;
        // Ask the doubtful nodes again at least once: their answers may be outdated after the wait for a silent node.
        loop {
            let in_doubt = survey.in_doubt();
            if in_doubt.is_empty() || is_done(&survey) {
                return survey;
            }
            tokio::time::sleep(PAUSE).await;
            survey.ask(in_doubt, patient_until, &is_done).await;
            if client.env().now() >= patient_until {
                return survey;
            }
        }
    }

    async fn ask(
        &mut self,
        addresses: BTreeSet<Address>,
        patient_until: Instant,
        is_done: &impl Fn(&Survey) -> bool,
    ) {
        let client = self.client;
        let ask_one = |address: Address| async move {
            let deadline = (client.env().now() + EXTENSION).clamp(patient_until, patient_until + EXTENSION);
            let outcome =
                match tokio::time::timeout_at(deadline, Answer::of(client, &address, deadline)).await {
                    Ok(Ok(answer)) => Ok(answer),
                    Ok(Err(ClientError::Unreachable { reason, .. })) => Err(reason),
                    Ok(Err(ClientError::TimedOut { .. })) | Err(_) => {
                        Err(format!("no answer within {PATIENCE:?}"))
                    }
                    Ok(Err(error)) => Err(error.to_string()),
                };
            (address, outcome)
        };
        let mut asked: BTreeSet<Address> = self.outcomes.keys().chain(&addresses).cloned().collect();
        let mut asking: FuturesUnordered<_> = addresses.into_iter().map(ask_one).collect();
        while let Some((address, outcome)) = asking.next().await {
            if let Ok(answer) = &outcome
                && (client.is_bootstrap(&address) || self.is_own(answer))
                && let Some(cluster) = &answer.cluster
            {
                for named in cluster.nodes.iter().filter_map(|node| client.address_of(node)) {
                    if asked.insert(named.clone()) {
                        asking.push(ask_one(named));
                    }
                }
            }
            // Keep the first answer if a repeated request fails, because the repetition had a shorter timeout.
            if outcome.is_ok() || !self.outcomes.contains_key(&address) {
                self.outcomes.insert(address, outcome);
            }
            if is_done(self) {
                return;
            }
        }
    }

    /// Returns the nodes that may soon answer differently: those that start, that know no leader although enough voters
    /// run to elect one, or that still trust a leader whose majority has just failed.
    fn in_doubt(&self) -> BTreeSet<Address> {
        let has_majority = self.has_majority();
        let is_in_doubt = |answer: &Answer| {
            answer.status.is_some()
                && (answer.waiting_for().is_some() || answer.leader().is_some() != has_majority)
        };
        let in_doubt = self.outcomes.iter().filter(|(_, outcome)| outcome.as_ref().is_ok_and(is_in_doubt));
        in_doubt.map(|(address, _)| address.clone()).collect()
    }

    /// Returns the answers, without those from other clusters than the one at the bootstrap addresses.
    pub(super) fn answers(&self) -> impl Iterator<Item = &Answer> {
        self.outcomes.values().flatten().filter(|answer| self.is_own(answer))
    }

    fn is_own(&self, answer: &Answer) -> bool {
        let Some(id) = answer.cluster_id() else { return true };
        let of_bootstrap = self.outcomes.iter().filter(|(address, _)| self.client.is_bootstrap(address));
        let mut ids = of_bootstrap.filter_map(|(_, outcome)| outcome.as_ref().ok()?.cluster_id()).peekable();
        match ids.peek() {
            Some(_) => ids.any(|own| own == id),
            None => self.last_id.as_deref().is_none_or(|own| own == id),
        }
    }

    /// Returns the answer of the node with the best knowledge of the cluster.
    pub(super) fn source(&self) -> Option<&Answer> {
        let knowledge = |answer: &&Answer| {
            let index = answer.status.as_ref().map(|status| status.metadata_index);
            (answer.leader().is_some(), index, answer.waiting_for().is_none())
        };
        self.answers().filter(|answer| answer.cluster.is_some()).max_by_key(knowledge)
    }

    /// Returns the leader of the metadata quorum of a Headwater cluster.
    pub(super) fn leader(&self) -> Option<i32> {
        self.source()?.leader()
    }

    /// Returns the voters of a Headwater cluster.
    pub(super) fn voters(&self) -> &[i32] {
        self.source().and_then(|source| source.status.as_ref()).map_or(&[], |status| &status.voters)
    }

    /// Returns the voters that have not answered.
    pub(super) fn silent_voters(&self) -> Vec<i32> {
        let cluster_id = self.source().and_then(Answer::cluster_id);
        let members = self.answers().filter(|answer| answer.cluster_id() == cluster_id);
        let answered: BTreeSet<i32> = members.filter_map(Answer::node_id).collect();
        self.voters().iter().copied().filter(|id| !answered.contains(id)).collect()
    }

    /// Returns whether more than half of the voters have answered.
    pub(super) fn has_majority(&self) -> bool {
        self.silent_voters().len() * 2 < self.voters().len()
    }
}
