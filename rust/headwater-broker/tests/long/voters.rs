//! Which nodes vote in the metadata quorum: racks, drained nodes, five voters, and nodes that are removed.

use std::collections::BTreeSet;

use headwater_client::admin::{ConfigChange, ConfigResource};
use headwater_client::{Admin, ClientError};

use super::quorum::{create, grow, voters, wait_for_voters};
use super::*;

const FIVE_VOTERS: &[(&str, &str)] = &[("headwater.quorum.voters", "5")];
const RACKS: [&[(&str, &str)]; 3] =
    [&[("broker.rack", "a")], &[("broker.rack", "b")], &[("broker.rack", "c")]];

async fn set(admin: &Admin, node_id: Option<i32>, name: &str, value: &str) -> Result<(), ClientError> {
    let change = ConfigChange::Set(name.to_owned(), value.to_owned());
    let changes = BTreeMap::from([(ConfigResource::Broker(node_id), vec![change])]);
    admin.alter_configs(&changes, false).await?.pop_first().unwrap().1
}

async fn drain(admin: &Admin, node_id: i32) {
    set(admin, Some(node_id), "cordoned.log.dirs", "*").await.unwrap();
}

#[test]
fn the_quorum_survives_the_loss_of_any_rack_although_the_racks_joined_one_by_one() {
    for lost in 0..3 {
        sim::run(lost as u64, |env| async move {
            let (mut cluster, admin) = grow(&env, &[0, 0, 1, 1, 2, 2].map(|rack| RACKS[rack])).await;
            wait_for_voters(&admin, |voters| voters.iter().map(|id| (id - 1) / 2).eq(0..3)).await;
            cluster.kill(2 * lost).await;
            cluster.kill(2 * lost + 1).await;
            create(&admin, TOPIC, 2).await.unwrap();
        });
    }
}

#[test]
fn a_lost_voter_is_replaced_and_its_rack_gets_the_vote_back() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = grow(&env, &[0, 1, 2, 0].map(|rack| RACKS[rack])).await;
        cluster.cut_power(2).await;
        sleep(Duration::from_secs(200)).await;
        assert_eq!(voters(&admin).await, BTreeSet::from([1, 2, 3]), "it may only be restarting");
        sleep(Duration::from_secs(150)).await;
        wait_for_voters(&admin, |voters| voters == [1, 2, 4]).await;
        cluster.settings = RACKS[2];
        cluster.start(&[2]).await;
        wait_for_voters(&admin, |voters| voters == [1, 2, 3]).await;
    });
}

#[test]
fn two_of_five_nodes_can_be_drained_and_stopped() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = grow(&env, &[&[][..]; 5]).await;
        // Node 1 also leads the quorum.
        drain(&admin, 1).await;
        drain(&admin, 2).await;
        wait_for_voters(&admin, |voters| voters == [3, 4, 5]).await;
        assert!(admin.describe_cluster().await.unwrap().controller_id > 2);
        assert_eq!(create(&admin, "drained", 3).await.unwrap(), BTreeSet::from([3, 4, 5]));
        let error = create(&admin, "four", 4).await.unwrap_err().to_string();
        assert!(error.contains("not counting 2 drained"), "{error}");
        let targets = BTreeMap::from([(TopicPartition::new("drained", 0), vec![1, 3, 4])]);
        let outcome = admin.alter_partition_reassignments(&targets).await.unwrap().pop_first().unwrap().1;
        assert!(outcome.unwrap_err().to_string().contains("broker 1 is drained"));
        for index in [0, 1, 2] {
            cluster.kill(index).await;
        }
        create(&admin, "stopped", 2).await.unwrap();
    });
}

