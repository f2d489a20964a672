//! The registered brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_record::Uuid;

use crate::records::{
    BrokerRecord, BrokerState, BrokerStateRecord, Demotion, Endpoint, MetadataRecord, RecordError,
};

/// One registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerImage {
    /// The configured node id.
    pub node_id: i32,
    /// The raft id of the metadata directory on its machine.
    pub raft_id: u64,
    /// Random id of the broker's process.
    pub incarnation: Uuid,
    /// Index of the log entry that registered this incarnation; increases with every restart.
    pub epoch: i64,
    /// Where it listens.
    pub endpoints: Vec<Endpoint>,
    /// The rack, if configured.
    pub rack: Option<String>,
    /// Ids of its data directories.
    pub directories: Vec<Uuid>,
    /// Its state.
    pub state: BrokerState,
    /// The newest metadata level that its version supports.
    pub metadata_level_max: i16,
}

impl BrokerImage {
    /// Returns the endpoint of the listener `name`.
    pub fn endpoint(&self, name: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == name)
    }

    /// Returns whether the broker is fenced: it has not finished starting, or does not respond.
    pub fn is_fenced(&self) -> bool {
        self.state == BrokerState::Fenced
    }
}

/// All registered brokers, by node id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokersImage {
    by_id: BTreeMap<i32, Arc<BrokerImage>>,
    demoted: Vec<(i32, Demotion)>,
}

impl BrokersImage {
    /// Returns the broker with this node id.
    pub fn get(&self, node_id: i32) -> Option<&Arc<BrokerImage>> {
        self.by_id.get(&node_id)
    }

    /// Returns all brokers, sorted by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<BrokerImage>> {
        self.by_id.values()
    }

    /// Returns the brokers that are not fenced, sorted by id.
    pub fn unfenced(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.by_id.values().filter(|broker| !broker.is_fenced())
    }

    /// Returns whether the broker is registered and not fenced.
    pub fn is_unfenced(&self, node_id: i32) -> bool {
        self.get(node_id).is_some_and(|broker| !broker.is_fenced())
    }

    /// Returns whether the broker can lead partitions and join ISRs.
    pub fn is_active(&self, node_id: i32) -> bool {
        self.get(node_id).is_some_and(|broker| broker.state == BrokerState::Active)
    }

    /// Returns the demoted brokers, sorted by id.
    pub fn demoted(&self) -> &[(i32, Demotion)] {
        &self.demoted
    }

    /// Returns whether other brokers should take over the work of this one.
    pub fn is_demoted(&self, node_id: i32) -> bool {
        self.demoted.iter().any(|(id, _)| *id == node_id)
    }

    /// Returns the number of registered brokers.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns whether no broker is registered.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn replay_registration(&mut self, record: &BrokerRecord, index: u64) {
        let broker = BrokerImage {
            node_id: record.node_id,
            raft_id: record.raft_id,
            incarnation: record.incarnation,
            epoch: record.epoch.unwrap_or(index as i64),
            endpoints: record.endpoints.clone(),
            rack: record.rack.clone(),
            directories: record.directories.clone(),
            state: record.state,
            metadata_level_max: record.metadata_level_max,
        };
        self.by_id.insert(record.node_id, Arc::new(broker));
    }

    pub(super) fn replay_state(&mut self, record: &BrokerStateRecord) -> Result<(), RecordError> {
        match self.by_id.get_mut(&record.node_id) {
            Some(broker) if broker.epoch == record.epoch => {
                Arc::make_mut(broker).state = record.state;
                Ok(())
            }
            Some(broker) => Err(RecordError::Mismatch(format!(
                "broker {} has epoch {}, not {}",
                record.node_id, broker.epoch, record.epoch
            ))),
            None => Err(RecordError::Mismatch(format!("broker {} is not registered", record.node_id))),
        }
    }

    pub(super) fn replay_demotions(&mut self, demoted: &[(i32, Demotion)]) {
        self.demoted = demoted.to_vec();
    }

    pub(super) fn replay_removal(&mut self, node_id: i32) -> Result<(), RecordError> {
        match self.by_id.remove(&node_id) {
            Some(_) => Ok(()),
            None => Err(RecordError::Mismatch(format!("broker {node_id} is not registered"))),
        }
    }

    pub(super) fn push_records(&self, records: &mut Vec<MetadataRecord>) {
        records.extend(self.by_id.values().map(|broker| {
            MetadataRecord::Broker(BrokerRecord {
                node_id: broker.node_id,
                raft_id: broker.raft_id,
                incarnation: broker.incarnation,
                epoch: Some(broker.epoch),
                endpoints: broker.endpoints.clone(),
                rack: broker.rack.clone(),
                directories: broker.directories.clone(),
                state: broker.state,
                metadata_level_max: broker.metadata_level_max,
            })
        }));
        if !self.demoted.is_empty() {
            records.push(MetadataRecord::Demotions(self.demoted.clone()));
        }
    }
}
