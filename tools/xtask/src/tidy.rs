//! `cargo xtask tidy`: checks the text of the sources. Each finding explains how to fix it.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::codegen::MARK;
use crate::unrun_tests;

/// The maximum number of lines of a hand-written Rust file.
const LINES_MAX: usize = 800;

/// This file, which is exempt from the check of messages because it has examples of them.
const THIS_FILE: &str = "tools/xtask/src/tidy.rs";

/// Calls whose first string is the message of an error for a user.
const MESSAGE_CALLS: [&str; 11] = [
    "misuse(",
    "invalid_argument(",
    "Misuse(",
    "Conflict(",
    "Incomplete(",
    "Error::Invalid(",
    "Error::Failed(",
    "SettingsError(",
    "Failure::new(",
    "Failure::usage(",
    "job.warn(",
];

/// Returns whether `arguments`, the code after the opening parenthesis of a call, has a message with `; `.
fn has_hint_in_message(arguments: &str) -> bool {
    let mut parts = arguments.split('"');
    // Even parts are code, and odd parts are strings.
    while let (Some(code), Some(string)) = (parts.next(), parts.next()) {
        if code.replace("()", "").contains(')') || code.contains("hint(") {
            break;
        }
        if string.contains("; ") {
            return true;
        }
    }
    false
}

/// Splits `code` at the commas that are outside brackets and strings.
fn split_at_commas(code: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    let mut quote = None;
    for (index, character) in code.char_indices() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '"' | '\'') => quote = Some(character),
            (None, '(' | '[' | '{') => depth += 1,
            (None, ')' | ']' | '}') => depth -= 1,
            (None, ',') if depth == 0 => {
                parts.push(code[start..index].trim());
                start = index + 1;
            }
            _ => {}
        }
    }
    parts.push(code[start..].trim());
    parts
}

/// Returns the variables and the values of a Rust statement of the form `let (…) = (…);`.
fn rust_assignment(line: &str) -> Option<(&str, &str)> {
    let line = line.trim();
    let inside = line.strip_prefix("let ").unwrap_or(line).strip_prefix('(')?.strip_suffix(");")?;
    inside.split_once(") = (")
}

/// Returns the variables and the values of a Python assignment.
fn python_assignment(line: &str) -> Option<(&str, &str)> {
    let (variables, values) = line.trim().split_once(" = ")?;
    let is_code = variables.split(", ").all(|variable| !variable.contains(' '));
    let without_comment = values.split("  #").next()?;
    is_code.then_some((variables, without_comment))
}

/// Returns whether an assignment gives several variables a value each. A swap is one step.
fn has_several_steps((variables, values): (&str, &str)) -> bool {
    let variables = split_at_commas(variables);
    let values = split_at_commas(values);
    let is_swap = variables.iter().eq(values.iter().rev());
    variables.len() > 1 && variables.len() == values.len() && !is_swap
}

