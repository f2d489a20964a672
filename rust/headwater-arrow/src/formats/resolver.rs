//! Reads the subject of a topic, and finds the columns of each writer in its [`Lineage`].
//!
//! Inference builds the lineage and stores it in the schema, so decoding with an inferred schema needs no subject.
//! Decoding with a chosen schema builds the lineage itself, and keeps it in the registry's cache between polls.
//! A sink also builds it, and may store it with its position.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use arrow_schema::Fields;
use headwater_error::Explanation;
use headwater_registry::SchemaId;
use headwater_schema::Schema;
use headwater_schema::prost_reflect::MessageDescriptor;

use super::conversion::Conversion;
use super::decoding::Decoding;
use super::framing::{SchemaHeader, may_be_number};
use super::lineage::{ExistingColumns, Lineage, Lineages, Origin};
use super::model::{FIELD_BYTES, Read};
use super::options::{Encoding, Envelope, Format, Part};
use super::reader::{FORK_NEEDS_REGISTRY, Reader};
use super::route::RecordRoute;
use super::schemas::{RegistryFailure, Version};
use super::sql_types::{SqlField, declared_fields};
use super::writer::{Output, Writer};
use crate::types::guard::Guard;
use crate::types::shape::FieldShapes;

/// The maximum number of writers whose conversions are kept.
const WRITERS_MAX: usize = 1024;

/// How the records of one writer become rows.
pub(crate) struct Resolved {
    writer: Arc<Writer>,
    /// The writer's fields under their column names; `None` if there are too many.
    pub(crate) fields: Option<FieldShapes>,
    pub(crate) conversion: Conversion,
    /// The columns that the guard rejects, with the reasons.
    pub(crate) misfits: Vec<(String, String)>,
    /// For each of the [`Writer::skippable_fields`], whether no column needs it.
    pub(crate) skipped: Vec<bool>,
    /// How its records are decoded directly into the columns, if that is possible.
    pub(crate) route: Option<RecordRoute>,
}

/// The state of a [`Resolver`] that affects how it treats later records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResolverVersion {
    added: usize,
    may_be_numbers: bool,
}

/// Resolves the writers of the keys or the values of one topic. Its calls block.
#[derive(Clone)]
pub(crate) struct Resolver {
    decoding: Decoding,
    output: Output,
    pub(crate) topic: Arc<str>,
    pub(crate) subject: String,
    pub(crate) lineage: Lineage,
    /// The fields that the user has chosen, and the lineage under their names.
    chosen: Option<(Fields, Lineage)>,
    /// For a sink, the columns that its table had at the start, and those of its rows since.
    pub(super) existing: ExistingColumns,
    guard: Option<Guard>,
    /// The record types whose subject was read.
    looked_up: HashSet<Option<String>>,
    /// The fields that a decoder has columns for.
    selected: Option<Fields>,
    resolved: Vec<Arc<Resolved>>,
    /// The number of writers so far.
    added: usize,
    /// Whether this is a fork, which fails instead of adding a writer or asking the registry.
    is_fork: bool,
    resolved_bytes: usize,
    /// Whether the format is `auto`, and no record has shown yet that the topic has schemas.
    may_be_numbers: bool,
    /// The fields of all versions and writers since inference has last taken them.
    pub(crate) declared: FieldShapes,
}

impl Resolver {
    /// Continues the topic's lineage in `known`. Without one, a decoder's columns get the names of its `fields`.
    pub(crate) fn new(
        decoding: &Decoding,
        (topic, part): (&Arc<str>, Part),
        known: &Lineages,
        fields: Option<&Fields>,
        guard: Option<Guard>,
    ) -> Resolver {
        let subject = format!("{topic}-{}", part.name());
        let output = decoding.output(part, true);
        let known = known.get(&subject);
        let cached = || fields.and(decoding.registry.as_ref())?.lineage(&subject, output.flattens);
        Resolver {
            lineage: known.cloned().or_else(cached).unwrap_or_default(),
            chosen: fields.filter(|_| known.is_none()).map(|fields| (fields.clone(), Lineage::default())),
            decoding: decoding.clone(),
            topic: topic.clone(),
            output,
            subject,
            existing: ExistingColumns::default(),
            guard,
            looked_up: HashSet::new(),
            selected: fields.cloned(),
            resolved: Vec::new(),
            added: 0,
            is_fork: false,
            resolved_bytes: 0,
            may_be_numbers: !decoding.envelope.is_some_and(Envelope::is_expected)
                && matches!(decoding.encoding(part), Encoding { format: Format::Auto, definition: None }),
            declared: FieldShapes::default(),
        }
    }

