//! `cargo xtask features`: checks that the development wheel and the tests share one build of every dependency, and
//! that the release wheel contains no test code.
//!
//! Cargo builds a crate with the union of the features that the packages of one command request. If a development
//! dependency requests an additional feature, `cargo test` compiles that crate and everything that depends on it a
//! second time. The simulation is such a feature, so `tools/scripts/install-wheel` enables it in development wheels.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// The feature that compiles the simulation.
const SIMULATION: &str = "headwater-log/sim";

/// Compares the features of the wheel's dependencies with those of the same crates in the tests. This includes
/// procedural macros, because all crates that use a macro are compiled again with it.
pub fn run(root: &Path) -> Result<(), String> {
    let wheel = ["--package", "headwater-python", "--edges", "normal,build"];
    let release = resolved(root, &wheel)?;
    let wheel = resolved(root, &[&wheel[..], &["--features", SIMULATION]].concat())?;
    let tests = resolved(root, &["--workspace", "--edges", "normal,build,dev"])?;
    let mut findings = differences(&wheel, &tests);
    findings.extend(release.iter().filter(|entry| has_test_code(entry)).map(|entry| {
        format!("the release wheel builds {entry}; request the test feature in [dev-dependencies] only")
    }));
    if findings.is_empty() {
        println!("{} crates have the same features in the wheel and in the tests", wheel.len());
        return Ok(());
    }
    Err(findings.join("\n"))
}

/// Returns an entry `name version [features]` for each crate that cargo would build.
fn resolved(root: &Path, selection: &[&str]) -> Result<BTreeSet<String>, String> {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()))
        .args(["tree", "--locked", "--prefix", "none", "--no-dedupe", "--format", "{p} [{f}]"])
        .args(selection)
        .current_dir(root)
        .output()
        .map_err(|e| format!("cargo tree: {e}"))?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

/// Returns whether an entry has the simulation or tokio's clock for tests.
fn has_test_code(entry: &str) -> bool {
    let features = entry.split_once('[').map_or("", |(_, features)| features.trim_end_matches(']'));
    features.split(',').any(|feature| feature == "sim" || feature == "test-util")
}

fn differences(wheel: &BTreeSet<String>, tests: &BTreeSet<String>) -> Vec<String> {
    let package = |entry: &str| entry.split(" [").next().unwrap_or_default().to_owned();
    let in_tests = |name: &str| {
        let same: Vec<&str> =
            tests.iter().filter(|entry| package(entry) == name).map(String::as_str).collect();
        same.join(", ")
    };
    wheel
        .difference(tests)
        .map(|entry| {
            format!(
                "the wheel builds {entry}, the tests build {}; request the same features in Cargo.toml",
                in_tests(&package(entry))
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(of: &[&str]) -> BTreeSet<String> {
        of.iter().map(|entry| (*entry).to_owned()).collect()
    }

    #[test]
    fn reports_a_feature_that_only_the_tests_have() {
        let wheel = entries(&["snap v1.0 []", "zstd v0.14 [std]"]);
        let tests = entries(&["proptest v1.0 [std]", "snap v1.0 []", "zstd v0.14 [legacy,std]"]);
        let findings = differences(&wheel, &tests);
        assert_eq!(findings.len(), 1);
        assert!(findings[0].contains("zstd v0.14 [std]") && findings[0].contains("zstd v0.14 [legacy,std]"));
    }

    #[test]
    fn finds_test_code() {
        assert!(
            has_test_code("tokio v1.0 [rt,test-util,time]") && has_test_code("headwater-env v0.1.0 [sim]")
        );
        assert!(!has_test_code("simd v1.0 [simple]") && !has_test_code("tokio v1.0 []"));
    }

    #[test]
    fn accepts_crates_that_only_the_tests_have() {
        assert!(
            differences(&entries(&["snap v1.0 []"]), &entries(&["proptest v1", "snap v1.0 []"])).is_empty()
        );
    }
}
