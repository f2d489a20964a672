//! A writer schema, as Avro calls the schema with which a record was encoded, compiled for decoding.

use std::borrow::Cow;

use headwater_schema::prost_reflect::MessageDescriptor;
use headwater_schema::{Schema, json_memory};

use super::debezium::Evidence;
use super::model::{DecodeBudget, Identity, Kind, Model, Read, Record, Type};
use super::options::Part;
use super::protobuf::Scratch;
use super::record_type::RecordTypes;
use super::slot::{Slot, Unused};
use super::{avro, connect, connect_schema, debezium, json_schema, protobuf, record_type};
use crate::types::shape::{FieldShapes, Shape};
use crate::values::datum::{Datum, Names};
use crate::values::json::Json;
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// A decoded key or value.
pub(crate) enum Content<'a> {
    /// Text that is not checked yet.
    Json(Cow<'a, [u8]>),
    Datum {
        datum: Datum<'a>,
        has_invalid: bool,
    },
    /// A record that the caller of [`Reader::read_with`](super::reader::Reader::read_with) has already put into its
    /// columns, or has only checked.
    Consumed {
        has_invalid: bool,
    },
}

impl Content<'_> {
    pub(crate) const NULL: Self = Content::Datum { datum: Datum::Null, has_invalid: false };
}

/// The form in which a reader wants its contents.
#[derive(Clone, Copy)]
pub(super) struct Output {
    pub(super) part: Part,
    /// Whether change events are flattened.
    pub(super) flattens: bool,
    /// Whether one that has an added field is bad instead: see [`Recognized`](super::options::Envelope::Recognized).
    pub(super) rejects_added_fields: bool,
    /// Whether they are also flattened if a value or its schema declares them, because the user has chosen no envelope.
    pub(super) detects_events: bool,
    /// Whether the reader maintains the current state of a table: see [`Changes`](super::options::Envelope::Changes).
    pub(super) keeps_table: bool,
    /// Whether the rows become cells.
    pub(super) is_for_sink: bool,
    /// Whether contents must have fields. A key, or a value that is not a record, then becomes one field.
    pub(super) is_row: bool,
    /// See [`Decoding::keeps_encodings`](super::decoding::Decoding::keeps_encodings).
    pub(super) keeps_encodings: bool,
    pub(super) limit: DecodeLimit,
}

impl Output {
    /// Returns whether values with this evidence are flattened, although the user has not asked for it.
    fn detects(self, evidence: Evidence) -> bool {
        self.detects_events && evidence.is_event()
    }

    /// Returns whether a change event must have a known operation, and the row that this operation needs.
    fn is_strict(self) -> bool {
        self.is_for_sink || self.keeps_table
    }

    /// Returns whether a content that decodes to null is a tombstone.
    pub(super) fn has_tombstones(self) -> bool {
        self.part == Part::Value && self.is_row
    }

    /// Returns whether an empty or blank value is a row of nulls. Where values change a table, it might mean a deletion.
    pub(super) fn allows_blanks(self) -> bool {
        self.has_tombstones() && !(self.flattens || self.is_strict())
    }

    pub(super) fn json(self, text: &[u8], wraps: bool) -> Result<Content<'_>, String> {
        if self.has_tombstones() && text.trim_ascii() == b"null" {
            return Ok(Content::NULL);
        }
        let evidence = self.detects_events.then(|| Evidence::of_json(text)).flatten();
        if self.keeps_table
            && let Some(evidence) = evidence
        {
            evidence.check()?;
        }
        Ok(Content::Json(if self.flattens || evidence.is_some_and(|evidence| self.detects(evidence)) {
            debezium::flat_json(text, self.is_strict(), self.is_for_sink, self.rejects_added_fields)?.into()
        } else if wraps && self.is_row {
            let mut json = Json::new(text);
            let value = json.value().and_then(|value| json.end().map(|()| value.source()));
            let text = value.map_err(|malformed| format!("not JSON: {malformed}"))?;
            [b"{\"", self.part.name().as_bytes(), b"\":", text, b"}"].concat().into()
        } else {
            text.into()
        }))
    }
}

