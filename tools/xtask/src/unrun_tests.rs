//! Finds unit tests that cargo would silently skip.
//!
//! Unit tests compile their crate a second time. So a crate without them has `test = false` in its manifest, which must
//! go when it gets its first one.

use std::path::{Path, PathBuf};

/// Returns a finding for each of `files`, relative to `root`, that has such a test.
pub(crate) fn check(root: &Path, files: &[PathBuf]) -> Vec<String> {
    let read = |path: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let findings = files.iter().filter_map(|file| {
        let folder = file.ancestors().find(|folder| folder.ends_with("src"))?.parent()?;
        // The program of the integration tests can include a module that needs nothing else of its crate.
        let included = format!("#[path = \"../../{}\"]", file.strip_prefix(folder).ok()?.display());
        let is_skipped = is_turned_off(&read(&folder.join("Cargo.toml")), &read(file))
            && !read(&folder.join("tests/it/main.rs")).contains(&included);
        let remedy = "move them to `tests/it`, or remove `test = false` from Cargo.toml";
        is_skipped.then(|| format!("{}: its tests do not run; {remedy}", file.display()))
    });
    findings.collect()
}

/// Returns whether `source` has a test, although the library in `manifest` has none.
fn is_turned_off(manifest: &str, source: &str) -> bool {
    let library = manifest.split_once("[lib]").and_then(|(_, rest)| rest.split("\n[").next());
    library.is_some_and(|settings| settings.contains("\ntest = false"))
        && source.lines().map(str::trim).any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_tests_that_are_turned_off() {
        let test = "    #[test]\nfn a() {}";
        assert!(is_turned_off("[lib]\ntest = false", test));
        assert!(!is_turned_off("[lib]\ndoctest = false\n[[bin]]\ntest = false", test));
        assert!(!is_turned_off("[lib]\ntest = false", "fn a() {}"));
    }
}
