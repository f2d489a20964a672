//! `start` as a process: signals, crashes and locks.

use std::io::Read;
use std::process::Stdio;

use rustix::process::Signal;

use crate::support::{Server, headwater, run, server, wait};

#[test]
fn a_signal_shuts_the_server_down_cleanly() {
    for how in [Signal::TERM, Signal::INT] {
        let (server, directory) = server();
        server.create("t", "2");
        server.run_with(&["produce", "t"], b"a\nb\n").ok();
        let (status, rest) = server.end(how);
        assert_eq!((status.code(), rest.as_str()), (Some(0), ""), "exactly one line on stdout");
        let data = directory.path().join("data");
        assert!(data.join(".kafka_cleanshutdown").exists());
        let verified = run(&["verify", data.to_str().unwrap(), "--json"]).ok().json();
        assert_eq!(verified["findings"], serde_json::json!([]), "{verified}");
        let again = Server::start(&data);
        assert_eq!(again.run(&["consume", "t"]).ok().stdout.len(), 4);
    }
}

#[test]
fn acknowledged_records_survive_a_kill() {
    let (server, directory) = server();
    server.create("t", "1");
    let lines: String = (0..5000).map(|number| format!("{number}\n")).collect();
    server.run_with(&["produce", "t"], lines.as_bytes()).ok();
    let (status, _) = server.end(Signal::KILL);
    assert_eq!(status.code(), None);
    let data = directory.path().join("data");
    let verified = run(&["verify", data.to_str().unwrap()]);
    assert_eq!(verified.code, Some(0), "{verified:?}");
    let again = Server::start(&data);
    assert_eq!(again.run(&["consume", "t"]).ok().text(), lines);
}

#[test]
fn a_locked_directory_names_the_process_that_uses_it() {
    let (server, directory) = server();
    let data = directory.path().join("data");
    let data = data.to_str().unwrap();
    let pid = server.child.id().to_string();
    for arguments in [&["start", "--listen", "127.0.0.1:0", "--data", data][..], &["verify", data]] {
        let done = run(arguments);
        assert_eq!((done.code, done.text()), (Some(1), ""), "{done:?}");
        let error = done.stderr.lines().find(|line| line.starts_with("error: ")).unwrap();
        assert!(error.contains(&format!("process {pid}")), "{done:?}");
        assert!(done.stderr.contains("\nhint: "), "{done:?}");
    }
}

#[test]
fn a_port_in_use_is_explained() {
    let (server, directory) = server();
    let other = directory.path().join("other");
    let done = run(&["start", "--listen", &server.bootstrap, "--data", other.to_str().unwrap()]);
    assert_eq!(done.code, Some(1));
    assert!(done.stderr.contains(&format!("error: cannot listen on {}", server.bootstrap)), "{done:?}");
    assert!(done.stderr.contains("`--listen HOST:0` picks a free port"), "{done:?}");
}

#[test]
fn start_warns_about_public_addresses_and_unknown_settings() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "# a comment\nnode.id=7\nno.such.key=1\n").unwrap();
    let mut child = headwater()
        .args([
            "start",
            "--listen",
            "0.0.0.0:0",
            "--advertise",
            "localhost:19092",
            "--log",
            "warn",
            "--config-file",
        ])
        .arg(&file)
        .arg("--data")
        .arg(directory.path().join("data"))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = [0; 1];
    child.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
    crate::support::signal(&child, Signal::TERM);
    assert_eq!(wait(&mut child).code(), Some(0));
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert!(stderr.contains("warning: ignoring unknown setting `no.such.key`"), "{stderr}");
    assert!(
        stderr.contains("warning: listening on `0.0.0.0:0`, reachable from other machines, without"),
        "{stderr}"
    );
    let properties = std::fs::read_to_string(directory.path().join("data/meta.properties")).unwrap();
    assert!(properties.contains("node.id=7"), "{properties}");
}

#[test]
fn shutdown_is_logged() {
    let directory = tempfile::tempdir().unwrap();
    let mut child = headwater()
        .args(["start", "--listen", "127.0.0.1:0", "--data"])
        .arg(directory.path())
        .spawn()
        .unwrap();
    let mut line = [0; 1];
    child.stdout.as_mut().unwrap().read_exact(&mut line).unwrap();
    crate::support::signal(&child, Signal::INT);
    assert_eq!(wait(&mut child).code(), Some(0));
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert!(stderr.contains("stopping signal=\"SIGINT\"") && stderr.contains("stopped"), "{stderr}");
    assert!(!stderr.contains('\u{1b}'), "no colors outside a terminal");
}
