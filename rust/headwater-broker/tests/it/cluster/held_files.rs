//! Another program holds the files of a broker, with the rules of Windows.

use super::traffic::seconds;
use super::verdict::admin;
use super::*;

async fn with_a_record(env: &SimEnv) -> (Cluster, Producer) {
    env.disk().be_strict();
    let mut cluster = Cluster::around_first(env, 1);
    cluster.start(&[0]).await;
    create_topic(&mut cluster.client(0).await, TOPIC, 1, &[]).await;
    let producer = cluster.producer(&env.new_machine());
    assert_eq!(produce_soon(&producer, 0).await, 0);
    (cluster, producer)
}

#[test]
fn a_start_waits_for_held_files() {
    sim::run(0, |env| async move {
        let (mut cluster, producer) = with_a_record(&env).await;
        let hold = cluster.machines[0].env.disk().hold("/data".as_ref());
        cluster.kill(0).await;
        let error =
            Broker::start((*cluster.machines[0].env).clone(), cluster.config(0), None).await.err().unwrap();
        assert!(error.is_held() && error.hint().unwrap().starts_with("close the program"), "{error}");
        let release = async {
            seconds(20).await;
            drop(hold);
        };
        tokio::join!(cluster.start(&[0]), release);
        assert_eq!(produce_soon(&producer, 0).await, 1);
    });
}

#[test]
fn a_topic_is_deleted_and_created_again_after_its_files_are_released() {
    sim::run(0, |env| async move {
        let (mut cluster, _) = with_a_record(&env).await;
        let hold = cluster.machines[0].env.disk().hold("/data/t-0".as_ref());
        assert!(admin(&env, &cluster.addresses).delete_topics(&[TOPIC]).await.unwrap()[TOPIC].is_ok());
        cluster.kill(0).await;
        cluster.start(&[0]).await;
        let mut client = cluster.client(0).await;
        create_topic(&mut client, "other", 1, &[]).await;
        client.call(&topic_request(TOPIC, 1, &[]), 7).await;
        seconds(5).await;
        assert!(cluster.broker(0).problems().iter().any(|problem| problem.contains("another program")));
        drop(hold);
        seconds(10).await;
        assert_eq!(produce_soon(&cluster.producer(&env.new_machine()), 0).await, 0);
    });
}

#[test]
fn a_stopped_broker_holds_no_file() {
    sim::run(0, |env| async move {
        let (cluster, _producer) = with_a_record(&env).await;
        cluster.broker(0).stop().await.unwrap();
        cluster.machines[0].env.disk().rename("/data".as_ref(), "/moved".as_ref()).unwrap();
    });
}
