//! The folders of topics that were deleted while a node was down.

use headwater_protocol::messages::delete_topics::DeleteTopicsRequest;

use super::*;
use crate::backup::Backup;

/// Returns the folders of the test's topic on a machine, including those that were moved aside.
fn folders(machine: &Machine) -> Vec<String> {
    let entries = machine.env.disk().read_dir(Path::new("/data")).unwrap();
    entries.into_iter().map(|entry| entry.name).filter(|name| name.starts_with("t-")).collect()
}

#[test]
fn folders_are_removed_when_the_node_returns() {
    const SNAPSHOTS: &[(&str, &str)] = &[("metadata.log.max.record.bytes.between.snapshots", "4096")];
    for (settings, is_recreated) in [(&[][..], false), (&[][..], true), (SNAPSHOTS, false), (SNAPSHOTS, true)]
    {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::with(&env, 3, settings).await;
            cluster.create_topic().await;
            produce_soon(&cluster.producer(&env.new_machine()), 0).await;
            cluster.kill(2).await;
            sleep(Duration::from_secs(1)).await;
            let mut client = Client::memory(cluster.broker(0)).await;
            let delete = DeleteTopicsRequest { topic_names: vec![Str::from(TOPIC)], ..Default::default() };
            assert_eq!(client.call(&delete, 5).await.responses[0].error_code, 0);
            for number in 0..40 {
                create_topic(&mut client, &format!("other{number}"), 1, &[]).await;
            }
            if is_recreated {
                create_topic(&mut client, TOPIC, 1, &[]).await;
            }
            cluster.start(&[2]).await;
            // The simulated virus scanner delays the removal of some files.
            sleep(Duration::from_secs(10)).await;
            assert_eq!(folders(&cluster.machines[2]), [""; 0]);
        });
    }
}

#[test]
fn folders_of_topics_that_the_metadata_has_forgotten_are_kept() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 1, &[("headwater.accept.data.loss", "true")]).await;
        let backup = Backup::take(&cluster.machines[0].env, "/data/__cluster_metadata").unwrap();
        create_topic(&mut Client::memory(cluster.broker(0)).await, TOPIC, 1, &[]).await;
        cluster.shut_down(0).await;
        backup.restore(&cluster.machines[0].env);
        cluster.start(&[0]).await;
        sleep(Duration::from_secs(1)).await;
        let found = folders(&cluster.machines[0]);
        assert!(matches!(&found[..], [folder] if folder.ends_with("-stray")), "{found:?}");
    });
}
