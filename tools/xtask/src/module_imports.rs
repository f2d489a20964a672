//! Reads which top-level modules of a crate import each other. A module with children can take the place of the crate.
//!
//! An import is a path that reaches the crate root, with `crate::` or with `super::`. A name that the root imports
//! counts as the module that it comes from. Comments, strings and test modules are exempt. All other code counts,
//! whatever its `cfg` is.
//!
//! The items that the root itself defines are exempt, too: any module may use the items of its parent.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The top-level modules that each top-level module imports.
pub(crate) type Imports = BTreeMap<String, BTreeSet<String>>;

/// Returns the text of a file, or `None` if it does not exist.
type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Returns the imports among the modules that the file `root` declares. `root_path` is the path of that file's own
/// module after `crate::`, which is empty for a whole crate.
///
/// # Errors
/// If the file of a module is missing.
pub(crate) fn read(root: &Path, root_path: &[&str], read_file: ReadFile) -> Result<Imports, String> {
    let text = read_file(root).ok_or_else(|| format!("cannot read {}", root.display()))?;
    let mut reader = Reader { read_file, root_path, used: Imports::new(), origins: BTreeMap::new() };
    reader.add_module(&[], root.parent().unwrap_or(root), &tokens(&text))?;
    let imports = reader.used.iter().map(|(module, names)| {
        let imported = names.iter().flat_map(|name| reader.modules_of(name));
        (module.clone(), imported.filter(|other| *other != module).cloned().collect())
    });
    Ok(imports.collect())
}

struct Reader<'a> {
    read_file: ReadFile<'a>,
    root_path: &'a [&'a str],
    /// The names in the crate root that each top-level module uses.
    used: Imports,
    /// For each name that the root imports, the first segments of its paths. Glob imports have the name `*`.
    origins: BTreeMap<String, Vec<String>>,
}

impl Reader<'_> {
    /// Adds the code of the module at `path`, and its children, whose files are in `folder`.
    fn add_module(&mut self, path: &[&str], folder: &Path, mut code: &[&str]) -> Result<(), String> {
        let mut is_test = false;
        while !code.is_empty() {
            match code {
                ["#", "[", ..] => {
                    let attribute = take_group(&mut code, "[", "]");
                    is_test |= requires_test(attribute);
                    self.add_module(path, folder, attribute)?;
                }
                ["mod", name, ";", rest @ ..] => {
                    if !std::mem::take(&mut is_test) {
                        let text = self.read_module(folder, name)?;
                        self.add_child(path, folder, name, &tokens(&text))?;
                    }
                    code = rest;
                }
                ["mod", name, "{", ..] => {
                    let body = take_group(&mut code, "{", "}");
                    if !std::mem::take(&mut is_test) {
                        self.add_child(path, folder, name, body)?;
                    }
                }
                ["use", ..] if path.is_empty() => {
                    code = &code[1..];
                    self.add_origins(take_paths(&mut code));
                }
                ["crate" | "super" | "self", "::", ..] if !path.is_empty() => {
                    let paths = take_paths(&mut code);
                    let names = paths
                        .iter()
                        .filter_map(|(segments, _)| name_in_root(segments, self.root_path, path.len()));
                    self.used.entry(path[0].to_owned()).or_default().extend(names.map(str::to_owned));
                }
                _ => {
                    // The attribute belonged to an item that is not a module.
                    is_test &= !matches!(code[0], ";" | "{" | ",");
                    code = &code[1..];
                }
            }
        }
        Ok(())
    }

    fn add_child(&mut self, parent: &[&str], folder: &Path, name: &str, code: &[&str]) -> Result<(), String> {
        let path = [parent, &[name]].concat();
        self.used.entry(path[0].to_owned()).or_default();
        self.add_module(&path, &folder.join(name), code)
    }

    fn read_module(&self, folder: &Path, name: &str) -> Result<String, String> {
        let files = [folder.join(format!("{name}.rs")), folder.join(name).join("mod.rs")];
        files.iter().find_map(|file| (self.read_file)(file)).ok_or_else(|| {
            format!("{}: module `{name}` has no file; use `#[path]` only for tests", folder.display())
        })
    }

    fn add_origins(&mut self, paths: Vec<(Vec<&str>, &str)>) {
        for (segments, name) in paths {
            let first = segments.into_iter().find(|segment| !matches!(*segment, "crate" | "self"));
            self.origins.entry(name.to_owned()).or_default().extend(first.map(str::to_owned));
        }
    }

    /// Returns the top-level modules that a name in the crate root may come from.
    fn modules_of(&self, name: &str) -> Vec<&String> {
        let origins = self.origins.get(name).or(self.origins.get("*"));
        let is_origin = |module: &&String| match name {
            "*" => true,
            _ if self.used.contains_key(name) => *module == name,
            _ => origins.is_some_and(|origins| origins.contains(module)),
        };
        self.used.keys().filter(is_origin).collect()
    }
}

