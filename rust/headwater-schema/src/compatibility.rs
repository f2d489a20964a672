//! What the comparisons of all formats share: their findings, and the limit of their work.

use std::fmt::{self, Display};

/// How many problems a comparison reports.
const PROBLEMS_MAX: usize = 20;
/// How many pairs of types a comparison may look at. Unions make their number quadratic, or worse.
const STEPS_MAX: usize = 2_000_000;
/// How many characters of a path or a description are kept.
const TEXT_MAX: usize = 400;

/// Which of two versions reads the data of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The new version reads old data.
    Backward,
    /// The old version reads new data.
    Forward,
}

/// A reason why one schema cannot read the data of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The name that other registries have for it, such as `TYPE_MISMATCH`.
    pub kind: &'static str,
    /// The field; empty for the whole schema.
    pub path: String,
    /// What is wrong with the field, as the rest of a sentence.
    pub description: String,
}

impl Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, path, description } = self;
        if path.is_empty() {
            write!(formatter, "the top-level value {description} ({kind})")
        } else {
            write!(formatter, "`{path}` {description} ({kind})")
        }
    }
}

/// The findings of a comparison.
pub(crate) struct Report {
    pub(crate) problems: Vec<Problem>,
    /// How descriptions call the reader and the writer.
    pub(crate) sides: (&'static str, &'static str),
    steps: usize,
}

impl Report {
    pub(crate) fn new(direction: Direction) -> Self {
        let sides = match direction {
            Direction::Backward => ("the new schema", "the old schema"),
            Direction::Forward => ("the old schema", "the new schema"),
        };
        Self { problems: Vec::new(), sides, steps: 0 }
    }

    pub(crate) fn add(&mut self, kind: &'static str, path: &str, description: impl Display) {
        if self.problems.len() < PROBLEMS_MAX {
            let description = description.to_string();
            self.spend(description.len() / TEXT_MAX);
            self.problems.push(Problem {
                kind,
                path: path.into(),
                description: format!("{description:.TEXT_MAX$}"),
            });
        }
    }

    /// Adds that `path` has `read` in the reader, but `written` in the writer.
    pub(crate) fn differs(
        &mut self,
        kind: &'static str,
        path: &str,
        read: impl Display,
        written: impl Display,
    ) {
        let (reader, writer) = self.sides;
        self.add(kind, path, format_args!("has {written} in {writer}, but {read} in {reader}"));
    }

    /// Counts work, and returns whether the comparison may continue.
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.steps <= STEPS_MAX
    }

    pub(crate) fn finish(mut self) -> Vec<Problem> {
        if !self.spend(0) {
            self.problems.clear();
            self.add(
                "TOO_COMPLEX",
                "",
                "is too complex to compare; simplify it, or set the compatibility to NONE",
            );
        }
        self.problems
    }
}

/// Returns the path of a field.
pub(crate) fn child(path: &str, name: &str) -> String {
    format!("{path:.TEXT_MAX$}{}{name:.TEXT_MAX$}", if path.is_empty() { "" } else { "." })
}
