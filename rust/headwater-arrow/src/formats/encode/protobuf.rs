//! Encodes JSON as Protobuf. A subject does not say which message a topic uses, so exactly one must fit.

use std::collections::BTreeSet;

use headwater_schema::prost_reflect::prost::encoding::encode_varint;
use headwater_schema::prost_reflect::{
    Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
};

use super::{
    Outcome, TextEncoder, VALUE_STEPS, bytes, elements, expected, fields, float, nanos, parse, string,
    unquoted, variable_decimal, within,
};
use crate::formats::avro_values::write_long;
use crate::formats::logical::Logical;
use crate::formats::options::Format;
use crate::formats::protobuf::is_wrapper;
use crate::values::encoding::SECOND;
use crate::values::json::Value;
use crate::values::numbers::integer;

/// The field that chooses a message, as in Protobuf's JSON for `Any`.
const TYPE_FIELD: &str = "@type";
const GROUP: u64 = 3;
const GROUP_END: u64 = 4;

impl TextEncoder {
    /// Writes the index of a top-level message, and the message.
    pub(super) fn protobuf(&mut self, file: &FileDescriptor, value: Value<'_>, out: &mut Vec<u8>) -> Outcome {
        let chosen = fields(value)?.remove(TYPE_FIELD).map(unquoted);
        let mut found = None;
        let mut reasons = Vec::new();
        for (message, index) in file.messages().zip(0..) {
            self.spend(0, 0)?;
            if chosen.is_some_and(|name| name != message.name() && name != message.full_name()) {
                continue;
            }
            match (self.message(&message, value, 0), &found) {
                (Ok(body), None) => found = Some((index, body)),
                (Ok(_), Some(_)) => {
                    return Err(format!(
                        r#"several messages fit; choose one with a field like `"{TYPE_FIELD}": "{}"`"#,
                        message.name()
                    )
                    .into());
                }
                (Err(reason), _) if reasons.len() < 5 => {
                    reasons.push(within(message.name())(reason).to_string())
                }
                (Err(_), _) => {}
            }
        }
        if reasons.is_empty() {
            reasons.push("it has no such message".to_owned());
        }
        let (index, body) = found.ok_or_else(|| reasons.join(", "))?;
        // The first message is written as an empty list of indexes.
        if index > 0 {
            write_long(1, out);
        }
        write_long(index, out);
        out.extend(body);
        Ok(())
    }

    fn message(&mut self, message: &MessageDescriptor, value: Value<'_>, depth: usize) -> Outcome<Vec<u8>> {
        self.spend(value.source().len() + message.fields().len() * VALUE_STEPS, depth)?;
        let spelled = well_known(message, value);
        let mut given = fields(spelled.as_deref().map_or(Ok(value), parse)?)?;
        let mut out = Vec::new();
        let mut oneofs = BTreeSet::new();
        for field in message.fields() {
            let name = field.name();
            let value = given.remove(name).or_else(|| given.remove(field.json_name()));
            match value.filter(|value| value.source() != b"null") {
                None if field.cardinality() == Cardinality::Required => {
                    return Err(format!("the field `{name}` is missing").into());
                }
                None => {}
                Some(_)
                    if field
                        .field_descriptor_proto()
                        .oneof_index
                        .is_some_and(|index| !oneofs.insert(index)) =>
                {
                    return Err(format!("`{name}` and another field of its `oneof` are both set").into());
                }
                Some(value) => self.field(&field, value, depth + 1, &mut out).map_err(within(name))?,
            }
        }
        let unknown = given.keys().find(|name| depth > 0 || *name != TYPE_FIELD);
        unknown.map_or(Ok(out), |name| Err(format!("unknown field `{name:.100}`").into()))
    }

