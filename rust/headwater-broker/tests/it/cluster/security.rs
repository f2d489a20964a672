//! Clusters with logins, ACLs and quotas. The simulated network has no TLS.

use bytes::Bytes;
use headwater_mirror::{Change, PartitionChange, PointGroup, RecoveryPoint};
use headwater_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, OpData, RequestEntryData,
};
use headwater_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use headwater_protocol::messages::append_to_mirrors::{AppendToMirrorsRequest, MirrorAppend};
use headwater_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use headwater_protocol::messages::peer::PeerRequest;
use headwater_protocol::messages::{
    AlterMirrorRequest, ApiVersionsRequest, DescribeMirrorsRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, TakeRecoveryPointRequest,
};

use super::*;

/// Nodes use SCRAM with the user in their settings, and the tests use PLAIN with the users of the cluster.
const SECURED: &[(&str, &str)] = &[
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "SCRAM-SHA-256,PLAIN"),
    (
        "listener.name.plaintext.scram-sha-256.sasl.jaas.config",
        "ScramLoginModule required username=node password=x;",
    ),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin;User:node"),
    ("headwater.initial.users", "admin:admin-secret,alice:alice-secret"),
    ("headwater.login.connections.max", "8"),
    ("max.connections", "12"),
    ("metadata.log.max.record.bytes.between.snapshots", "4096"),
];
const SHORT_BURST: &[(&str, &str)] = &[("quota.window.num", "2")];
const WRITE: i8 = 4;
const ALTER: i8 = 7;

/// Logs in on an open connection. Returns the error code, or `None` if the broker closes the connection.
async fn try_login(client: &mut Client, user: &str) -> Option<ErrorCode> {
    client.try_call(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1).await?;
    let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{user}-secret").into() };
    Some(ErrorCode::from_wire(client.try_call(&request, 2).await?.error_code))
}

async fn connect(from: &SimEnv, machine: &Machine) -> Client {
    Client::simulated(from, (machine.env.ip(), PORT).into()).await
}

async fn login(from: &SimEnv, machine: &Machine, user: &str) -> Client {
    let mut client = connect(from, machine).await;
    assert_eq!(try_login(&mut client, user).await, Some(ErrorCode::None));
    client
}

async fn allow_alice(admin: &mut Client, operation: i8, topics: impl Iterator<Item = String>) {
    let creation = |topic: String| AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..AclCreation::default()
    };
    let response = admin.call(&CreateAclsRequest { creations: topics.map(creation).collect() }, 3).await;
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

async fn set_default_quota(cluster: &Cluster, entity_type: &str, key: &str, value: f64) {
    let entity = vec![EntityData { entity_type: entity_type.into(), entity_name: None }];
    let entries =
        vec![RequestEntryData { entity, ops: vec![OpData { key: key.into(), value, remove: false }] }];
    let request = AlterClientQuotasRequest { entries, validate_only: false };
    assert_eq!(Client::memory(cluster.broker(0)).await.call(&request, 1).await.entries[0].error_code, 0);
}

#[test]
fn users_and_acls_reach_every_node_and_survive_a_power_cut() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 3, SECURED).await;
        let outside = env.new_machine();
        cluster.create_topic().await;
        let write = async |cluster: &Cluster| {
            let leader = &cluster.machines[cluster.wait_for_leader(0).await];
            let response =
                produce(&mut login(&outside, leader, "alice").await, TOPIC, 0, batch(&["v"])).await;
            ErrorCode::from_wire(response.error_code)
        };
        assert_eq!(write(&cluster).await, ErrorCode::TopicAuthorizationFailed);
        cluster.kill(2).await;
        // Enough for a snapshot, which the stopped node receives later.
        let topics = (0..200).map(|number| format!("other-{number}")).chain([TOPIC.to_owned()]);
        allow_alice(&mut login(&outside, &cluster.machines[1], "admin").await, WRITE, topics).await;
        cluster.start(&[2]).await;
        cluster.cut_all_power().await;
        wait_for_full_isrs(&cluster).await;
        assert_eq!(write(&cluster).await, ErrorCode::None);
        assert!((0..3).all(|index| cluster.broker(index).metadata().access.acls.iter().count() == 201));
    });
}

