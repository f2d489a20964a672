//! Finds import cycles between the top-level modules of a crate.
//!
//! An import is a path that starts with `crate::`. Comments and tests are exempt. Paths that reach the crate root with
//! `super::` are not followed. A type that is imported from the crate root counts as an import of all modules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const ROOT: &str = "lib";

/// The modules that each module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns a finding if the modules in the directory `sources` form a cycle.
pub(crate) fn check(sources: &Path) -> Result<Option<String>, String> {
    let mut imports = Imports::new();
    for path in crate::tidy::files(sources)? {
        // Git also lists deleted files.
        let Ok(text) = std::fs::read_to_string(sources.join(&path)) else { continue };
        add_file(&mut imports, &path.to_string_lossy(), &text);
    }
    Ok(find_cycle(&imports).map(|cycle| {
        format!("{}: import cycle {cycle}; move the shared code to a lower module", sources.display())
    }))
}

fn add_file(imports: &mut Imports, path: &str, text: &str) {
    if path.ends_with("tests.rs") || path.contains("tests/") {
        return;
    }
    let module = first_name(path);
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let code: String = code.lines().filter_map(|line| line.split("//").next()).collect();
    let names = code.split("crate::").skip(1).flat_map(first_names);
    let imported = names.map(|name| if name.starts_with(char::is_uppercase) { ROOT } else { name });
    let imported = imported.filter(|name| *name != module);
    if module != ROOT {
        imports.entry(ROOT.to_owned()).or_default().insert(module.to_owned());
    }
    imports.entry(module.to_owned()).or_default().extend(imported.map(str::to_owned));
}

fn first_name(text: &str) -> &str {
    text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// Returns the first name of a path, or of each path in a group such as `{a, b::{C, D}}`.
fn first_names(path: &str) -> Vec<&str> {
    let Some(group) = path.strip_prefix('{') else { return vec![first_name(path)] };
    let (mut names, mut depth) = (vec![first_name(group)], 0);
    for (index, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => names.push(first_name(&group[index + 1..])),
            _ => {}
        }
    }
    names
}

/// Returns one cycle, as `a -> b -> a`.
fn find_cycle(imports: &Imports) -> Option<String> {
    // Remove modules that import none of the remaining ones. Every path through the rest leads into a cycle.
    let mut left: BTreeSet<&str> = imports.keys().map(String::as_str).collect();
    let next = |module: &str, left: &BTreeSet<&str>| {
        imports[module].iter().map(String::as_str).find(|imported| left.contains(imported))
    };
    while let Some(leaf) = left.iter().copied().find(|module| next(module, &left).is_none()) {
        left.remove(leaf);
    }
    let mut path = vec![*left.first()?];
    loop {
        let module = next(path.last()?, &left)?;
        if let Some(start) = path.iter().position(|visited| *visited == module) {
            return Some(format!("{} -> {module}", path[start..].join(" -> ")));
        }
        path.push(module);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a file to a crate in which `a` imports `b`, and `b` imports `c`.
    fn cycle_with(path: &str, text: &str) -> Option<String> {
        let mut imports = Imports::new();
        add_file(&mut imports, "a.rs", "use crate::b::B;");
        add_file(&mut imports, "b/mod.rs", "use crate::c;");
        add_file(&mut imports, path, text);
        find_cycle(&imports)
    }

    #[test]
    fn finds_cycles() {
        assert_eq!(cycle_with("c/inner.rs", "fn f() { crate::a::f() }").unwrap(), "a -> b -> c -> a");
        assert_eq!(cycle_with("c.rs", "use crate::{\n    d::{D, a},\n    b,\n};").unwrap(), "b -> c -> b");
        assert_eq!(cycle_with("c.rs", "use crate::A;").unwrap(), "a -> b -> c -> lib -> a");
    }

    #[test]
    fn ignores_comments_tests_and_imports_within_a_module() {
        assert_eq!(cycle_with("c/inner.rs", "//! See [`crate::a`].\nuse crate::c::C;"), None);
        assert_eq!(cycle_with("c.rs", "#[cfg(test)]\nmod tests {\n    use crate::a;\n}"), None);
        assert_eq!(cycle_with("c/tests.rs", "use crate::a;"), None);
    }
}