/// Code that must not be committed, and what to write instead.
fn banned() -> [(String, &'static str); 4] {
    // Split in two, because this check includes this file.
    [
        (["FIX", "ME"].concat(), "fix it, or document the limitation"),
        (["to", "do!("].concat(), "write the code, or remove the function"),
        (["unimple", "mented!("].concat(), "return an error that names the unsupported feature"),
        (["db", "g!("].concat(), "use `tracing`"),
    ]
}

/// Checks all text files that Git tracks or does not ignore.
pub fn run(root: &Path) -> Result<(), String> {
    let files = files(root)?;
    let mut findings = unrun_tests::check(root, &files);
    for path in &files {
        let Ok(text) = std::fs::read_to_string(root.join(path)) else { continue };
        check(path, &text, &mut findings);
    }
    if findings.is_empty() {
        println!("{} files are tidy", files.len());
        return Ok(());
    }
    Err(findings.join("\n"))
}

/// Returns the files below `root` that Git tracks or does not ignore, relative to it.
fn files(root: &Path) -> Result<Vec<PathBuf>, String> {
    let output = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root)
        .output()
        .map_err(|e| format!("git: {e}"))?;
    if !output.status.success() {
        return Err(format!("git: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(PathBuf::from).collect())
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension()
        .and_then(|extension| extension.to_str())
        .is_some_and(|extension| extensions.contains(&extension))
}

/// Adds a finding `path:line: message` for each problem in `text`.
fn check(path: &Path, text: &str, findings: &mut Vec<String>) {
    let mut find =
        |line: usize, finding: &str| findings.push(format!("{}:{line}: {finding}", path.display()));
    let is_script = text.starts_with("#!");
    if !is_script
        && !has_extension(path, &["rs", "py", "pyi", "toml", "md", "ipynb", "schema", "sh", "yml", "yaml"])
    {
        return;
    }
    let generated = text.starts_with(MARK);
    for (index, line) in text.lines().enumerate() {
        if line.ends_with([' ', '\t', '\r']) {
            find(index + 1, "white space at the end of the line; remove it");
        }
        let assignment = match path.extension().and_then(|extension| extension.to_str()) {
            Some("rs") => rust_assignment(line),
            Some("py") => python_assignment(line),
            _ => None,
        };
        if assignment.is_some_and(has_several_steps) {
            find(index + 1, "several assignments in one statement; write each on its own line");
        }
        for (word, instead) in banned() {
            if has_extension(path, &["rs", "py", "pyi"]) && line.contains(&word) {
                find(index + 1, &format!("`{word}`; {instead}"));
            }
        }
    }
    if !text.is_empty() && !text.ends_with('\n') {
        find(text.lines().count(), "no newline at the end of the file; add one");
    }
    if !has_extension(path, &["rs"]) {
        return;
    }
    let checks_messages = !generated && path != Path::new(THIS_FILE);
    for call in MESSAGE_CALLS.iter().filter(|_| checks_messages) {
        for (start, _) in text.match_indices(call) {
            let (before, arguments) = text.split_at(start + call.len());
            if has_hint_in_message(arguments) {
                find(before.lines().count(), "a hint in the message of an error; use `with_hint`");
            }
        }
    }
    let in_generated_folder = path.starts_with("rust/headwater-protocol/src/messages")
        || path.starts_with("rust/headwater-protocol/src/records");
    if in_generated_folder && !generated {
        find(1, "hand-written file in a folder for generated code; move it elsewhere");
    }
    let documented = text.lines().find(|line| !line.is_empty() && !line.starts_with("// @generated"));
    if !documented.is_some_and(|line| line.starts_with("//!")) {
        find(1, "the file does not start with a `//!` comment; describe its purpose");
    }
    let lines = text.lines().count();
    if lines > LINES_MAX && !generated {
        find(lines, &format!("{lines} lines exceed the limit of {LINES_MAX}; split the file"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<String> {
        let mut findings = Vec::new();
        check(Path::new(path), text, &mut findings);
        findings
    }

    #[test]
    fn finds_each_kind_of_problem() {
        let word = banned()[1].0.clone();
        for (path, text, line) in [
            ("a.rs", "//! A.\nfn a() {} \n".to_owned(), 2),
            ("a.rs", format!("//! A.\n\nfn a() {{ {word}) }}\n"), 3),
            ("a.rs", "fn a() {}\n".to_owned(), 1),
            ("a.rs", "//! A.\nmisuse(a.py(), &format!(\n\"no {a}; add it\"))\n".to_owned(), 2),
            ("a.rs", "//! A.\nlet (a, mut b) = (f(1, 2), 3);\n".to_owned(), 2),
            ("a.py", "self.a, b = f(1, 2), 3\n".to_owned(), 1),
            ("a.md", "no end".to_owned(), 1),
            ("a.rs", format!("//! A.\n{}", "\n".repeat(LINES_MAX)), LINES_MAX + 1),
            ("rust/headwater-protocol/src/messages/a.rs", "//! A.\n".to_owned(), 1),
        ] {
            let found = findings(path, &text);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].starts_with(&format!("{path}:{line}:")), "{found:?}");
        }
    }

    #[test]
    fn accepts_tidy_files() {
        assert!(findings("a.rs", "//! A.\nmisuse(py, &\"no a\".with_hint(\"add it; or b\"))\n").is_empty());
        assert!(findings("a.rs", "//! A.\n\nfn a() {}\n").is_empty());
        assert!(
            findings("a.rs", &format!("{MARK}; do not edit.\n\n//! A.\n{}", "\n".repeat(2000))).is_empty()
        );
        assert!(findings("a.rs", "//! A.\nlet (a, b) = f(1, 2);\n").is_empty());
        assert!(findings("a.py", "a, b = b, a\na, b = text.split(\", \")  # a, b\n").is_empty());
        assert!(findings("a.csv", "x \n").is_empty());
    }
}