    /// Writes the same bytes as generated code, because the bytes of a key decide its partition.
    fn field(
        &mut self,
        field: &FieldDescriptor,
        value: Value<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Outcome {
        const LENGTH: u64 = 2;
        let kind = field.kind();
        let mut bodies = Vec::new();
        let mut wire_type = if field.is_group() { GROUP } else { kind.wire_type() as u64 };
        if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
            for (key, value) in fields(value)? {
                let key = serde_json::Value::from(key).to_string();
                let mut body = Vec::new();
                for (field, part) in entry.fields().zip([parse(&key)?, value]) {
                    self.field(&field, part, depth + 1, &mut body)?;
                }
                bodies.push(body);
            }
        } else {
            for value in if field.is_list() { elements(value)? } else { vec![value] } {
                self.spend(value.source().len(), depth)?;
                bodies.push(match &kind {
                    Kind::Message(message) => self.message(message, value, depth)?,
                    _ => scalar(&kind, value).ok_or_else(|| expected(&format!("{kind:?}"), value))?,
                });
            }
        }
        if field.is_list() && field.is_packed() && !bodies.is_empty() {
            wire_type = LENGTH;
            bodies = vec![bodies.concat()];
        }
        if !(field.is_list()
            || field.is_map()
            || field.supports_presence()
            || field.parent_message().is_map_entry())
        {
            bodies.retain(|body| body.iter().any(|byte| *byte != 0 || wire_type == LENGTH));
        }
        let tag = u64::from(field.number()) << 3;
        for body in bodies {
            encode_varint(tag | wire_type, out);
            if wire_type == LENGTH {
                encode_varint(body.len() as u64, out);
            }
            out.extend(body);
            if wire_type == GROUP {
                encode_varint(tag | GROUP_END, out);
            }
        }
        Ok(())
    }
}

/// Encodes a value without parts. Integers and booleans may have quotes, as the keys of maps do.
fn scalar(kind: &Kind, value: Value<'_>) -> Option<Vec<u8>> {
    let word = unquoted(value).as_bytes();
    let mut out = Vec::new();
    match kind {
        Kind::Bool => out.push(unquoted(value).parse::<bool>().ok()?.into()),
        Kind::Int32 => encode_varint(integer::<i32>(word)? as u64, &mut out),
        Kind::Int64 => encode_varint(integer::<i64>(word)? as u64, &mut out),
        Kind::Uint32 => encode_varint(integer::<u32>(word)?.into(), &mut out),
        Kind::Uint64 => encode_varint(integer(word)?, &mut out),
        Kind::Sint32 => write_long(integer::<i32>(word)?.into(), &mut out),
        Kind::Sint64 => write_long(integer(word)?, &mut out),
        Kind::Fixed32 => out.extend(integer::<u32>(word)?.to_le_bytes()),
        Kind::Fixed64 => out.extend(integer::<u64>(word)?.to_le_bytes()),
        Kind::Sfixed32 => out.extend(integer::<i32>(word)?.to_le_bytes()),
        Kind::Sfixed64 => out.extend(integer::<i64>(word)?.to_le_bytes()),
        Kind::Float => return float(Format::Float, value),
        Kind::Double => return float(Format::Double, value),
        Kind::String => out.extend(string(value)?.as_bytes()),
        Kind::Bytes => return bytes(value),
        Kind::Enum(symbols) => {
            let named = symbols.get_value_by_name(unquoted(value)).map(|symbol| symbol.number());
            encode_varint(named.or_else(|| integer(word))? as u64, &mut out);
        }
        Kind::Message(_) => return None,
    }
    Some(out)
}

/// Returns the fields of a message that is written as a single value, such as a timestamp, as JSON.
fn well_known(message: &MessageDescriptor, value: Value<'_>) -> Option<String> {
    let only = |name| Some(format!(r#"{{"{name}":{}}}"#, String::from_utf8_lossy(value.source())));
    if is_wrapper(message) {
        return only("value");
    }
    match Logical::named(message.full_name()).filter(|_| message.full_name().contains('.'))? {
        Logical::Json => match (message.name(), value.source().first()?) {
            ("Struct", _) => only("fields"),
            ("ListValue", _) => only("values"),
            (_, b'{') => only("struct_value"),
            (_, b'[') => only("list_value"),
            (_, b'"') => only("string_value"),
            (_, b't' | b'f') => only("bool_value"),
            (_, b'n') => Some(r#"{"null_value":0}"#.to_owned()),
            _ => only("number_value"),
        },
        Logical::VariableDecimal => variable_decimal(value),
        Logical::Date => {
            let date: jiff::civil::Date = string(value)?.parse().ok()?;
            Some(format!(r#"{{"year":{},"month":{},"day":{}}}"#, date.year(), date.month(), date.day()))
        }
        logical => {
            let all = nanos(logical, value)?;
            let seconds = all.div_euclid(SECOND);
            let nanos = all.rem_euclid(SECOND);
            if !matches!(logical, Logical::Time(_)) {
                return Some(format!(r#"{{"seconds":{seconds},"nanos":{nanos}}}"#));
            }
            let hours = seconds / 3600;
            let minutes = seconds / 60 % 60;
            let seconds = seconds % 60;
            Some(format!(r#"{{"hours":{hours},"minutes":{minutes},"seconds":{seconds},"nanos":{nanos}}}"#))
        }
    }
}
