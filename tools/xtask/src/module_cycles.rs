//! Finds import cycles between the top-level modules of each crate in `rust/` and between the modules of [`FOLDERS`],
//! and compares them with [`ACCEPTED`].
//!
//! Cycles that share a module form one *group*: each of its modules imports all others, directly or indirectly.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use serde_json::Value;

use crate::module_imports::{self, Imports};

/// A crate, the modules of a group, and the reason for their cycles.
type Accepted = (&'static str, &'static str, &'static str);

/// The cycles that are intended. Each entry must name exactly the modules of one group.
const ACCEPTED: [Accepted; 6] = [
    (
        "headwater-copier",
        "copy promotion",
        "a clone ends with a promotion, and a planned promotion first copies the rest",
    ),
    (
        "headwater-env",
        "crashsafe disk env net real sim",
        "`Env`, `Disk` and the sockets call the real or the simulated implementation, which use their types",
    ),
    (
        "headwater-log",
        "context flusher journal log log_dir pacing rebuild segment verify",
        "a directory flushes, checks and repairs its logs, which reach its flusher and checkpoints through `Context`",
    ),
    (
        "headwater-protocol",
        "message messages reader writer",
        "the traits name the generated `ApiKey`, and `Reader` and `Writer` call them for nested structures",
    ),
    (
        "headwater-python",
        "broker call consumer convert dropped errors hints outage producer runtime tables wait",
        "the classes take each other as arguments, and the hint of any error can name a failed embedded broker",
    ),
    (
        "headwater-security",
        "keys settings tls",
        "`Tls` is loaded from the settings, and the settings of a node's own clients hold a loaded `Tls`",
    ),
];

/// The crates and top-level modules whose children are checked too.
const FOLDERS: [(&str, &str); 1] = [("headwater-arrow", "formats")];

const THIS_FILE: &str = "tools/xtask/src/module_cycles.rs";

/// Returns the findings for the crates that `cargo metadata` reports.
pub(crate) fn check(metadata: &Value) -> Result<Vec<String>, String> {
    let read_file = |path: &Path| std::fs::read_to_string(path).ok();
    let mut crates = Vec::new();
    for (name, root) in crate_roots(metadata) {
        crates.push((name.to_owned(), module_imports::read(root, &[], &read_file)?));
        for (_, folder) in FOLDERS.iter().filter(|(owner, _)| *owner == name) {
            let file = root.with_file_name(folder).join("mod.rs");
            crates.push((format!("{name}/{folder}"), module_imports::read(&file, &[folder], &read_file)?));
        }
    }
    Ok(findings(&crates, &ACCEPTED))
}

/// Returns the package name and the root file of each library and program in `rust/`.
fn crate_roots(metadata: &Value) -> Vec<(&str, &Path)> {
    let folder = Path::new(metadata["workspace_root"].as_str().unwrap_or_default()).join("rust");
    let mut roots = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        for target in package["targets"].as_array().into_iter().flatten() {
            if !matches!(target["kind"][0].as_str(), Some("test" | "bench" | "example" | "custom-build"))
                && let (Some(name), Some(root)) = (package["name"].as_str(), target["src_path"].as_str())
                && Path::new(root).starts_with(&folder)
            {
                roots.push((name, Path::new(root)));
            }
        }
    }
    roots
}

fn findings(crates: &[(String, Imports)], accepted: &[Accepted]) -> Vec<String> {
    let mut findings = Vec::new();
    let mut unused = accepted.to_vec();
    for (name, imports) in crates {
        for group in groups(imports) {
            let mut overlapping = unused.extract_if(.., |(owner, modules, _)| {
                owner == name && modules.split(' ').any(|module| group.contains(module))
            });
            let listed = overlapping.next().map(|(_, modules, _)| modules.split(' ').collect());
            let listed: BTreeSet<&str> = listed.unwrap_or_default();
            if let Some(cycle) = group.difference(&listed).find_map(|new| shortest_cycle(imports, new)) {
                findings.push(format!(
                    "{name}: import cycle {cycle} (among {}); move the shared code to a lower module",
                    Vec::from_iter(group.iter().copied()).join(", ")
                ));
            }
            findings.extend(listed.difference(&group).map(|module| {
                format!(
                    "{name}: `{module}` has left its accepted cycle; remove it from the entry in {THIS_FILE}"
                )
            }));
        }
    }
    findings.extend(unused.iter().map(|(name, modules, reason)| {
        format!("{name}: the entry `{modules}` ({reason}) is no longer needed; remove it from {THIS_FILE}")
    }));
    findings
}