enum Codec {
    Avro,
    Protobuf(protobuf::Layout),
    Connect,
    Json,
}

pub(crate) struct Writer {
    /// The fields of its rows; `None` if there are too many.
    pub(crate) fields: Option<FieldShapes>,
    pub(crate) record_types: RecordTypes,
    /// Whether it has decimals whose type comes from their values.
    pub(crate) has_open_decimals: bool,
    /// What the user must know before trusting its rows.
    pub(super) warning: Option<String>,
    /// Names the schema in messages.
    label: String,
    codec: Codec,
    pub(super) model: Model,
    /// The type of its rows: the root, unless it is flattened or wrapped.
    pub(super) row: Type,
    /// Whether its records are change events.
    pub(super) evidence: Evidence,
    /// Whether the schema comes from the registry.
    pub(super) is_registered: bool,
    /// Whether every record that starts with this writer's frame belongs to it.
    pub(super) has_unambiguous_frame: bool,
    /// An estimate of its memory, for the caches that hold it.
    pub(super) memory_bytes: usize,
    pub(super) output: Output,
    /// The names of the row if it is flattened or wrapped.
    names: Option<Names>,
}

impl Writer {
    pub(super) fn of_schema(
        schema: &Schema,
        message: Option<MessageDescriptor>,
        label: String,
        output: Output,
    ) -> Result<Writer, String> {
        let record_types = record_type::of_schema(schema, message.as_ref());
        let warning = message.as_ref().and_then(protobuf::ambiguous_index);
        let (codec, model) = match schema {
            Schema::Avro(schema) => (Codec::Avro, avro::model(schema)),
            Schema::Protobuf(_) => {
                let (model, layout) =
                    protobuf::model(&message.ok_or_else(|| format!("{label} has no such message"))?);
                (Codec::Protobuf(layout), model)
            }
            Schema::Json(schema)
                if !output.keeps_encodings
                    && let Some(model) = connect_schema::model(schema.root().value) =>
            {
                (Codec::Connect, model)
            }
            Schema::Json(schema) => {
                return Writer::new(
                    Codec::Json,
                    Some(json_schema::shape(schema)),
                    Model::default(),
                    record_types,
                    label,
                    output,
                );
            }
        };
        let writer = Writer::new(codec, model.shape(), model, record_types, label, output)?;
        Ok(Writer { warning, ..writer })
    }

    pub(super) fn of_connect(schema: &[u8], output: Output) -> Result<Writer, String> {
        let memory_bytes = json_memory(schema);
        if memory_bytes > output.limit.schemas() {
            return Err(TOO_LARGE.to_owned());
        }
        let model = connect::model(schema).ok_or("the field `schema` is not a schema of Kafka Connect")?;
        Writer::new(
            Codec::Connect,
            model.shape(),
            model,
            record_type::of_connect(schema),
            "its Kafka Connect schema".to_owned(),
            output,
        )
        .map(|writer| Writer { memory_bytes, ..writer })
    }

