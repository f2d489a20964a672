//! Collects what a schema refers to, directly or not. The caller looks up each reference, in memory or over HTTP.

use std::collections::BTreeSet;

use headwater_error::Explain;
use headwater_schema::{IMPORTS_MAX, Import, Schema, TEXT_BYTES_MAX};

use crate::error::{Code, Error, Result};
use crate::records::{Content, Reference};

pub(crate) struct Imports {
    root: Content,
    /// A stack, for a depth-first search.
    open: Vec<Step>,
    seen: BTreeSet<Reference>,
    complete: Vec<Import>,
    bytes: usize,
}

enum Step {
    LookUp(Reference),
    Complete(Import),
}

impl Imports {
    pub(crate) fn of(root: Content) -> Self {
        let open = root.references.iter().rev().cloned().map(Step::LookUp).collect();
        Self { root, open, seen: BTreeSet::new(), complete: Vec::new(), bytes: 0 }
    }

    /// Returns the next reference to look up and [`add`](Self::add).
    pub(crate) fn missing(&mut self) -> Option<Reference> {
        loop {
            match self.open.pop()? {
                Step::LookUp(reference) if self.seen.insert(reference.clone()) => return Some(reference),
                Step::LookUp(_) => {}
                Step::Complete(import) => self.complete.push(import),
            }
        }
    }

    pub(crate) fn add(&mut self, reference: Reference, found: Result<Content>) -> Result<()> {
        let content =
            found.map_err(|error| if error.is_not_found() { dangling(&reference) } else { error })?;
        self.bytes += content.schema.len();
        if self.seen.len().max(content.references.len()) > IMPORTS_MAX || self.bytes > TEXT_BYTES_MAX {
            return Code::InvalidSchema.fail(format_args!(
                "Invalid schema: it refers to more than {IMPORTS_MAX} schemas or {TEXT_BYTES_MAX} bytes"
            ));
        }
        self.open.push(Step::Complete(Import { name: reference.name, text: content.schema }));
        self.open.extend(content.references.into_iter().rev().map(Step::LookUp));
        Ok(())
    }

    pub(crate) fn parse(self) -> Result<Schema> {
        Ok(Schema::parse(self.root.schema_type, &self.root.schema, &self.complete)?)
    }
}

pub(crate) fn dangling(Reference { name, subject, version }: &Reference) -> Error {
    Code::InvalidSchema.error(
        format!("Invalid schema: the reference `{name}` needs version {version} of the subject `{subject}`")
            .with_hint("register it first"),
    )
}
