//! `verify` and `export`, with and without a server.

use std::path::{Path, PathBuf};

use parquet::file::reader::{FileReader, SerializedFileReader};
use rustix::process::Signal;
use serde_json::json;

use crate::support::{run, server};

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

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
fn a_topic_is_exported_from_a_server_and_from_its_directory() {
    let (server, directory) = server();
    server.create("t", "2");
    let lines: String = (0..1000).map(|number| format!("{number}:{number}\n")).collect();
    server.run_with(&["produce", "t", "-K", ":"], lines.as_bytes()).ok();
    let online = directory.path().join("online.parquet");
    let online_text = online.to_str().unwrap();
    let report = server.run(&["export", "t", "--to", online_text, "--json"]).ok().json();
    assert_eq!(report["rows"], json!(1000));
    let names: Vec<PathBuf> =
        files(&online).iter().map(|path| path.strip_prefix(&online).unwrap().to_owned()).collect();
    assert!(names.contains(&PathBuf::from("partition=0/part-00000.parquet")), "{names:?}");
    assert!(names.contains(&PathBuf::from("partition=1/part-00000.parquet")), "{names:?}");

    let failed = server.run(&["export", "t", "--to", online_text, "--start", "0"]);
    assert_eq!(failed.code, Some(1));
    assert!(failed.stderr.contains("hint: `--overwrite` replaces it"), "{failed:?}");
    let part =
        server.run(&["export", "t", "--to", online_text, "--overwrite", "--partitions", "1", "--start", "2"]);
    let stderr = part.ok().stderr;
    assert!(stderr.starts_with("exported ") && stderr.contains(" records of `t` to "), "{stderr}");
    assert_eq!(
        files(&online).iter().filter(|path| path.extension().is_some_and(|e| e == "parquet")).count(),
        1
    );
    let missing = server.run(&["export", "missing", "--to", directory.path().join("x").to_str().unwrap()]);
    assert_eq!(missing.code, Some(1));
    assert!(missing.stderr.starts_with("error: there is no topic `missing`"), "{missing:?}");

    server.end(Signal::TERM);
    let data = directory.path().join("data");
    let before = files(&data);
    let offline = directory.path().join("offline.parquet");
    let arguments =
        ["export", "t", "--data", data.to_str().unwrap(), "--to", offline.to_str().unwrap(), "--json"];
    assert_eq!(run(&arguments).ok().json()["rows"], json!(1000));
    assert_eq!(files(&data), before, "export does not change the directory");
}

#[test]
fn typed_values_are_exported_as_columns() {
    let (server, directory) = server();
    server.create("t", "1");
    let lines = b"{\"carrier\": \"UA\", \"delay\": 1}\n{\"delay\": 2}\nnot json\n";
    server.run_with(&["produce", "t"], lines).ok();
    let target = directory.path().join("t.parquet");
    let export = |more: &[&str]| {
        let fixed = ["export", "t", "--to", target.to_str().unwrap(), "--overwrite"];
        server.run(&[&fixed[..], more].concat())
    };
    let typed = ["--value-format", "json", "--value-schema", "carrier string, delay long"];

    let failed = export(&typed);
    assert_eq!(failed.code, Some(1));
    assert!(
        failed.stderr.starts_with("error: t-0: the value at offset 2 is bad: not a JSON object"),
        "{failed:?}"
    );
    assert!(failed.stderr.contains("hint: `--bad-rows column`"), "{failed:?}");
    assert!(!target.exists());

    export(&[&typed[..], &["--bad-rows", "column", "--columns", "offset,value"]].concat()).ok();
    assert_eq!(columns_of(&target), ["offset", "carrier", "delay", "value_error", "value_raw"]);

    let stderr = export(&["--value-format", "json", "--sample", "2", "--end", "2"]).ok().stderr;
    assert!(
        stderr.starts_with("value schema, from 2 records: carrier string, delay long\nexported 2 records"),
        "{stderr}"
    );
    let names = ["key", "carrier", "delay", "topic", "offset", "timestamp", "timestamp_type", "headers"];
    assert_eq!(columns_of(&target), names);
    let stderr = export(&["--value-format", "json", "--sample", "2", "--end", "2", "--quiet"]).ok().stderr;
    assert_eq!(stderr, "");

    for (wrong, message) in [
        (&["--value-schema", "a long"][..], "--value-format"),
        (&["--value-format", "json", "--value-schema", "a number"], "unknown type `number` at character 3"),
        (&["--columns", "delay"], "unknown column `delay`\nhint: available columns: key, value, topic"),
    ] {
        let failed = export(wrong);
        assert_eq!(failed.code, Some(2), "{failed:?}");
        assert!(failed.stderr.contains(message), "{failed:?}");
    }
}

/// Returns the column names of an export's first file.
fn columns_of(target: &Path) -> Vec<String> {
    let file = std::fs::File::open(target.join("partition=0/part-00000.parquet")).unwrap();
    let reader = SerializedFileReader::new(file).unwrap();
    let schema = reader.metadata().file_metadata().schema_descr().root_schema().get_fields().to_vec();
    schema.iter().map(|field| field.name().to_owned()).collect()
}

#[test]
fn an_export_of_many_fetches_is_complete() {
    let (server, directory) = server();
    server.create("t", "1");
    // Too much for one fetch response: several responses are buffered while the files are written.
    let lines: String = (0..80_000).map(|number| format!("{number:0>100}\n")).collect();
    server.run_with(&["produce", "t"], lines.as_bytes()).ok();
    let target = directory.path().join("t.parquet");
    let report = server.run(&["export", "t", "--to", target.to_str().unwrap(), "--json"]).ok().json();
    assert_eq!(report["rows"], json!(80_000));
}

#[test]
fn repair_skips_a_damaged_batch_after_confirmation() {
    let (server, directory) = server();
    server.create("t", "1");
    for line in ["first\n", "second\n", "third\n"] {
        server.run_with(&["produce", "t"], line.as_bytes()).ok();
    }
    let data = directory.path().join("data");
    let (path, segment) = (data.to_str().unwrap(), data.join("t-0/00000000000000000000.log"));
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