    pub(super) fn for_sink(decoding: &Decoding, topic: &Arc<str>, output: Output) -> Resolver {
        Resolver { output, ..Resolver::new(decoding, (topic, output.part), &Lineages::new(), None, None) }
    }

    /// Returns a copy for another thread.
    pub(crate) fn fork(&self) -> Resolver {
        Resolver { is_fork: true, ..self.clone() }
    }

    /// Returns a resolver with the same lineage, for the columns of `fields` among the inferred `shapes`. It only asks
    /// the registry about writers that this one does not know.
    pub(crate) fn for_columns(&self, fields: &Fields, shapes: &FieldShapes) -> Resolver {
        Resolver {
            selected: Some(fields.clone()),
            guard: Some(Guard::new(shapes.clone())),
            resolved: Vec::new(),
            resolved_bytes: 0,
            is_fork: false,
            ..self.clone()
        }
    }

    /// Continues with another topic.
    pub(crate) fn enter(&mut self, topic: &Arc<str>, known: &Lineages) {
        let fields = self.selected.as_ref();
        let guard = self.guard.clone();
        let next = Resolver::new(&self.decoding, (topic, self.output.part), known, fields, guard);
        *self = Resolver { added: self.added, is_fork: self.is_fork, ..next };
    }

    /// Returns a value that changes whenever the resolver may treat a record differently from then on.
    pub(crate) fn version(&self) -> ResolverVersion {
        ResolverVersion { added: self.added, may_be_numbers: self.may_be_numbers }
    }

    /// Returns why a prepared key is bad if it may be a `long` that only looks like a record with a schema id. A value
    /// is far more likely such a record, and only causes a warning. Fails if the registry does.
    #[inline]
    pub(crate) fn ambiguity(
        &mut self,
        reader: &Reader,
        bytes: &[u8],
        header: Option<SchemaHeader<'_>>,
    ) -> Result<Option<Explanation>, RegistryFailure> {
        if self.may_be_numbers
            && header.is_none()
            && let Some(id) = reader.schema_number(bytes, header)
            && reader.schema(SchemaId::Number(id)).is_some()
            && let Some(registry) = &self.decoding.registry
        {
            if self.is_fork {
                return Err(RegistryFailure::Unavailable(FORK_NEEDS_REGISTRY.into()));
            }
            let is_doubtful = bytes.len() == size_of::<i64>() && !registry.has_id(&self.subject, id)?;
            if is_doubtful && self.output.part == Part::Key {
                return Ok(Some(may_be_number()));
            } else if is_doubtful {
                self.decoding.warnings.add(format!(
                    "values of 8 bytes are decoded with schema {id}, which the subject `{}` does not have; if they \
                     are numbers, use the format `long`, and otherwise name their format",
                    self.subject
                ));
            }
            self.may_be_numbers = false;
        }
        Ok(None)
    }

    /// Returns the index of a writer for [`Resolver::get`], and whether it is new. Fails if the registry does.
    #[inline]
    pub(crate) fn resolve(&mut self, writer: &Arc<Writer>) -> Result<(usize, bool), RegistryFailure> {
        match self.find(writer) {
            Some(index) => Ok((index, false)),
            None if self.is_fork => Err(RegistryFailure::Unavailable(FORK_NEEDS_REGISTRY.into())),
            None => self.add(writer).map(|()| (self.resolved.len() - 1, true)),
        }
    }

    /// Returns the index of a writer that is already resolved.
    #[inline]
    pub(crate) fn find(&self, writer: &Arc<Writer>) -> Option<usize> {
        self.resolved.iter().rposition(|known| Arc::ptr_eq(&known.writer, writer))
    }

