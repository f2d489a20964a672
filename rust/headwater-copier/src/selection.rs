//! Selects topics, groups or subjects by names and patterns.

use std::collections::BTreeSet;

/// Names, and patterns in which `*` stands for any text. The default selects nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// What to select.
    pub include: Vec<String>,
    /// What to leave out, even if it is included.
    pub exclude: Vec<String>,
}

impl Selection {
    /// Selects these names and patterns.
    pub fn of<S: AsRef<str>>(include: &[S]) -> Self {
        Self { include: include.iter().map(|name| name.as_ref().to_owned()).collect(), exclude: Vec::new() }
    }

    /// Returns whether `name` is selected.
    pub fn matches(&self, name: &str) -> bool {
        let any = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, name));
        any(&self.include) && !any(&self.exclude)
    }

    /// Returns the topics that are selected by their exact name, and those of `existing` that match a pattern. The topic
    /// of the schema registry is never selected.
    pub fn topics(&self, existing: impl IntoIterator<Item = String>) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(self.names().map(str::to_owned));
        names.extend(existing.into_iter().filter(|name| self.matches(name)));
        names.remove(headwater_registry::TOPIC);
        names
    }

    /// Returns what is selected by its exact name.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.include.iter().map(String::as_str).filter(|name| !name.contains('*') && self.matches(name))
    }

    pub(crate) fn has_patterns(&self) -> bool {
        self.include.iter().any(|name| name.contains('*'))
    }
}

pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let Some(rest) = name.strip_prefix(first) else { return false };
    let Some(mut rest) = rest.strip_suffix(last) else { return false };
    for part in middle.split('*') {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    true
}