/// Returns whether an attribute is `cfg(test)`, or `cfg(all(…))` with `test` among its conditions.
fn requires_test(attribute: &[&str]) -> bool {
    let ["cfg", "(", "all", "(", conditions @ .., ")", ")"] = attribute else {
        return attribute == ["cfg", "(", "test", ")"];
    };
    let mut depth = 0;
    conditions.iter().any(|token| {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        depth == 0 && *token == "test"
    })
}

/// Returns the name in the crate root that a path goes through, if it is written in a module `depth` levels below.
fn name_in_root<'a>(segments: &[&'a str], root_path: &[&str], depth: usize) -> Option<&'a str> {
    match segments {
        ["crate", rest @ ..] => rest.get(root_path.len()).copied().filter(|_| rest.starts_with(root_path)),
        ["self", rest @ ..] => name_in_root(rest, root_path, depth),
        ["super", rest @ ..] => name_in_root(rest, root_path, depth.checked_sub(1)?),
        _ => segments.first().copied().filter(|_| depth == 0),
    }
}

/// Advances `code` past the next pair of brackets, and returns what is between them.
fn take_group<'a, 'b>(code: &mut &'a [&'b str], open: &str, close: &str) -> &'a [&'b str] {
    let start = code.iter().position(|token| *token == open).map_or(code.len(), |index| index + 1);
    let rest = &code[start..];
    let mut depth = 1;
    let length = rest.iter().position(|token| {
        depth += i32::from(*token == open) - i32::from(*token == close);
        depth == 0
    });
    let (group, rest) = rest.split_at(length.unwrap_or(rest.len()));
    *code = rest.get(1..).unwrap_or_default();
    group
}

/// Advances `code` past a path, or a tree such as `a::{b, c::D as E}`. Returns the segments of each path in it, and the
/// name that it imports.
fn take_paths<'a>(code: &mut &[&'a str]) -> Vec<(Vec<&'a str>, &'a str)> {
    let (paths, rest) = match *code {
        ["{", ..] => {
            let mut group = take_group(code, "{", "}");
            let mut paths = Vec::new();
            while !group.is_empty() {
                paths.extend(take_paths(&mut group));
                group = group.strip_prefix(&[","]).unwrap_or(group);
            }
            return paths;
        }
        [first, "::", rest @ ..] => {
            *code = rest;
            let prefixed = |(segments, name): (Vec<&'a str>, &'a str)| {
                ([&[*first], &segments[..]].concat(), if name == "self" { *first } else { name })
            };
            return take_paths(code).into_iter().map(prefixed).collect();
        }
        [last, "as", name, rest @ ..] => (vec![(vec![*last], *name)], rest),
        [last, rest @ ..] => (vec![(vec![*last], *last)], rest),
        [] => return Vec::new(),
    };
    *code = rest;
    paths
}

/// Splits Rust code into words, `::` and single characters. Leaves out comments, strings and character literals.
fn tokens(mut text: &str) -> Vec<&str> {
    let is_in_word = |character: char| character.is_alphanumeric() || character == '_';
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        if let Some(rest) = skip_comment(text).or_else(|| skip_literal(text)) {
            text = rest;
            continue;
        }
        let length = match first {
            _ if is_in_word(first) => text.find(|character| !is_in_word(character)).unwrap_or(text.len()),
            _ if text.starts_with("::") => 2,
            _ => first.len_utf8(),
        };
        let (token, rest) = text.split_at(length);
        tokens.extend((!first.is_whitespace()).then_some(token));
        text = rest;
    }
    tokens
}

/// Returns the text after the comment that `text` starts with.
fn skip_comment(text: &str) -> Option<&str> {
    let end = match text.get(..2)? {
        "//" => "\n",
        "/*" => "*/",
        _ => return None,
    };
    Some(text.split_once(end).map_or("", |(_, rest)| rest))
}