fn groups(imports: &Imports) -> BTreeSet<BTreeSet<&str>> {
    let reached: BTreeMap<&str, _> =
        imports.keys().map(|module| (module.as_str(), reachable(imports, module))).collect();
    let groups = reached.iter().map(|(module, others)| {
        others.keys().copied().filter(|other| reached[other].contains_key(module)).collect::<BTreeSet<_>>()
    });
    groups.filter(|group| !group.is_empty()).collect()
}

/// Returns the modules that `start` imports directly or indirectly, each with the one before it on a shortest path.
fn reachable<'a>(imports: &'a Imports, start: &'a str) -> BTreeMap<&'a str, &'a str> {
    let mut previous = BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(module) = queue.pop_front() {
        for imported in &imports[module] {
            previous.entry(imported.as_str()).or_insert_with(|| {
                queue.push_back(imported.as_str());
                module
            });
        }
    }
    previous
}

/// Returns a shortest cycle through `start`, as `a -> b -> a`.
fn shortest_cycle(imports: &Imports, start: &str) -> Option<String> {
    let previous = reachable(imports, start);
    let mut cycle = start.to_owned();
    let mut module = start;
    loop {
        module = *previous.get(module)?;
        cycle = format!("{module} -> {cycle}");
        if module == start {
            return Some(cycle);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A_AND_B: [Accepted; 1] = [("one", "a b", "intended")];

    /// Returns the findings for the crate `one`, without their remedies. In `edges`, `ab` means that `a` imports `b`.
    fn problems(edges: &str, accepted: &[Accepted]) -> Vec<String> {
        let mut imports = Imports::new();
        for (from, to) in edges.split(' ').map(|edge| edge.split_at(1)) {
            imports.entry(from.to_owned()).or_default().insert(to.to_owned());
            imports.entry(to.to_owned()).or_default();
        }
        let findings = findings(&[("one".to_owned(), imports)], accepted);
        findings.iter().map(|finding| finding.split_once(';').unwrap().0.to_owned()).collect()
    }

    #[test]
    fn allows_imports_without_a_cycle_and_accepted_cycles() {
        assert_eq!(problems("ab ac bc", &[]), [""; 0]);
        assert_eq!(problems("ab ba bc da", &A_AND_B), [""; 0]);
    }

    #[test]
    fn rejects_new_cycles() {
        assert_eq!(problems("ab bc ca cd", &[]), ["one: import cycle a -> b -> c -> a (among a, b, c)"]);
        assert_eq!(problems("ab ba bc cd dc", &A_AND_B), ["one: import cycle c -> d -> c (among c, d)"]);
    }

    #[test]
    fn rejects_a_group_that_has_grown() {
        assert_eq!(problems("ab ba bc cb", &A_AND_B), ["one: import cycle c -> b -> c (among a, b, c)"]);
    }

    #[test]
    fn rejects_entries_that_accept_too_much() {
        assert_eq!(problems("ab", &A_AND_B), ["one: the entry `a b` (intended) is no longer needed"]);
        assert_eq!(problems("ab ba bc", &[("one", "a b c", "")]), ["one: `c` has left its accepted cycle"]);
    }

    #[test]
    fn an_entry_only_applies_to_its_crate() {
        assert_eq!(problems("ab ba", &[("other", "a b", "")]).len(), 2);
    }

    #[test]
    fn checks_the_libraries_and_programs_in_rust() {
        let metadata = serde_json::json!({"workspace_root": "/w", "packages": [
            {"name": "new", "targets": [
                {"kind": ["cdylib"], "src_path": "/w/rust/new/src/lib.rs"},
                {"kind": ["bin"], "src_path": "/w/rust/new/src/main.rs"},
                {"kind": ["test"], "src_path": "/w/rust/new/tests/it/main.rs"}]},
            {"name": "xtask", "targets": [{"kind": ["lib"], "src_path": "/w/tools/xtask/src/lib.rs"}]}]});
        let roots = ["/w/rust/new/src/lib.rs", "/w/rust/new/src/main.rs"];
        assert_eq!(crate_roots(&metadata), roots.map(|root| ("new", Path::new(root))));
    }
}