#[test]
fn a_user_cannot_act_as_a_node_or_take_its_connections() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 3, SECURED).await;
        cluster.create_topic().await;
        cluster.kill(2).await;
        // From the address of the stopped node.
        let attacker = cluster.machines[2].env.clone();
        let mut open = Vec::new();
        let hello = PeerRequest { cluster_id: cluster.broker(0).cluster_id(), ..PeerRequest::default() };
        for machine in cluster.machines[..2].iter().cycle().take(40) {
            let mut client = login(&attacker, machine, "alice").await;
            if let Some(response) = client.try_call(&hello, 0).await {
                assert_eq!(ErrorCode::from_wire(response.error_code), ErrorCode::ClusterAuthorizationFailed);
                open.push(client);
            }
        }
        assert_eq!(open.len(), 2 * 12, "`max.connections` of both nodes");
        for machine in cluster.machines[..2].iter().cycle().take(40) {
            open.push(connect(&attacker, machine).await);
        }
        cluster.start(&[2]).await;
        open.clear();
        sleep(Duration::from_secs(1)).await;
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn silent_connections_are_closed_and_lock_out_no_one() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 1, SECURED).await;
        let outside = env.new_machine();
        let mut silent = Vec::new();
        for _ in 0..30 {
            silent.push(connect(&outside, &cluster.machines[0]).await);
        }
        assert!(timeout(Duration::from_secs(1), silent[0].is_closed()).await.expect("it makes room"));
        login(&outside, &cluster.machines[0], "alice").await.call(&all_topics(), 12).await;
        assert!(timeout(Duration::from_secs(11), silent[29].is_closed()).await.expect("its time is over"));
    });
}

#[test]
fn a_deleted_user_gains_nothing_at_a_node_that_has_missed_the_deletion() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 3, SECURED).await;
        let outside = env.new_machine();
        sleep(Duration::from_secs(5)).await;
        cluster.kill(2).await;
        let mut admin = Client::memory(cluster.broker(0)).await;
        for mechanism in [1, 2] {
            let deletions = vec![ScramCredentialDeletion { name: "alice".into(), mechanism }];
            let request = AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() };
            assert_eq!(admin.call(&request, 0).await.results[0].error_code, 0);
        }

        cluster.isolate(&env, 2);
        let machine = cluster.machines[2].env.clone();
        let starting =
            machine.spawn("starts a broker", Broker::start(machine.clone().into(), cluster.config(2), None));
        sleep(Duration::from_secs(3)).await;
        assert_eq!(
            try_login(&mut connect(&outside, &cluster.machines[2]).await, "alice").await,
            None,
            "it is held"
        );
        let mut monitor = connect(&outside, &cluster.machines[2]).await;
        let client_software_name = "a".into();
        let client_software_version = "1".into();
        monitor
            .call(
                &ApiVersionsRequest {
                    client_software_name,
                    client_software_version,
                    is_monitor: true,
                    ..Default::default()
                },
                4,
            )
            .await;
        assert_eq!(try_login(&mut monitor, "alice").await, Some(ErrorCode::None));

        env.network().heal_all();
        let _broker = starting.await.unwrap().unwrap();
        assert!(monitor.try_call(&init_producer(), 4).await.is_none(), "the session was provisional");
        let mut client = connect(&outside, &cluster.machines[2]).await;
        assert_eq!(try_login(&mut client, "alice").await, Some(ErrorCode::SaslAuthenticationFailed));
    });
}

#[test]
fn clients_that_ignore_throttle_times_still_get_only_their_quotas() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 3, SHORT_BURST).await;
        let outside = env.new_machine();
        cluster.create_topic().await;
        set_default_quota(&cluster, "user", "producer_byte_rate", 10_000.0).await;
        set_default_quota(&cluster, "user", "consumer_byte_rate", 20_000.0).await;
        sleep(Duration::from_secs(1)).await;
        let leader = &cluster.machines[cluster.wait_for_leader(0).await];
        let records = batch(&[&"v".repeat(5000)]);

        let mut client = connect(&outside, leader).await;
        let began = env.now();
        for _ in 0..60 {
            produce_ok(&mut client, TOPIC, 0, records.clone()).await;
        }
        assert!((28..31).contains(&(env.now() - began).as_secs()), "followers are not throttled");

        // A new connection for each request does not help.
        let mut offset = 0;
        let began = env.now();
        while offset < 60 {
            let response =
                connect(&outside, leader).await.call(&fetch_request(TOPIC, 0, offset), FETCH).await;
            let records: Bytes = response.responses[0].partitions[0].records.clone().unwrap_or_default();
            offset += batches(&records).flatten().count() as i64;
            sleep(Duration::from_millis(50)).await;
        }
        assert!((12..21).contains(&(env.now() - began).as_secs()), "{:?}", env.now() - began);
    });
}

#[test]
fn pipelined_requests_do_not_escape_a_quota() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 3, SHORT_BURST).await;
        let outside = env.new_machine();
        cluster.create_topic().await;
        set_default_quota(&cluster, "user", "producer_byte_rate", 1000.0).await;
        sleep(Duration::from_secs(1)).await;
        let leader = &cluster.machines[cluster.wait_for_leader(0).await];
        let mut client = connect(&outside, leader).await;
        let request = produce_request(TOPIC, 0, batch(&[&"v".repeat(10_000)]), -1);
        for _ in 0..4 {
            client.send(&request, PRODUCE).await;
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(read_all(&mut connect(&outside, leader).await, TOPIC, 0).await.len(), 1);
    });
}