#[test]
fn a_drain_ends_when_it_is_undone_or_the_node_is_removed() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = grow(&env, &[&[][..]; 3]).await;
        drain(&admin, 2).await;
        drain(&admin, 3).await;
        wait_for_voters(&admin, |voters| voters == [1, 2, 3]).await;
        set(&admin, Some(2), "cordoned.log.dirs", "").await.unwrap();
        cluster.kill(2).await;
        admin.unregister_broker(3).await.unwrap();
        cluster.machines.push(Machine { node_id: Some(3), ..Machine::new(&env) });
        cluster.start(&[3]).await;
        assert_eq!(create(&admin, TOPIC, 3).await.unwrap(), BTreeSet::from([1, 2, 3]));
        assert!(set(&admin, None, "cordoned.log.dirs", "*").await.is_err(), "not for all nodes");
        assert!(cluster.config(0).set("cordoned.log.dirs", "*").is_err(), "not at the start");
    });
}

#[test]
fn five_voters_survive_two_failures_until_three_are_configured() {
    sim::run(1, |env| async move {
        // Only the first leader is configured, and the next one must not undo that.
        let (mut cluster, admin) = grow(&env, &[FIVE_VOTERS, &[], &[], &[], &[]]).await;
        wait_for_voters(&admin, |voters| voters.len() == 5).await;
        cluster.kill(0).await;
        cluster.kill(1).await;
        create(&admin, TOPIC, 3).await.unwrap();
        cluster.start(&[0, 1]).await;
        wait_for_voters(&admin, |voters| voters.len() == 5).await;
        assert!(set(&admin, Some(1), "headwater.quorum.voters", "3").await.is_err(), "not for one node");
        assert!(set(&admin, None, "headwater.quorum.voters", "4").await.is_err());
        set(&admin, None, "headwater.quorum.voters", "3").await.unwrap();
        wait_for_voters(&admin, |voters| voters.len() == 3).await;
    });
}

#[test]
fn five_voters_become_three_when_two_are_drained_and_stopped() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = grow(&env, &[FIVE_VOTERS; 5]).await;
        wait_for_voters(&admin, |voters| voters.len() == 5).await;
        drain(&admin, 1).await;
        drain(&admin, 2).await;
        wait_for_voters(&admin, |voters| voters.len() == 5).await;
        cluster.kill(0).await;
        cluster.kill(1).await;
        wait_for_voters(&admin, |voters| voters == [3, 4, 5]).await;
    });
}

#[test]
fn a_removed_voter_runs_until_another_node_has_its_vote() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = grow(&env, &[&[][..]; 4]).await;
        wait_for_voters(&admin, |voters| voters == [1, 2, 3]).await;
        cluster.kill(2).await;
        cluster.kill(3).await;
        admin.unregister_broker(2).await.unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(cluster.broker(1).failure(), None, "the quorum needs it");
        cluster.start(&[3]).await;
        let failure = timeout(Duration::from_secs(60), cluster.broker(1).failed()).await.expect("it stops");
        assert_eq!(failure, BrokerFailure::Replaced(2));
        cluster.kill(1).await;
        create(&admin, TOPIC, 2).await.unwrap();
    });
}

#[test]
fn neither_a_removal_nor_a_reassignment_drops_copies_that_are_needed() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = grow(&env, &[&[][..]; 3]).await;
        create(&admin, "single", 1).await.unwrap();
        let error = admin.unregister_broker(3).await.unwrap_err().to_string();
        assert!(error.contains("only complete copy of `single-"), "{error}");

        cluster.create_topic().await;
        cluster.kill(2).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.reassign(0, Some(vec![1, 3])).await, ErrorCode::None);
        sleep(Duration::from_secs(30)).await;
        let has_copy =
            |cluster: &Cluster| cluster.machines[1].env.disk().exists(Path::new("/data/t-0")).unwrap();
        assert!(has_copy(&cluster), "node 3 is not in sync");
        cluster.start(&[2]).await;
        sleep(Duration::from_secs(30)).await;
        assert!(!has_copy(&cluster));

        set(&admin, None, "min.insync.replicas", "2").await.unwrap();
        assert_eq!(cluster.reassign(1, Some(vec![1])).await, ErrorCode::InvalidReplicationFactor);
    });
}
