//! Finds tests that cargo would skip without a word.
//!
//! Unit tests compile their crate a second time, and a search for examples compiles a part of it. So a crate without
//! them has `test = false` or `doctest = false` in its manifest, which must go when it gets its first one.

use std::path::{Path, PathBuf};

/// Returns a finding for each of `files`, relative to `root`, that has such a test.
pub(crate) fn check(root: &Path, files: &[PathBuf]) -> Vec<String> {
    let read = |path: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")) {
        let Some(folder) = file.ancestors().find(|folder| folder.ends_with("src")).and_then(Path::parent)
        else {
            continue;
        };
        let Some(setting) = hiding_setting(&read(&folder.join("Cargo.toml")), &read(file)) else { continue };
        // The program of the integration tests can include a module that needs nothing else of its crate.
        let included = format!("#[path = \"../../{}\"]", file.strip_prefix(folder).unwrap_or(file).display());
        if setting != "test" || !read(&folder.join("tests/it/main.rs")).contains(&included) {
            findings.push(format!(
                "{}: its tests do not run; move them to `tests/`, or remove `{setting} = false` from Cargo.toml",
                file.display()
            ));
        }
    }
    findings
}

/// Returns the setting in `[lib]` that turns off a test in `source`.
fn hiding_setting(manifest: &str, source: &str) -> Option<&'static str> {
    let library = manifest.split_once("[lib]")?.1.split("\n[").next()?;
    let lines = || source.lines().map(str::trim);
    let has_test = lines().any(|line| line == "#[test]" || line.starts_with("#[tokio::test"));
    let comments = lines().filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
    let has_example = fences.step_by(2).any(|language| language != "text");
    [("test", has_test), ("doctest", has_example)]
        .into_iter()
        .find(|(setting, exists)| *exists && library.contains(&format!("\n{setting} = false")))
        .map(|(setting, _)| setting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_tests_and_examples_that_are_turned_off() {
        let (test, example) = ("    #[test]\nfn a() {}", "//! ```text\n//! ```\n/// ```\n/// ```");
        assert_eq!(hiding_setting("[lib]\ntest = false", test), Some("test"));
        assert_eq!(hiding_setting("[lib]\ndoctest = false", example), Some("doctest"));
        assert_eq!(hiding_setting("[lib]\ndoctest = false\n[[bin]]\ntest = false", test), None);
        assert_eq!(hiding_setting("[lib]\ntest = false", example), None);
        assert_eq!(hiding_setting("[lib]\ndoctest = false", "//! ```text\n//! ```"), None);
    }
}
