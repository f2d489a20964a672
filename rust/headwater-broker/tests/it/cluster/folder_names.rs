//! File systems that ignore case.

use super::health::admin;
use super::unfit_nodes::{loaded, quorum_leader, seconds, write_all};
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
        let answer = client.call(&topic_request("T", 1, &[]), 7).await.topics.remove(0);
        assert!(answer.error_message.unwrap().contains("ignores case"));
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
