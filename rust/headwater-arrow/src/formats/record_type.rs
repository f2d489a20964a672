//! The names of record types, for the column `__type`.

use headwater_schema::prost_reflect::MessageDescriptor;
use headwater_schema::{Schema, avro};

use super::connect;
use super::options::Part;
use super::writer::{Content, Writer};
use crate::values::datum::Datum;

/// The name of a schema's record type, or one for each branch of an Avro union except null.
pub(super) type RecordTypes = Vec<Option<String>>;

pub(super) fn of_schema(schema: &Schema, message: Option<&MessageDescriptor>) -> RecordTypes {
    match schema {
        Schema::Avro(schema) => {
            let branches = match &schema.root.kind {
                avro::Kind::Union(branches) => &branches[..],
                _ => std::slice::from_ref(&schema.root),
            };
            let names = branches.iter().filter_map(|branch| match branch.kind {
                avro::Kind::Null => None,
                avro::Kind::Named(index) => Some(Some(schema.named[index].name.clone())),
                _ => Some(None),
            });
            names.collect()
        }
        Schema::Protobuf(_) => vec![message.map(|message| message.full_name().to_owned())],
        Schema::Json(schema) => vec![schema.root().value["title"].as_str().map(str::to_owned)],
    }
}

pub(super) fn of_connect(schema: &[u8]) -> RecordTypes {
    vec![connect::members(schema, ["name"]).and_then(|([name], _)| serde_json::from_slice(name?).ok())]
}

impl Writer {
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
