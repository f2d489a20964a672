//! Encodes rows as Avro, prefixed with the id of a schema of the subject `TOPIC-value`.
//!
//! A row is written with the newest version that holds its values exactly. Only if there is none, a schema is derived
//! from the columns and registered.

mod derive;
mod encode;

use std::collections::HashMap;

use arrow_array::{Array, ArrayRef};
use arrow_buffer::NullBuffer;
use encode::WriteRow;
use headwater_error::Explanation;
use headwater_schema::Schema;

use super::error::RowProblem;
use crate::formats::schemas::{Schemas, Version};

/// Checks whether Avro has types for a column. The error is the reason.
pub(super) fn check(array: &ArrayRef) -> Result<(), Explanation> {
    derive::schema(array, None).map(drop)
}

/// The values of one batch.
pub(super) struct AvroRows<'a> {
    registry: &'a Schemas,
    /// Whether requests to the registry are allowed. Otherwise a row that no known version holds is an error.
    may_register: bool,
    array: ArrayRef,
    /// The size at which it gives up on a row.
    bytes_max: usize,
    nulls: Option<NullBuffer>,
    /// The subject of the last row, and those of the other topics.
    current: Subject,
    others: HashMap<Vec<u8>, Subject>,
    buffer: Vec<u8>,
}

/// The versions of one subject.
#[derive(Default)]
struct Subject {
    topic: Vec<u8>,
    /// The ids and encoders of the versions whose types fit the columns, newest first.
    encoders: Vec<(i32, WriteRow)>,
    /// The versions that no row has needed yet, oldest first.
    untried: Vec<Version>,
}

impl Subject {
    /// Writes a row with the first version that holds it, and returns whether there is one.
    fn write(&mut self, array: &ArrayRef, bytes_max: usize, row: usize, out: &mut Vec<u8>) -> bool {
        let mut attempt = |(id, write): &(i32, WriteRow)| {
            out.clear();
            out.push(0);
            out.extend(id.to_be_bytes());
            write(row, out).is_ok()
        };
        let mut is_written = self.encoders.iter().any(&mut attempt);
        while !is_written && let Some((id, schema)) = self.untried.pop() {
            if let Schema::Avro(schema) = &*schema
                && let Ok(write) = encode::encoder(schema, &schema.root, array, bytes_max)
            {
                self.encoders.push((id, write));
                is_written = self.encoders.last().is_some_and(&mut attempt);
            }
        }
        is_written
    }
}

impl<'a> AvroRows<'a> {
    pub(super) fn new(registry: &'a Schemas, array: &ArrayRef, bytes_max: usize, may_register: bool) -> Self {
        Self {
            registry,
            may_register,
            array: array.clone(),
            bytes_max,
            nulls: array.logical_nulls(),
            current: Subject::default(),
            others: HashMap::new(),
            buffer: Vec::new(),
        }
    }

    pub(super) fn of(&mut self, row: usize, topic: &[u8]) -> Result<Option<&[u8]>, RowProblem> {
        if self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return Ok(None);
        }
        let subject = || format!("{}-value", String::from_utf8_lossy(topic));
        if self.current.topic != topic {
            let next = self.others.remove(topic).unwrap_or_else(|| Subject {
                topic: topic.to_vec(),
                encoders: Vec::new(),
                untried: self.registry.writable(&subject()),
            });
            let last = std::mem::replace(&mut self.current, next);
            self.others.insert(last.topic.clone(), last);
        }
        if !self.current.write(&self.array, self.bytes_max, row, &mut self.buffer) {
            self.write_with_new_version(row, &subject())?;
        }
        Ok(Some(&self.buffer))
    }

    /// Writes a row with a version that someone else has registered meanwhile, or else registers one.
    fn write_with_new_version(&mut self, row: usize, subject: &str) -> Result<(), RowProblem> {
        if !self.may_register {
            return Err(RowProblem::NoAvro("no known version holds it".to_owned()));
        }
        let versions = self.registry.refresh(subject)?;
        self.current.encoders = Vec::new();
        self.current.untried = versions.clone();
        if self.current.write(&self.array, self.bytes_max, row, &mut self.buffer) {
            return Ok(());
        }
        let latest = versions.last().and_then(|(_, schema)| match &**schema {
            Schema::Avro(schema) => Some(schema),
            _ => None,
        });
        let schema = derive::schema(&self.array, latest).map_err(RowProblem::NoSchema)?;
        let write = encode::encoder(&schema, &schema.root, &self.array, self.bytes_max)
            .map_err(RowProblem::NoAvro)?;
        // The size limit includes the schema's id.
        write(row, &mut vec![0; 1 + size_of::<i32>()]).map_err(RowProblem::NoAvro)?;
        let id = self.registry.register(subject, Schema::Avro(schema))?;
        self.current.encoders.insert(0, (id, write));
        self.current.write(&self.array, self.bytes_max, row, &mut self.buffer);
        Ok(())
    }
}
