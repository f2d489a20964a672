//! The reasons why fields of a row are bad.

use std::fmt;

use crate::values::json::Text;

/// Maximum number of problems stored per row: a list may have a million elements with one problem each.
const PROBLEMS_MAX: usize = 8;
/// How the text of each problem begins.
const PREFIX: &str = "field `";

/// The errors of the fields in a row.
#[derive(Default)]
pub(crate) struct Problems {
    // Path of each invalid field, and the reason.
    found: Vec<(String, String)>,
}

impl Problems {
    /// Returns whether the stored reason of a bad row is such a list, so that its record was decoded.
    pub(crate) fn are_listed_in(reason: &str) -> bool {
        reason.starts_with(PREFIX)
    }

    pub(crate) fn clear(&mut self) {
        self.found.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.found.len()
    }

    /// Keeps the first `len` problems.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.found.truncate(len);
    }

    /// Adds the problems of `other` about fields that have none yet.
    pub(crate) fn add_others(&mut self, other: &mut Problems) {
        for (path, reason) in other.found.drain(..) {
            if self.found.iter().all(|(known, _)| *known != path) {
                self.add(&path, reason);
            }
        }
    }

    pub(crate) fn add(&mut self, name: &str, reason: String) {
        if self.found.len() < PROBLEMS_MAX {
            self.found.push((name.to_owned(), reason));
        }
    }

    pub(crate) fn add_unknown(&mut self, name: Text<'_>) {
        let name = name.resolve().unwrap_or("\u{fffd}".into()).replace('\0', "\\0");
        self.add(&name, " is not in the inferred schema".to_owned());
    }

    /// Adds the name of the enclosing field to the path of the problems from `start` on.
    pub(crate) fn add_parent(&mut self, start: usize, name: &str) {
        for (path, _) in self.found.iter_mut().skip(start) {
            path.insert(0, '.');
            path.insert_str(0, name);
        }
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (path, reason)) in self.found.iter().enumerate() {
            let between = if index == 0 { "" } else { ", " };
            write!(formatter, "{between}{PREFIX}{path}`{reason}")?;
        }
        Ok(())
    }
}