#[test]
fn the_connection_rate_of_an_address_is_limited_but_not_that_of_nodes() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 3, SHORT_BURST).await;
        let outside = env.new_machine();
        cluster.create_topic().await;
        set_default_quota(&cluster, "ip", "connection_creation_rate", 2.0).await;
        let attempt =
            async |_| connect(&outside, &cluster.machines[0]).await.try_call(&all_topics(), 12).await;
        assert_eq!(
            join_all((0..20).map(attempt)).await.iter().flatten().count(),
            4,
            "the burst, and one more second"
        );
        cluster.kill(2).await;
        cluster.start(&[2]).await;
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn a_copier_needs_its_permissions_and_is_throttled() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 1, SECURED).await;
        let outside = env.new_machine();
        let mut admin = login(&outside, &cluster.machines[0], "admin").await;
        let mut alice = login(&outside, &cluster.machines[0], "alice").await;
        let alter = |topic: &str, change: &Change| AlterMirrorRequest {
            topic: topic.into(),
            generation: 1,
            change: headwater_mirror::encode(change).into(),
            ..Default::default()
        };
        let (start, copier, configs) = Default::default();
        let start = Change::Start { start, copier, partitions: 1, replication_factor: -1, configs };
        for internal in ["__consumer_offsets", "_schemas"] {
            assert_eq!(
                admin.call(&alter(internal, &start), 0).await.error_code,
                ErrorCode::InvalidTopicException.code()
            );
        }
        assert_eq!(admin.call(&alter(TOPIC, &start), 0).await.error_code, 0);
        let topic_id = cluster.broker(0).metadata().topics.by_name(TOPIC).unwrap().id;
        let batches = batch(&[&"v".repeat(20_000)]);
        let partitions = vec![MirrorAppend { topic_id, generation: 1, batches, ..Default::default() }];
        let append = AppendToMirrorsRequest { timeout_ms: 10_000, partitions };
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        let topics = || [TOPIC, "new"].map(String::from).into_iter();
        assert_eq!(alice.call(&DescribeMirrorsRequest::default(), 0).await.mirrors.len(), 0);

        allow_alice(&mut admin, WRITE, topics()).await;
        assert_eq!(alice.call(&DescribeMirrorsRequest::default(), 0).await.mirrors.len(), 1);
        assert_eq!(alice.call(&append, 0).await.results[0].error_code, denied);
        let promote = |discards| Change::Promote { topics: vec![topic_id], is_planned: false, discards };
        assert_eq!(alice.call(&alter(TOPIC, &promote(false)), 0).await.error_code, denied);

        allow_alice(&mut admin, ALTER, topics()).await;
        assert_eq!(alice.call(&alter("new", &start), 0).await.error_code, denied);
        let clear = Change::Partitions(vec![(0, PartitionChange::Clear)]);
        assert_eq!(alice.call(&alter(TOPIC, &clear), 0).await.error_code, denied);
        assert_eq!(alice.call(&alter(TOPIC, &promote(true)), 0).await.error_code, denied);
        assert_eq!(admin.call(&alter("other", &start), 0).await.error_code, 0);
        let other = cluster.broker(0).metadata().topics.by_name("other").unwrap().id;
        let groups = vec![PointGroup { name: Some("secret".into()), ..Default::default() }];
        let point = RecoveryPoint { groups, ..Default::default() };
        let point = Change::RecoveryPoint(vec![(topic_id, 1, point.clone()), (other, 1, point)]);
        assert_eq!(alice.call(&alter(TOPIC, &point), 0).await.error_code, denied);
        assert_eq!(admin.call(&alter(TOPIC, &point), 0).await.error_code, 0);
        for (user, sees_group) in [(&mut admin, true), (&mut alice, false)] {
            let described = user.call(&DescribeMirrorsRequest::default(), 0).await;
            assert_eq!(String::from_utf8_lossy(&described.mirrors[0].mirror).contains("secret"), sees_group);
        }
        let take = TakeRecoveryPointRequest { topics: vec![TOPIC.into()], groups: vec!["secret".into()] };
        let answer = alice.call(&take, 0).await;
        assert_eq!((answer.error_code, answer.denied_groups), (denied, take.groups));
        set_default_quota(&cluster, "user", "producer_byte_rate", 1000.0).await;
        let answer = alice.call(&append, 0).await;
        assert!(answer.results[0].is_accepted && answer.throttle_time_ms > 0, "{answer:?}");
    });
}
