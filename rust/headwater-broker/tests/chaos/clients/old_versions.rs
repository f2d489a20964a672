//! Makes Headwater's client act like an older one, by hiding newer versions from its ApiVersions responses. Above all,
//! it then uses the first version of transactions, in which the producer adds partitions and keeps its epoch.

use std::collections::BTreeMap;

use headwater_env::sim::Traffic;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::{ApiKey, Reader, RequestHeader, frame};

use super::Client;
use crate::milestones::Milestone;

/// The `client.id` of the affected clients.
pub(super) const CLIENT_ID: &str = "old";

/// The newest versions of Kafka 2.5, the first release whose transactions are fenced by the group's generation.
const VERSIONS_MAX: [(ApiKey, i16); 12] = [
    (ApiKey::Produce, 8),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Metadata, 9),
    (ApiKey::OffsetCommit, 8),
    (ApiKey::OffsetFetch, 7),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::JoinGroup, 7),
    (ApiKey::InitProducerId, 3),
    (ApiKey::AddPartitionsToTxn, 1),
    (ApiKey::EndTxn, 1),
    (ApiKey::TxnOffsetCommit, 3),
];

pub(super) fn start(client: &Client) {
    // The network outlives the run's tasks, and must not keep itself alive through a `Client`.
    let ip = client.env.ip();
    let events = client.events.clone();
    // The version of ApiVersions, for each connection whose handshake is not answered yet.
    let mut handshakes = BTreeMap::new();
    client.env.network().observe(move |route, traffic| match traffic {
        Traffic::Request(request) if route.client == ip => {
            let header = RequestHeader::decode(&mut Reader::new(request[0].clone())).unwrap();
            match header.api_key {
                _ if header.client_id.as_deref() != Some(CLIENT_ID) => {}
                ApiKey::ApiVersions => drop(handshakes.insert(route, header.api_version)),
                ApiKey::AddPartitionsToTxn => {
                    drop(events.send(super::Event::Reached(Milestone::TransactionOfVersion1)))
                }
                _ => {}
            }
        }
        Traffic::Response(response) => {
            let Some(version) = handshakes.remove(&route) else { return };
            let (id, mut body) =
                frame::decode_response::<ApiVersionsRequest>(response.concat().into(), version).unwrap();
            body.finalized_features.clear();
            for api in &mut body.api_keys {
                let limit = VERSIONS_MAX.iter().find(|(key, _)| *key as i16 == api.api_key);
                api.max_version = limit.map_or(api.max_version, |(_, version)| *version);
            }
            **response =
                frame::encode_response(&body, ApiKey::ApiVersions, version, id).unwrap().into_chunks();
        }
        _ => {}
    });
}