    fn new(
        codec: Codec,
        mut shape: Option<Shape>,
        mut model: Model,
        record_types: RecordTypes,
        label: String,
        mut output: Output,
    ) -> Result<Writer, String> {
        let evidence = match (&shape, &record_types[..]) {
            (Some(Shape::Object(fields)), [name]) => Evidence::of_schema(fields, name.as_deref()),
            _ => Evidence::None,
        };
        let has_open_decimals =
            !matches!(codec, Codec::Json) && shape.as_ref().is_some_and(Shape::has_numbers);
        let is_for_sink = output.is_for_sink;
        let flat_record = || debezium::flat_record(&model, evidence, is_for_sink);
        output.flattens |= output.detects(evidence) && flat_record().is_some();
        let mut row = None;
        let is_json = matches!(codec, Codec::Json);
        let name = output.part.name().to_owned();
        if output.keeps_table && !output.flattens && !is_json {
            // An event that cannot be flattened is rejected like one of an unsupported format.
            let evidence = if evidence.is_event() { Evidence::Other("Debezium") } else { evidence };
            evidence.check()?;
        }
        // A JSON Schema has no model. Each of its events is detected and flattened by its value.
        if output.flattens || is_json && output.detects(evidence) {
            shape = shape.map(|shape| debezium::flat_shape(shape, evidence, is_for_sink));
        }
        if output.flattens {
            row = if is_json { None } else { Some(flat_record().ok_or(debezium::NO_EVENT)?) };
            if output.rejects_added_fields
                && evidence != Evidence::Flat
                && let Some(event) = model.record(&model.root)
            {
                debezium::check_names(event.names.iter().map(String::as_bytes))?;
            }
        }
        let fields = match (output.part, shape) {
            (Part::Value, Some(Shape::Object(fields))) => Some(fields),
            (Part::Value, Some(Shape::Null)) => Some(FieldShapes::default()),
            (Part::Value, None) => None,
            (_, shape) => {
                let record = [(name.clone(), model.root.clone())].into_iter().collect();
                row = output.is_row.then(|| Record { identities: vec![Identity::of(&name)], ..record });
                shape.map(|shape| vec![(name, shape)].into())
            }
        };
        let names = row.as_ref().map(|row| row.names.clone());
        let row = match row {
            Some(record) => {
                model.records.push(record);
                Kind::Record(model.records.len() - 1).into()
            }
            None => model.root.clone(),
        };
        Ok(Writer {
            fields,
            record_types,
            has_open_decimals,
            warning: None,
            label,
            codec,
            model,
            row,
            evidence,
            is_registered: false,
            has_unambiguous_frame: false,
            memory_bytes: 0,
            output,
            names,
        })
    }

    /// Returns a name that tells this writer from the other versions and messages of its subject.
    pub(super) fn version(&self) -> String {
        format!("{} {}", self.label, self.model.type_names.first().map_or("", |name| name))
    }

    /// Returns whether its fields can be renamed or have defaults.
    pub(super) fn has_identities(&self) -> bool {
        matches!(self.codec, Codec::Avro | Codec::Protobuf(_))
    }

    /// Returns whether inference only reads the frames of its records, because the schema alone decides the columns.
    pub(crate) fn is_skimmed(&self) -> bool {
        self.is_registered
            && self.has_identities()
            && !self.model.has_database_times
            && !self.has_open_decimals
    }

    /// Returns whether its rows are flattened or wrapped, and so have other fields than its records.
    pub(crate) fn is_rearranged(&self) -> bool {
        self.names.is_some()
    }

    pub(crate) fn limit(&self) -> DecodeLimit {
        self.output.limit
    }

    /// Returns the names of the fields that [`Writer::decode_only`] can skip; `None` if it cannot.
    pub(crate) fn skippable_fields(&self) -> Option<&Names> {
        match self.model.root {
            Type { kind: Kind::Record(index), logical: None, .. }
                // The action of a flat event is in fields that may not be selected.
                if self.has_identities() && self.names.is_none() && self.evidence != Evidence::Flat =>
            {
                Some(&self.model.records[index].names)
            }
            _ => None,
        }
    }

    pub(crate) fn decode<'a>(&'a self, bytes: &'a [u8]) -> Result<Content<'a>, String> {
        self.decode_only(bytes, &[])
    }

    /// Like [`Writer::decode`], for inference: it only builds a value whose digits or fields matter.
    pub(crate) fn check<'a>(&'a self, bytes: &'a [u8], scratch: &mut Scratch) -> Result<Content<'a>, String> {
        if self.is_checked_by_filling()
            && !self.has_open_decimals
            && let Ok(has_invalid) = self.fill(bytes, &[], scratch, Unused)
        {
            return Ok(Content::Consumed { has_invalid });
        }
        self.decode(bytes)
    }

