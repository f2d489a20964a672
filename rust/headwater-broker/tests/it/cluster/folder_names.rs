//! Partitions whose folders would have a name that is taken: by another topic where case is ignored, or by the user.

use super::quorum::quorum_leader;
use super::traffic::{loaded, seconds, write_all};
use super::verdict::admin;
use super::*;

#[test]
fn a_file_system_that_ignores_case_refuses_the_second_name() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::around_first(&env, 1);
        cluster.machines[0].env.disk().ignore_case();
        cluster.start(&[0]).await;
        let mut client = cluster.client(0).await;
        create_topic(&mut client, TOPIC, 1, &[]).await;
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        // The names of internal topics are taken before these exist.
        for name in ["T", "_Schemas", "__Transaction_state"] {
            let answer = client.call(&topic_request(name, 1, &[]), 7).await.topics.remove(0);
            assert!(answer.error_message.unwrap().contains("ignores case"), "{name}");
        }
    });
}

#[test]
fn a_node_that_ignores_case_never_moves_the_folder_of_another_topic() {
    sim::run(0, |env| async move {
        let (mut cluster, producer) = loaded(&env, &[]).await;
        let mac = (quorum_leader(&env, &cluster).await + 1) % 3;
        cluster.kill(mac).await;
        cluster.machines[mac].env.disk().ignore_case();
        cluster.start(&[mac]).await;
        let mut client = cluster.client((mac + 1) % 3).await;
        create_topic(&mut client, "T", 3, &[]).await;
        seconds(2).await;
        assert!(cluster.broker(mac).problems().iter().any(|problem| problem.contains("ignores case")));
        assert!(admin(&env, &cluster.addresses).delete_topics(&["T"]).await.unwrap()["T"].is_ok());
        write_all(&env, &producer).await;
        seconds(2).await;
        let folders = cluster.machines[mac].env.disk().read_dir("/data".as_ref()).unwrap();
        let folders =
            folders.into_iter().map(|entry| entry.name).filter(|name| name.to_lowercase().starts_with("t-"));
        assert_eq!(Vec::from_iter(folders), ["t-0", "t-1", "t-2"]);
    });
}

#[test]
fn a_node_leaves_a_folder_of_the_user_alone_and_creates_its_replica_once_the_name_is_free() {
    sim::run(0, |env| async move {
        let (mut cluster, _) = loaded(&env, &[]).await;
        cluster.machines[2].env.disk().create_dir_all("/data/week-1/exercises".as_ref()).unwrap();
        let mut request = topic_request("week", 2, &[]);
        request.topics[0].replication_factor = 3;
        assert_eq!(cluster.client(0).await.call(&request, 7).await.topics[0].error_code, 0);
        cluster.shut_down(2).await;
        cluster.start(&[2]).await;
        seconds(2).await;
        assert!(cluster.broker(2).problems().iter().any(|problem| problem.contains("week-1 already exists")));
        let disk = cluster.machines[2].env.disk();
        assert_eq!(disk.read_dir("/data/week-1".as_ref()).unwrap().len(), 1);
        disk.rename("/data/week-1".as_ref(), "/week-1".as_ref()).unwrap();
        seconds(20).await;
        assert_eq!(cluster.broker(2).problems(), [""; 0]);
    });
}
