//! Checks that the reader accepts every value that the writer accepts. This file follows references and combinations.
//!
//! The check compares keywords, so it rejects some changes that are safe. Like other registries, it assumes that the
//! branches of a `oneOf` exclude each other, and that `format` is only an annotation.

use std::collections::{BTreeMap, BTreeSet};
use std::{mem, ptr};

use regex::Regex;
use serde_json::Value;

use super::scalars::{self, ALL, ARRAY, OBJECT, TYPE_NAMES, Types, describe, types_of};
use super::{ANY, Node, Schema};
use crate::compatibility::{Problem, Report};

/// The depth of the recursion, which references can make much larger than that of the text.
const DEPTH_MAX: usize = 150;

type Pair = (*const Value, *const Value, Types);

pub(crate) fn compare(reader: &Schema, writer: &Schema, is_lenient: bool, report: &mut Report) {
    let mut comparison = Comparison {
        reader,
        writer,
        report,
        is_lenient,
        patterns: BTreeMap::new(),
        assumed: BTreeSet::new(),
        trail: Vec::new(),
        depth: 0,
    };
    comparison.check(reader.root(), writer.root(), ALL, "");
}

pub(super) struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    pub(super) report: &'a mut Report,
    /// Whether to assume that data has no undeclared properties.
    pub(super) is_lenient: bool,
    pub(super) patterns: BTreeMap<&'a str, Option<Regex>>,
    /// The pairs that are compared already, or at the moment. This ends the recursion of recursive schemas.
    assumed: BTreeSet<Pair>,
    /// The same pairs in their order, so that a failed attempt can withdraw its assumptions.
    trail: Vec<Pair>,
    depth: usize,
}

impl<'a> Comparison<'a> {
    /// Reports the writer's values of these `types` that the reader does not accept.
    pub(super) fn check(&mut self, read: Node<'a>, written: Node<'a>, types: Types, path: &str) {
        let steps =
            if self.depth < DEPTH_MAX { width(read.value) + width(written.value) } else { usize::MAX };
        if !self.report.spend(steps) || read.value == true {
            return;
        }
        let types = types & types_of(written.value);
        let pair = (ptr::from_ref(read.value), ptr::from_ref(written.value), types);
        if types == 0 || !self.assumed.insert(pair) {
            return;
        }
        self.trail.push(pair);
        self.depth += 1;
        self.check_keywords(read, written, types, path);
        for part in parts(self.reader, read) {
            self.check(part, written, types, path);
        }
        for keyword in ["anyOf", "oneOf"] {
            if let Some(branches) = read.list(keyword) {
                self.check_branches((keyword, &branches), written, types, path);
            }
        }
        self.depth -= 1;
    }

    /// Runs `check`, and returns its problems instead of reporting them.
    pub(super) fn attempt(&mut self, check: impl FnOnce(&mut Self)) -> Vec<Problem> {
        let earlier = mem::take(&mut self.report.problems);
        let assumptions = self.trail.len();
        check(self);
        if !self.report.problems.is_empty() {
            for pair in self.trail.drain(assumptions..) {
                self.assumed.remove(&pair);
            }
        }
        mem::replace(&mut self.report.problems, earlier)
    }