    /// Returns whether [`Writer::decode`] would succeed.
    pub(super) fn can_decode(&self, bytes: &[u8]) -> bool {
        if self.is_checked_by_filling() {
            self.fill(bytes, &[], &mut Scratch::default(), Unused).is_ok()
        } else {
            self.decode(bytes).is_ok()
        }
    }

    fn is_checked_by_filling(&self) -> bool {
        self.has_identities() && !self.output.flattens
    }

    /// Decodes a record into `slot`, as it is written and without the fields that are marked in `skipped`. Returns
    /// whether it may have a value that is not valid for its logical type.
    #[inline]
    pub(crate) fn fill<'a>(
        &'a self,
        bytes: &'a [u8],
        skipped: &[bool],
        scratch: &mut Scratch,
        slot: impl Slot<'a>,
    ) -> Read<bool> {
        let model = &self.model;
        let budget = &mut DecodeBudget::new(&self.model, bytes, self.output.limit);
        match &self.codec {
            Codec::Avro => avro::decode(model, &model.root, bytes, skipped, budget, slot)?,
            Codec::Protobuf(layout) => {
                protobuf::decode((model, layout), bytes, skipped, budget, scratch, slot)?
            }
            Codec::Connect => slot.put(connect::decode(model, bytes, budget)?)?,
            Codec::Json => return Err("JSON is read as text"),
        }
        Ok(budget.has_invalid)
    }

    /// Decodes a record, but leaves out the fields that are marked in `skipped`.
    pub(crate) fn decode_only<'a>(
        &'a self,
        bytes: &'a [u8],
        skipped: &[bool],
    ) -> Result<Content<'a>, String> {
        if matches!(self.codec, Codec::Json) {
            return self.output.json(bytes, self.names.is_some());
        }
        let mut datum = Datum::Null;
        let may_have_invalid = self
            .fill(bytes, skipped, &mut Scratch::default(), &mut datum)
            .map_err(|reason| format!("cannot be decoded with {}: {reason}", self.label))?;
        let datum = match &self.names {
            None => datum,
            Some(_) if self.output.has_tombstones() && matches!(datum, Datum::Null) => datum,
            Some(names) if self.output.flattens && self.evidence == Evidence::Flat => {
                debezium::reordered_datum(datum, names, self.output.is_for_sink)?
            }
            Some(names) if self.output.flattens => {
                debezium::flat_datum(datum, names, self.output.is_strict())?
            }
            Some(names) => Datum::Record(names, [datum].into()),
        };
        Ok(Content::Datum { has_invalid: may_have_invalid && datum.invalid().is_some(), datum })
    }

    /// Returns the name of the record type. The branches of a union need no `__type`: each has its own column.
    pub(crate) fn only_type(&self) -> Option<String> {
        if let [Some(name)] = &self.record_types[..] { Some(format!("{name:.1000}")) } else { None }
    }

    /// Returns whether its records have no type name, like plain JSON.
    pub(crate) fn is_untyped(&self) -> bool {
        self.record_types.iter().all(Option::is_none)
    }

    /// Returns the full name of the type of a value that this writer has decoded.
    pub(crate) fn record_type(&self, content: &Content<'_>) -> Option<&str> {
        let is_wrapped = self.output.part == Part::Key && self.output.is_row;
        let datum = match content {
            Content::Datum { datum: Datum::Record(_, key), .. } if is_wrapped => key.first(),
            Content::Datum { datum, .. } => Some(datum),
            Content::Json(_) | Content::Consumed { .. } => None,
        };
        let branch = match datum {
            Some(Datum::Null) => return None,
            Some(Datum::Record(_, branches)) if self.record_types.len() > 1 => {
                branches.iter().position(|branch| !branch.is_null())?
            }
            _ => 0,
        };
        self.record_types.get(branch)?.as_deref()
    }
}