/// Returns the text after the string or character literal that `text` starts with.
fn skip_literal(text: &str) -> Option<&str> {
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let quoted = raw.trim_start_matches('#');
        let content = quoted.strip_prefix('"')?;
        let end = format!("\"{}", &raw[..raw.len() - quoted.len()]);
        return Some(content.split_once(&end)?.1);
    }
    let mut characters = text.chars();
    let quote = characters.next().filter(|first| matches!(first, '"' | '\''))?;
    if quote == '\'' && !text.starts_with("'\\") {
        // Without a closing quote, this is a lifetime.
        return (characters.nth(1)? == quote).then_some(characters.as_str());
    }
    loop {
        match characters.next()? {
            '\\' => _ = characters.next(),
            character if character == quote => return Some(characters.as_str()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "mod a; pub mod b; mod c {} mod d {}
        pub use b::{B, inner::{Deep, Old as New}};
        use crate::c::Private;
        pub use bytes::Bytes;
        pub struct OfRoot;";

    fn read_files(files: &[(&str, &str)]) -> Result<Imports, String> {
        let read_file = |path: &Path| {
            files.iter().find(|(name, _)| path == Path::new(name)).map(|(_, text)| (*text).to_owned())
        };
        read(Path::new("lib.rs"), &[], &read_file)
    }

    /// Returns the modules that `a` imports, if it has this code, and this file for a child `inner`.
    fn imports_with(code: &str, inner: &str) -> String {
        let files = [("lib.rs", ROOT), ("a.rs", code), ("a/inner.rs", inner), ("b/mod.rs", "")];
        Vec::from_iter(read_files(&files).unwrap()["a"].iter().cloned()).join(" ")
    }

    fn imports(code: &str) -> String {
        imports_with(code, "")
    }

    #[test]
    fn finds_imports_and_paths() {
        assert_eq!(imports("fn f() { crate::b::f::<crate::c::C>() }"), "b c");
        assert_eq!(imports("use crate::{\n    b::{B, c},\n    d,\n};"), "b d");
        assert_eq!(imports("use crate::*;"), "b c d");
        assert_eq!(imports_with("mod inner;", "use crate::{a::A, c};"), "c");
    }

    #[test]
    fn resolves_the_names_that_the_root_imports() {
        for name in ["B", "Deep", "New", "B as Private"] {
            assert_eq!(imports(&format!("use crate::{name};")), "b", "{name}");
        }
        assert_eq!(imports("use crate::Private;"), "c");
        assert_eq!(imports("use crate::{Bytes, OfRoot};"), "");
        let with_glob = read_files(&[("lib.rs", "mod a { use crate::B; } mod b {} pub use b::*;")]).unwrap();
        assert!(with_glob["a"].contains("b"));
    }

    #[test]
    fn follows_super_to_the_root() {
        assert_eq!(imports("use super::{B, c::C};"), "b c");
        assert_eq!(imports("mod inline { use super::b; use super::super::c; }"), "c");
        assert_eq!(imports_with("mod inner;", "use super::b; use super::super::d;"), "d");
    }

    #[test]
    fn reads_the_children_of_a_module() {
        let root = "mod a { use super::b; use crate::{c, outer::d}; } mod b {} mod c {} mod d {}";
        let imports = read(Path::new("outer/mod.rs"), &["outer"], &|_| Some(root.to_owned())).unwrap();
        assert_eq!(Vec::from_iter(&imports["a"]), ["b", "d"]);
    }

    #[test]
    fn ignores_test_modules() {
        for condition in ["test", "all(test, target_os = \"linux\")", "all(not(unix), test)"] {
            let inline = format!("#[cfg({condition})] mod checks {{ use crate::{{b}}; }} use crate::c;");
            assert_eq!(imports(&inline), "c", "{condition}");
            let in_file = format!("#[cfg({condition})] #[path = \"x.rs\"] pub(crate) mod inner;");
            assert_eq!(imports_with(&in_file, "use crate::b;"), "", "{condition}");
        }
    }

    #[test]
    fn reads_modules_that_are_not_only_for_tests() {
        for before in [
            "#[cfg(not(test))]",
            "#[cfg(any(test, fuzzing))]",
            "#[cfg(all(unix, not(test)))]",
            "#[cfg(test)] mod tests;",
            "#[cfg(test)] fn f() {}",
        ] {
            assert_eq!(imports_with(&format!("{before} mod inner;"), "use crate::b;"), "b", "{before}");
        }
    }

    #[test]
    fn ignores_comments_and_literals() {
        let code = r##"
            //! See [`crate::b`].
            /* crate::b */
            fn f<'a>(_: &'a str) { g('"', '\'', "\" crate::b", r#"" crate::b\"#, "s3://", crate::c::C) }
        "##;
        assert_eq!(imports(code), "c");
    }

    #[test]
    fn fails_if_a_file_is_missing() {
        assert!(read_files(&[("lib.rs", "mod a;")]).unwrap_err().contains("module `a` has no file"));
    }
}
