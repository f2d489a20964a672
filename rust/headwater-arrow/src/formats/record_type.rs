//! The names of record types, for the column `__type`.

use headwater_schema::prost_reflect::MessageDescriptor;
use headwater_schema::{Schema, avro};

use super::connect;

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
