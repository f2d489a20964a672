//! Builds a metadata quorum for tests, and finds its voters and its leader.

use std::collections::BTreeSet;

use headwater_client::admin::NewTopic;
use headwater_client::{Admin, AdminConfig, ClientError};

use super::verdict::health;
use super::*;

/// Starts one node after the other with these settings, so the node ids are the indexes plus one.
pub(super) async fn grow(
    env: &SimEnv,
    settings: &[&'static [(&'static str, &'static str)]],
) -> (Cluster, Admin) {
    let mut cluster = Cluster::around_first(env, settings.len());
    for (index, settings) in settings.iter().enumerate() {
        cluster.settings = settings;
        cluster.start(&[index]).await;
    }
    let addresses: Vec<String> =
        cluster.machines.iter().map(|one| format!("{}:{PORT}", one.env.ip())).collect();
    cluster.addresses = addresses.join(",");
    let admin = admin(env, &cluster);
    (cluster, admin)
}

pub(super) fn admin(env: &SimEnv, cluster: &Cluster) -> Admin {
    let bootstrap = Bootstrap::parse(&cluster.addresses).unwrap();
    Admin::new(env.new_machine().into(), bootstrap, AdminConfig::default()).unwrap()
}

pub(super) async fn voters(admin: &Admin) -> BTreeSet<i32> {
    admin.quorum_members().await.unwrap().voters.into_iter().collect()
}

/// Waits until `is_expected` accepts the voters, and checks that they stay the same.
pub(super) async fn wait_for_voters(admin: &Admin, is_expected: impl Fn(&[i32]) -> bool) -> Vec<i32> {
    let mut found = Vec::new();
    for _ in 0..40 {
        found = voters(admin).await.into_iter().collect();
        if is_expected(&found) {
            sleep(Duration::from_secs(10)).await;
            assert!(voters(admin).await.iter().eq(&found), "the voters change again after {found:?}");
            return found;
        }
        sleep(Duration::from_millis(500)).await;
    }
    panic!("the voters are {found:?}");
}

/// Creates a topic, which needs the quorum, and returns the nodes with its replicas.
pub(super) async fn create(admin: &Admin, name: &str, replicas: i16) -> Result<BTreeSet<i32>, ClientError> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(6),
        replication_factor: Some(replicas),
        ..NewTopic::default()
    };
    admin.create_topics(&[topic], false).await?.pop_first().unwrap().1?;
    // Until every broker knows it.
    sleep(Duration::from_secs(1)).await;
    let topic = admin.describe_topics(&[name]).await?.pop_first().unwrap().1?;
    Ok(topic.partitions.into_iter().flat_map(|partition| partition.replicas).collect())
}

pub(super) async fn quorum_leader(env: &SimEnv, cluster: &Cluster) -> usize {
    let leader = health(env, &cluster.addresses).await.controller.unwrap();
    (0..3).find(|index| cluster.broker(*index).node_id() == leader).unwrap()
}
