//! Tests of the controller's public API, with restarts, power cuts and full disks.

mod cluster;
mod crash;
mod faults;
mod idle;
mod lifecycle;
mod operations;

use std::path::PathBuf;

use headwater_controller::{
    BrokerRegistration, BrokerState, Controller, ControllerOptions, Endpoint, NewTopic,
};
use headwater_env::Env;
use headwater_record::Uuid;

fn directory() -> PathBuf {
    PathBuf::from("/data").join(headwater_controller::METADATA_DIRECTORY)
}

async fn open(env: &Env) -> Controller {
    Controller::open(env.clone(), directory(), ControllerOptions::new(1)).await.unwrap()
}

fn registration(incarnation: u8) -> BrokerRegistration {
    BrokerRegistration {
        node_id: 1,
        raft_id: 1,
        incarnation: Uuid::from_bytes([incarnation; 16]),
        listeners: vec![Endpoint { name: "PLAINTEXT".into(), host: "localhost".into(), port: 9092 }],
        rack: None,
        directories: vec![Uuid::from_bytes([100; 16])],
        lost_page_cache: false,
        last_run: headwater_controller::LastRun::default(),
        accepts_data_loss: false,
        metadata_level_max: headwater_controller::METADATA_LEVEL_MAX,
    }
}

/// Registers node 1 and activates it; returns its epoch.
async fn register(controller: &Controller, incarnation: u8) -> i64 {
    let epoch = controller.register_broker(registration(incarnation)).await.unwrap();
    controller.set_broker_state(1, epoch, BrokerState::Active).await.unwrap();
    epoch
}

fn topic(name: impl Into<String>) -> NewTopic {
    NewTopic::new(name, 3, 1)
}
