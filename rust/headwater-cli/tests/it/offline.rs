//! `verify` and `repair`.

use rustix::process::Signal;
use serde_json::json;

use crate::support::{run, server};

#[test]
fn verify_reports_file_and_position_of_damage() {
    let (server, directory) = server();
    server.create("t", "1");
    server.run_with(&["produce", "t"], b"first\n").ok();
    server.run_with(&["produce", "t"], b"second\n").ok();
    server.end(Signal::TERM);
    let data = directory.path().join("data");
    let segment = data.join("t-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let place = bytes.windows(6).position(|window| window == b"second").unwrap();
    bytes[place] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    let done = run(&["verify", data.to_str().unwrap()]);
    assert_eq!(done.code, Some(1));
    let line = done.text().lines().find(|line| line.contains(segment.to_str().unwrap())).unwrap();
    assert!(line.starts_with("error: ") && line.contains(" at byte "), "{line}");
    let done = run(&["verify", data.to_str().unwrap(), "--json"]);
    assert_eq!(done.code, Some(1));
    assert_eq!(done.json()["ok"], json!(false));
    assert!(done.json()["findings"][0]["position"].is_u64());
}

#[test]
fn verify_does_not_create_a_missing_directory() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    let done = run(&["verify", missing.to_str().unwrap()]);
    assert_eq!(done.code, Some(1));
    assert!(done.stderr.starts_with("error: there is no directory"), "{done:?}");
    assert!(!missing.exists());
}

#[test]
fn repair_skips_a_damaged_batch_after_confirmation() {
    let (server, directory) = server();
    server.create("t", "1");
    for line in ["first\n", "second\n", "third\n"] {
        server.run_with(&["produce", "t"], line.as_bytes()).ok();
    }
    let data = directory.path().join("data");
    let path = data.to_str().unwrap();
    let segment = data.join("t-0/00000000000000000000.log");
    assert!(run(&["repair", path]).stderr.contains("is in use"));
    server.end(Signal::TERM);
    let mut bytes = std::fs::read(&segment).unwrap();
    let place = bytes.windows(6).position(|window| window == b"second").unwrap();
    bytes[place..place + 6].fill(0);
    std::fs::write(&segment, &bytes).unwrap();

    let server = crate::support::Server::start(&data);
    let done = server.run(&["consume", "t"]);
    assert_eq!((done.code, done.text()), (Some(1), "first\n"));
    assert!(
        done.stderr.contains("offset 1 is damaged") && done.stderr.contains("headwater repair"),
        "{done:?}"
    );
    server.end(Signal::TERM);

    let done = run(&["repair", path]);
    assert!(done.code == Some(1) && done.text().starts_with("t-0: offsets 1 to 1 are lost"), "{done:?}");
    assert_eq!(std::fs::read(&segment).unwrap(), bytes);
    let report = run(&["repair", path, "--yes", "--json"]).ok().json();
    assert_eq!((&report["repaired"], &report["damage"][0]["lost_offsets"]), (&json!(true), &json!(1)));
    run(&["verify", path]).ok();
    let server = crate::support::Server::start(&data);
    assert_eq!(server.run(&["consume", "t"]).ok().text(), "first\nthird\n");
}
