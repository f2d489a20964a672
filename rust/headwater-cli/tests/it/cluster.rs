//! Commands for clusters: `cluster`, `topic add-replicas` and `verify`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{CommandResult, Server, TIMEOUT, run};

/// Polls the cluster status until `is_reached` accepts it.
fn status_when(server: &Server, is_reached: impl Fn(&Value) -> bool) -> Value {
    let start = Instant::now();
    loop {
        let status = server.run(&["cluster", "status", "--json"]).json();
        if is_reached(&status) {
            return status;
        }
        assert!(start.elapsed() < TIMEOUT, "{status:#}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn states(status: &Value) -> Vec<&str> {
    status["nodes"].as_array().unwrap().iter().map(|node| node["state"].as_str().unwrap()).collect()
}

fn verify(directories: &[PathBuf]) -> CommandResult {
    let directories = directories.iter().map(|directory| directory.to_str().unwrap());
    run(&["verify", "--json"].into_iter().chain(directories).collect::<Vec<_>>())
}

#[test]
fn status_replicas_and_verification_of_a_cluster() {
    let root = tempfile::tempdir().unwrap();
    let directories: Vec<PathBuf> = (0..3).map(|node| root.path().join(format!("node-{node}"))).collect();
    let mut servers = Server::start_cluster(&directories);
    let status = status_when(&servers[0], |status| states(status) == ["active"; 3]);
    let controllers =
        status["nodes"].as_array().unwrap().iter().filter(|node| node["controller"] == json!(true));
    assert_eq!(controllers.count(), 1, "{status:#}");

    let create = ["topic", "create", "t", "--partitions", "2", "--replication-factor", "1"];
    servers[0].run(&create).ok();
    servers[0].run_with(&["produce", "t"], b"first\nsecond\n").ok();
    let add = |factor| servers[0].run(&["topic", "add-replicas", "t", "--replication-factor", factor]);
    assert!(add("3").ok().stderr.contains("adding replicas to 2 partitions of `t`"));
    assert!(add("3").ok().stderr.contains("`t` already has 3 replicas"));
    for (factor, message) in [("2", "replicas can only be added"), ("4", "the cluster has 3")] {
        let failed = add(factor);
        assert_eq!(failed.code, Some(1));
        assert!(failed.stderr.contains(message), "{failed:?}");
    }
    status_when(&servers[0], |status| status["verdict"] == "healthy" && status["moves"] == json!([]));

    servers.pop().unwrap().end(Signal::TERM);
    let status = status_when(&servers[0], |status| states(status).contains(&"unreachable"));
    let lacking = status["under_replicated"].as_array().unwrap();
    assert!(lacking.iter().any(|partition| partition["topic"] == json!("t")), "{status:#}");
    for server in servers {
        server.end(Signal::TERM);
    }

    let verified = verify(&directories).ok().json();
    assert!(verified["compared"].as_u64().unwrap() >= 2, "{verified:#}");
    // A valid batch with different records: no error in itself, but it differs from the other replicas.
    let log =
        |node: usize, partition| directories[node].join(format!("t-{partition}/00000000000000000000.log"));
    let partition =
        (0..2).find(|partition| std::fs::metadata(log(0, *partition)).unwrap().len() > 0).unwrap();
    let (_other, other_log) = other_log();
    std::fs::copy(other_log, log(0, partition)).unwrap();
    let verified = verify(&directories);
    assert_eq!(verified.code, Some(1));
    let findings = verified.json()["findings"].to_string();
    assert!(findings.contains(&format!("t-{partition} differs from")), "{findings}");
}

#[test]
fn a_node_is_drained_and_removed() {
    let root = tempfile::tempdir().unwrap();
    let directories: Vec<PathBuf> = (0..4).map(|node| root.path().join(format!("node-{node}"))).collect();
    let mut servers = Server::start_cluster(&directories);
    let status = status_when(&servers[0], |status| states(status) == ["active"; 4]);
    let last = |node: &&Value| servers[3].bootstrap.contains(node["address"].as_str().unwrap());
    let id = status["nodes"].as_array().unwrap().iter().find(last).unwrap()["id"].to_string();
    let create = ["topic", "create", "t", "--partitions", "8", "--replication-factor", "2"];
    servers[0].run(&create).ok();
    servers[0].run_with(&["produce", "t"], b"first\nsecond\n").ok();

    let early = servers[0].run(&["cluster", "unregister", &id]);
    assert!(early.code == Some(1) && early.stderr.contains("is running"), "{early:?}");
    let drain = ["cluster", "rebalance", "--json", "--drain", &id];
    let planned = servers[0].run(&[&drain[..], &["--dry-run"]].concat()).ok().json();
    let moved = servers[0].run(&drain).ok();
    assert_eq!(moved.json(), planned);
    assert!(planned.as_array().is_some_and(|partitions| !partitions.is_empty()), "{planned:#}");
    assert!(servers[0].run(&drain).ok().stderr.contains("the cluster is balanced"));

    servers.pop().unwrap().end(Signal::TERM);
    assert!(servers[0].run(&["cluster", "unregister", &id]).ok().stderr.contains("removed node"));
    let status = status_when(&servers[0], |status| states(status) == ["active"; 3]);
    assert_eq!((&status["under_replicated"], &status["leaderless"]), (&json!([]), &json!([])));
    let records = servers[0].run(&["consume", "t"]).ok();
    assert_eq!(records.text().lines().count(), 2);
    for server in servers {
        server.end(Signal::TERM);
    }
}

/// Returns a partition's log file from an unrelated server.
fn other_log() -> (TempDir, PathBuf) {
    let (server, directory) = crate::support::server();
    server.create("t", "1");
    server.run_with(&["produce", "t"], b"another\n").ok();
    server.end(Signal::TERM);
    let log = directory.path().join("data/t-0/00000000000000000000.log");
    (directory, log)
}