    /// Returns the conversion of a writer's records, or why they are bad.
    #[inline]
    pub(crate) fn conversion(&self, index: usize) -> Read<&Conversion> {
        let Resolved { writer, fields, conversion, .. } = self.get(index);
        // Fields can still be read by name from a schema that is too large for inference.
        if fields.is_none() && (self.guard.is_some() || writer.fields.is_some()) {
            return Err("its schema has too many fields");
        }
        Ok(conversion)
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> &Resolved {
        &self.resolved[index]
    }

    /// Returns whether any version has the chosen field at this path.
    pub(crate) fn has_column(&self, path: &[&str]) -> bool {
        self.chosen.as_ref().is_some_and(|(_, lineage)| lineage.has_column(path))
    }

    #[cold]
    fn add(&mut self, writer: &Arc<Writer>) -> Result<(), RegistryFailure> {
        if let Some(warning) = writer.warning.as_ref().filter(|_| writer.is_registered) {
            self.decoding.warnings.add(warning.clone());
        }
        // JSON has no renames or defaults, so only inference needs its other versions.
        let needs_subject = writer.is_registered && (self.chosen.is_none() || writer.has_identities());
        let is_new = needs_subject && !self.lineage.has_version(writer);
        // A schema with too many fields never enters the lineage, so it is always new.
        if is_new && self.output.is_for_sink && writer.fields.is_some() {
            // A sink outlives changes of its subject, which can also bring defaults for the writers that it knows.
            self.looked_up.clear();
            self.resolved.clear();
            self.resolved_bytes = 0;
        }
        let old_count = self.lineage.column_count(self.output.part);
        if is_new && self.looked_up.insert(writer.model.type_names.first().cloned()) {
            self.add_versions(&self.versions_of(writer)?, writer.model.type_names.first());
        }
        let mut added = self.lineage.add(writer, Origin::Record);
        report(&mut self.lineage, &self.decoding);
        if let Some((fields, named)) = &mut self.chosen {
            if let Some(registry) = self.decoding.registry.as_ref().filter(|_| is_new) {
                registry.keep_lineage(&self.subject, self.output.flattens, self.lineage.clone());
            }
            named.clone_from(&self.lineage);
            named.name_as(fields);
            added = named.add(writer, Origin::Record);
            report(named, &self.decoding);
        } else if self.output.is_for_sink && writer.has_identities() {
            added = self.add_to_table(writer, old_count);
        }
        let (fields, conversion) = match added {
            Some((fields, conversion)) => (Some(fields), conversion),
            None => (None, Conversion::Unchanged),
        };
        let misfits = match (&self.guard, &fields) {
            (Some(guard), Some(fields)) => guard.misfits(fields, &self.decoding.warnings),
            _ => Vec::new(),
        };
        if self.resolved.len() >= WRITERS_MAX || self.resolved_bytes > self.output.limit.schemas() {
            self.resolved.clear();
            self.resolved_bytes = 0;
        }
        let columns = self.selected.as_ref().filter(|_| fields.is_some() && misfits.is_empty());
        let route = columns.and_then(|columns| RecordRoute::of_rows(writer, &conversion, columns));
        let field_count = fields.as_ref().map_or(0, FieldShapes::count)
            + conversion.size()
            + route.as_ref().map_or(0, RecordRoute::size);
        self.resolved_bytes += writer.memory_bytes + FIELD_BYTES * field_count;
        self.declare(fields.clone());
        let skipped = self.skipped_fields(writer, &conversion, &misfits);
        let skipped = skipped.filter(|skipped| skipped.contains(&true)).unwrap_or_default();
        self.resolved.push(Arc::new(Resolved {
            writer: writer.clone(),
            fields,
            conversion,
            misfits,
            skipped,
            route,
        }));
        self.added += 1;
        Ok(())
    }

    /// Returns [`Resolved::skipped`]. The value of a misfit is needed, because only one that is not null is bad.
    fn skipped_fields(
        &self,
        writer: &Writer,
        conversion: &Conversion,
        misfits: &[(String, String)],
    ) -> Option<Vec<bool>> {
        let selected = self.selected.as_ref()?;
        let own = writer.skippable_fields()?;
        let columns = match conversion {
            Conversion::Unchanged => own,
            Conversion::Record { names, .. } => names,
            _ => return None,
        };
        let needed: HashSet<_> =
            selected.iter().map(|field| field.name()).chain(misfits.iter().map(|(name, _)| name)).collect();
        Some(columns.iter().take(own.len()).map(|column| !needed.contains(column)).collect())
    }

    /// Adds a writer again, under the names that the columns have in a sink's table.
    fn add_to_table(&mut self, writer: &Writer, old_count: usize) -> Option<(FieldShapes, Conversion)> {
        self.lineage.fit_to(&self.existing, self.output.part, old_count);
        let (shapes, conversion) = self.lineage.add(writer, Origin::Record)?;
        let fields = declared_fields(writer, &conversion);
        for field in &fields {
            self.existing.insert(field.column);
        }
        for SqlField { column, written_as, .. } in fields {
            if let Some(name) = written_as.filter(|name| self.existing.has_other(name, column)) {
                self.decoding.warnings.add(format!(
                    "the field `{name}` is stored in `{column}`, because the column `{name}` has another field"
                ));
            }
        }
        Some((shapes, conversion))
    }

    fn declare(&mut self, fields: Option<FieldShapes>) {
        // Inference fails beyond this limit, and a decoder does not need more.
        if self.declared.count() <= crate::types::shape::FIELDS_MAX {
            self.declared.merge(fields.unwrap_or_default());
        }
    }

    /// Returns the subject that has the writer's record type, under any of Confluent's three naming strategies.
    fn versions_of(&self, writer: &Writer) -> Result<Vec<Version>, RegistryFailure> {
        let name = writer.model.type_names.first();
        let by_type = name.into_iter().flat_map(|name| [format!("{}-{name}", self.topic), name.clone()]);
        for subject in Vec::from_iter([self.subject.clone()].into_iter().chain(by_type)) {
            let versions = self.versions(&subject)?;
            let mut writers = versions.iter().rev().filter_map(|version| self.compile(version, name));
            if writers.any(|version| version.record_types == writer.record_types) {
                return Ok(versions);
            }
        }
        Ok(Vec::new())
    }

    /// Adds the subject of a topic whose records have named no schema. If a Protobuf file has several messages that
    /// could be the records, this adds nothing, unless it `may_guess` the first one.
    pub(crate) fn add_subject(&mut self, may_guess: bool) -> Result<(), RegistryFailure> {
        let versions = self.versions(&self.subject)?;
        let messages = versions.last().map(|(_, schema)| outer_messages(schema)).unwrap_or_default();
        if may_guess || messages.len() <= 1 {
            self.add_versions(&versions, messages.first());
        }
        Ok(())
    }

    /// Returns the versions of a subject that have the expected format.
    fn versions(&self, subject: &str) -> Result<Vec<Version>, RegistryFailure> {
        let expected = self.decoding.encoding(self.output.part).format;
        let Some(registry) = self.decoding.registry.as_ref().filter(|_| expected.has_schemas()) else {
            return Ok(Vec::new());
        };
        let mut versions = match registry.versions(subject, self.output.limit)? {
            Err(error) if error.status() == 403 => {
                self.decoding.warnings.add(format!(
                    "the columns come only from the records, because the subject `{subject}` cannot be read: {error}"
                ));
                Vec::new()
            }
            other => other.map_err(|error| RegistryFailure::of(&error, &format!("subject `{subject}`")))?,
        };
        versions.retain(|(_, schema)| expected == Format::Auto || expected == Format::of(schema));
        Ok(versions)
    }

    fn add_versions(&mut self, versions: &[Version], message: Option<&String>) {
        // The first pass chooses the names, and the second collects the fields under these names.
        let first = if self.lineage.is_empty() { Origin::NewSubject } else { Origin::KnownSubject };
        for origin in [first, Origin::Record] {
            let mut earlier = BTreeSet::new();
            for version in versions {
                let Some(writer) = self.compile(version, message) else { continue };
                self.lineage.follow_move(&writer.model.type_names, &earlier);
                earlier.extend(writer.model.type_names.iter().cloned());
                let added = self.lineage.add(&writer, origin);
                report(&mut self.lineage, &self.decoding);
                self.declare(added.filter(|_| origin == Origin::Record).map(|(fields, _)| fields));
            }
        }
    }

    /// Returns the writer of a version; `None` if it lacks the Protobuf `message`, or the envelope.
    fn compile(&self, (id, schema): &Version, message: Option<&String>) -> Option<Writer> {
        let message = match &**schema {
            Schema::Protobuf(schema) => schema.file.parent_pool().get_message_by_name(message?),
            _ => None,
        };
        Writer::of_schema(schema, message, format!("schema {id}"), self.output).ok()
    }
}

fn report(lineage: &mut Lineage, decoding: &Decoding) {
    for warning in std::mem::take(&mut lineage.warnings) {
        decoding.warnings.add(warning);
    }
}

/// Returns the full names of the top-level messages of a Protobuf file that are not the type of another one's field.
fn outer_messages(schema: &Schema) -> Vec<String> {
    let Schema::Protobuf(schema) = schema else { return Vec::new() };
    let name = |message: &MessageDescriptor| message.full_name().to_owned();
    let mut inner = HashSet::new();
    for message in schema.file.parent_pool().all_messages() {
        let types = message.fields().filter_map(|field| field.kind().as_message().map(name));
        inner.extend(types.filter(|used| used != message.full_name()));
    }
    schema.file.messages().map(|message| name(&message)).filter(|name| !inner.contains(name)).collect()
}
