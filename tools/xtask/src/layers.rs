//! `cargo xtask layers`: checks that each crate imports only from lower layers, and that only one crate imports each
//! heavy dependency. Also checks that the top-level modules of each crate form no import cycle, except accepted ones.
//!
//! Development dependencies are exempt. ARCHITECTURE.md explains the layers.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::module_cycles;

/// The layer of each crate of the workspace.
const LAYERS: [(&str, u8); 23] = [
    ("headwater-macros", 0),
    ("headwater-env", 0),
    ("headwater-error", 0),
    ("headwater-record", 0),
    ("headwater-access", 0),
    ("headwater-schema", 1),
    ("headwater-protocol", 1),
    ("headwater-log", 1),
    ("headwater-mirror", 1),
    ("headwater-security", 1),
    ("headwater-bucket", 2),
    ("headwater-client", 2),
    ("headwater-controller", 2),
    ("headwater-coordinator", 2),
    ("headwater-registry", 3),
    ("headwater-broker", 4),
    ("headwater-copier", 4),
    ("headwater-doctor", 4),
    ("headwater-arrow", 4),
    ("headwater-http", 5),
    ("headwater", 5),
    ("headwater-cli", 6),
    ("headwater-python", 7),
];

/// Crates outside the layers, which are not part of the wheel.
const DEVELOPMENT: [&str; 2] = ["headwater-bench", "xtask"];

/// Prefixes of external crates, and the crates that may import them.
const OWNERS: [(&str, &[&str]); 11] = [
    ("protox", &["headwater-schema"]),
    ("axum", &["headwater-http"]),
    ("hyper", &["headwater-http", "headwater-security", "headwater-bucket"]),
    ("object_store", &["headwater-bucket"]),
    ("openraft", &["headwater-controller"]),
    ("pyo3", &["headwater-python"]),
    ("arrow", &["headwater-arrow"]),
    ("parquet", &["headwater-arrow"]),
    ("rcgen", &["headwater-security"]),
    ("ring", &["headwater-security"]),
    ("tokio-rustls", &["headwater-security"]),
];

/// Crates that the Python extension module needs to exchange Arrow data over the C interface, and to pickle it.
const PYTHON_ARROW: [&str; 3] = ["arrow-array", "arrow-schema", "arrow-ipc"];

/// Checks the dependencies that `cargo metadata` reports.
pub fn run(root: &Path) -> Result<(), String> {
    let output = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()))
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .current_dir(root)
        .output()
        .map_err(|e| format!("cargo metadata: {e}"))?;
    if !output.status.success() {
        return Err(format!("cargo metadata: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let metadata: Value =
        serde_json::from_slice(&output.stdout).map_err(|e| format!("cargo metadata: {e}"))?;
    let imports = imports(&metadata);
    let mut findings: Vec<String> = imports.iter().filter_map(|(from, to)| violation(from, to)).collect();
    findings.extend(module_cycles::check(&metadata)?);
    if findings.is_empty() {
        println!("all {} imports respect the layers, and the modules form no new cycle", imports.len());
        return Ok(());
    }
    Err(findings.join("\n"))
}

/// Returns pairs of (crate, dependency), without development dependencies.
fn imports(metadata: &Value) -> Vec<(String, String)> {
    let mut imports = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            if dependency["kind"].as_str() != Some("dev")
                && let (Some(from), Some(to)) = (package["name"].as_str(), dependency["name"].as_str())
            {
                imports.push((from.to_owned(), to.to_owned()));
            }
        }
    }
    imports
}

fn layer(name: &str) -> Option<u8> {
    LAYERS.iter().find(|(own, _)| *own == name).map(|(_, layer)| *layer)
}

/// Returns a finding if `from` must not import `to`.
fn violation(from: &str, to: &str) -> Option<String> {
    if DEVELOPMENT.contains(&from) {
        return None;
    }
    let Some(own) = layer(from) else {
        return Some(format!("{from} has no layer; add it to tools/xtask/src/layers.rs and ARCHITECTURE.md"));
    };
    if to.starts_with("headwater-") || DEVELOPMENT.contains(&to) {
        return match layer(to) {
            Some(other) if other < own => None,
            Some(other) => Some(format!(
                "{from} (layer {own}) imports {to} (layer {other}); move the shared code to a lower layer"
            )),
            None => Some(format!(
                "{from} imports {to}, which is not part of the wheel; make it a development dependency"
            )),
        };
    }
    let (prefix, owners) =
        OWNERS.iter().find(|(prefix, _)| to == *prefix || to.starts_with(&format!("{prefix}-")))?;
    let allowed = from == "headwater-python" && PYTHON_ARROW.contains(&to);
    (!owners.contains(&from) && !allowed).then(|| {
        format!(
            "{from} imports {to}, but only {} may import {prefix}; use the types of that crate",
            owners.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_forbidden_imports() {
        for (from, to) in [
            ("headwater-record", "headwater-env"),
            ("headwater-log", "headwater-protocol"),
            ("headwater-client", "headwater-broker"),
            ("headwater-broker", "openraft"),
            ("headwater-cli", "pyo3"),
            ("headwater-client", "arrow-array"),
            ("headwater-python", "arrow-select"),
            ("headwater-cli", "parquet"),
            ("headwater-log", "xtask"),
            ("headwater-common", "bytes"),
        ] {
            assert!(violation(from, to).is_some(), "{from} imports {to}");
        }
    }

    #[test]
    fn accepts_allowed_imports() {
        for (from, to) in [
            ("headwater-log", "headwater-record"),
            ("headwater-broker", "headwater-controller"),
            ("headwater-controller", "openraft"),
            ("headwater-python", "arrow-array"),
            ("headwater-arrow", "parquet"),
            ("headwater-record", "bytes"),
            ("xtask", "headwater-python"),
        ] {
            assert_eq!(violation(from, to), None);
        }
    }

    #[test]
    fn ignores_development_dependencies() {
        let metadata = serde_json::json!({"packages": [{"name": "headwater-env", "dependencies": [
            {"name": "headwater-broker", "kind": "dev"}, {"name": "bytes", "kind": null}]}]});
        assert_eq!(imports(&metadata), [("headwater-env".to_owned(), "bytes".to_owned())]);
    }
}