    /// Runs `check` on the writer's schema, and if that fails, on the schemas that it combines: a value fits all of its
    /// parts, so one of them is enough, and any of its branches, so all of them must pass.
    fn for_writer(&mut self, written: Node<'a>, types: Types, check: &dyn Fn(&mut Self, Node<'a>, Types)) {
        if !self.report.spend(if self.depth < DEPTH_MAX { width(written.value) } else { usize::MAX }) {
            return;
        }
        let types = types & types_of(written.value);
        if types == 0 {
            return;
        }
        self.depth += 1;
        let mut problems = self.attempt(|this| check(this, written, types));
        let parts = parts(self.writer, written).into_iter().map(|part| vec![part]);
        for all in parts.chain(written.list("anyOf")).chain(written.list("oneOf")) {
            if problems.is_empty() {
                break;
            }
            let others = self.attempt(|this| {
                for one in &all {
                    this.for_writer(*one, types, check);
                }
            });
            if others.is_empty() || detail(&others) >= detail(&problems) {
                problems = others;
            }
        }
        self.depth -= 1;
        self.report_all(problems);
    }

    fn report_all(&mut self, problems: Vec<Problem>) {
        for Problem { kind, path, description } in problems {
            self.report.add(kind, &path, description);
        }
    }

    fn check_keywords(&mut self, read: Node<'a>, written: Node<'a>, types: Types, path: &str) {
        self.for_writer(written, types, &|this, written, types| {
            this.report.spend(width(read.value));
            scalars::compare(read.value, written.value, types, path, this.report);
            if types & types_of(read.value) & OBJECT != 0 {
                this.check_object(read, written, path);
            }
            if types & types_of(read.value) & ARRAY != 0 {
                this.check_array(read, written, path);
            }
            this.check_conditions(read, written, types, path);
        });
    }

    fn check_branches(
        &mut self,
        (keyword, branches): (&str, &[Node<'a>]),
        written: Node<'a>,
        types: Types,
        path: &str,
    ) {
        if keyword == "oneOf"
            && branches.len() > 1
            && written.get("oneOf").is_none()
            && written.list("anyOf").is_some_and(|earlier| earlier.len() > 1)
        {
            return self.report.differs("COMBINED_TYPE_CHANGED", path, "`oneOf`", "`anyOf`");
        }
        self.for_writer(written, types, &|this, written, types| {
            let mut each_type = (0..TYPE_NAMES.len()).map(|bit| types & (1 << bit)).filter(|one| *one != 0);
            let problems = each_type.find_map(|one| this.closest_failure(branches, written, one, path));
            this.report_all(problems.unwrap_or_default());
        });
    }

    /// Returns `None` if a branch accepts the writer's values, and otherwise the problems of the most similar one.
    fn closest_failure(
        &mut self,
        branches: &[Node<'a>],
        written: Node<'a>,
        types: Types,
        path: &str,
    ) -> Option<Vec<Problem>> {
        let mut closest = self.attempt(|this| {
            this.report.differs("SUM_TYPE_NARROWED", path, "no such branch", describe(types))
        });
        for branch in branches {
            let problems = self.attempt(|this| this.check(*branch, written, types, path));
            if problems.is_empty() {
                return None;
            }
            if detail(&problems) > detail(&closest) {
                closest = problems;
            }
        }
        Some(closest)
    }

    fn check_conditions(&mut self, read: Node<'a>, written: Node<'a>, types: Types, path: &str) {
        let (reader, writer) = self.report.sides;
        if let Some(excluded) = read.get("not").filter(|excluded| types_of(excluded.value) & types != 0)
            && !written.get("not").is_some_and(|earlier| self.writer_accepts(earlier, excluded))
        {
            self.report.add(
                "NOT_TYPE_EXTENDED",
                path,
                format_args!("excludes more with `not` in {reader} than in {writer}"),
            );
        }
        let Some(condition) = read.get("if") else { return };
        let is_same = written.get("if").is_some_and(|earlier| {
            self.writer_accepts(earlier, condition)
                && self.attempt(|this| this.check(condition, earlier, ALL, path)).is_empty()
        });
        for keyword in ["then", "else"] {
            let earlier = if is_same { written.get(keyword).unwrap_or(written) } else { written };
            self.check(read.get(keyword).unwrap_or(ANY), earlier, types, path);
        }
    }

    /// Compares in the other direction.
    fn writer_accepts(&mut self, written: Node<'a>, read: Node<'a>) -> bool {
        mem::swap(&mut self.reader, &mut self.writer);
        let problems = self.attempt(|this| this.check(written, read, ALL, ""));
        mem::swap(&mut self.reader, &mut self.writer);
        problems.is_empty()
    }
}

/// Returns the other schemas that a value of `node` must fit.
fn parts<'a>(schema: &'a Schema, node: Node<'a>) -> Vec<Node<'a>> {
    node.list("allOf").into_iter().flatten().chain(schema.target(node)).collect()
}

/// Estimates the work for one level of a schema.
fn width(schema: &Value) -> usize {
    let size = |value: &Value| match value {
        Value::Array(items) => items.len(),
        Value::Object(members) => members.len(),
        _ => 0,
    };
    1 + schema.as_object().map_or(0, |keywords| keywords.values().map(|value| 1 + size(value)).sum())
}

/// Ranks the explanations of failed attempts: the deepest is the most useful, and a wrong type the least.
fn detail(problems: &[Problem]) -> Option<(usize, bool)> {
    problems.first().map(|problem| (problem.path.len(), !problem.kind.contains("TYPE_")))
}
