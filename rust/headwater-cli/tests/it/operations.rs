//! Commands that change a cluster: `cluster rebalance` with its options, and `cluster recover`.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Child;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Server, run, signal, wait};

/// Starts a cluster, and returns its servers and directories in the order of their node ids.
fn cluster(count: usize) -> (Vec<Server>, Vec<PathBuf>, TempDir) {
    let root = tempfile::tempdir().unwrap();
    let directories: Vec<PathBuf> = (0..count).map(|node| root.path().join(format!("node-{node}"))).collect();
    let mut nodes: Vec<_> = Server::start_cluster(&directories).into_iter().zip(directories).collect();
    nodes.sort_by_cached_key(|(_, directory)| {
        let properties = std::fs::read_to_string(directory.join("meta.properties")).unwrap();
        properties.lines().find(|line| line.starts_with("node.id=")).unwrap().to_owned()
    });
    let (servers, directories) = nodes.into_iter().unzip();
    (servers, directories, root)
}

/// Returns the settings of topic `t` and of node 1 that throttle replication.
fn throttles(server: &Server) -> Vec<String> {
    let describe = |resource: [&str; 2]| {
        let rows = server.run(&[&["config", "describe", "--changed", "--json"], &resource[..]].concat());
        rows.ok().json().as_array().unwrap().clone()
    };
    let rows = [describe(["--topic", "t"]), describe(["--broker", "1"])].concat();
    let name = |row: &Value| row["name"].as_str().unwrap().to_owned();
    rows.iter().map(name).filter(|name| name.contains("throttled")).collect()
}

/// Reads the messages of a command until one contains `text`.
fn read_until(child: &mut Child, text: &str) {
    let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains(text)), "the command ended without `{text}`");
}

#[test]
fn a_throttled_drain_is_interrupted_cancelled_completed_and_undone() {
    let (servers, _, _root) = cluster(3);
    let server = &servers[0];
    server.run(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "1"]).ok();
    // Far more than one fetch of a follower, in every partition.
    let records = format!("{}\n", "x".repeat(100_000)).repeat(40);
    for partition in ["0", "1", "2"] {
        let produce = ["produce", "t", "--partition", partition, "-X", "compression.type=none"];
        server.run_with(&produce, records.as_bytes()).ok();
    }

    let mut draining = server.spawn(&["cluster", "rebalance", "--drain", "3", "--throttle", "1kB"]);
    read_until(&mut draining, "to copy records");
    signal(&draining, Signal::INT);
    read_until(&mut draining, "the moves continue");
    assert_eq!(wait(&mut draining).code(), Some(130));
    assert_eq!(throttles(server).len(), 4);

    let cancelled = server.run(&["cluster", "rebalance", "--cancel"]).ok().stderr;
    for text in ["cancelled the moves of 1 partition", "removed the throttle", "node 3 stays drained"] {
        assert!(cancelled.contains(text), "{cancelled}");
    }
    assert_eq!(throttles(server), [""; 0]);

    let drained = server.run(&["cluster", "rebalance", "--drain", "3", "--throttle", "1GiB/s"]).ok().stderr;
    for text in ["moved 1 partition", "removed the throttle", "node 3 keeps its vote"] {
        assert!(drained.contains(text), "{drained}");
    }
    assert!(server.run(&["cluster", "rebalance"]).ok().stderr.contains("the cluster is balanced"));
    assert!(
        server.run(&["cluster", "rebalance", "--undrain", "3"]).ok().stderr.contains("moved 1 partition")
    );
    assert_eq!(server.run(&["cluster", "rebalance", "--throttle", "fast"]).code, Some(2));
}

#[test]
fn a_drain_names_the_stopped_node_that_it_waits_for() {
    let (mut servers, _, _root) = cluster(4);
    let status = servers[0].run(&["cluster", "rebalance", "--drain", "4"]).ok().stderr;
    assert!(!status.contains("keeps its vote"), "{status}");
    servers.pop().unwrap().end(Signal::TERM);
    servers[0].run(&["cluster", "rebalance", "--undrain", "4"]).ok();
    let mut draining = servers[0].spawn(&["cluster", "rebalance", "--drain", "3"]);
    read_until(&mut draining, "waiting for node 4, which is not running, to take over the vote of node 3");
    signal(&draining, Signal::INT);
    wait(&mut draining);
}

#[test]
fn a_lost_quorum_is_recovered_after_confirmation() {
    let (mut servers, directories, _root) = cluster(3);
    servers[0].run(&["topic", "create", "t", "-c", "min.insync.replicas=1"]).ok();
    servers[0].run_with(&["produce", "t"], b"first\nsecond\n").ok();
    let recover = |options: &[&str]| {
        run(&[&["cluster", "recover", "--data", directories[0].to_str().unwrap()], options].concat())
    };
    let rejected = |options: &[&str], text: &str| {
        let outcome = recover(options);
        assert!(outcome.code == Some(1) && outcome.stderr.contains(text), "{outcome:?}");
    };
    rejected(&["--yes"], "stop the node first");
    // Paused, so that they cannot remove the first node from the ISR.
    servers[1..].iter().for_each(|server| signal(&server.child, Signal::STOP));
    servers.clear();
    rejected(&[], "`--yes` confirms it");
    let planned = recover(&["--dry-run"]).ok();
    assert!(planned.text().contains("this node") && planned.stderr.contains("warning:"), "{planned:?}");
    recover(&["--yes"]).ok();
    rejected(&["--yes"], "is not lost");

    let server = Server::start(&directories[0]);
    server.run_with(&["produce", "t"], b"third\n").ok();
    assert_eq!(server.run(&["consume", "t"]).ok().text(), "first\nsecond\nthird\n");
    server.end(Signal::TERM);
    run(&["verify", directories[0].to_str().unwrap()]).ok();
}
