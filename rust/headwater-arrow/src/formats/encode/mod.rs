//! Encodes the text that a person has written: the reverse of [`TextDecoder`](super::TextDecoder).
//!
//! It takes the JSON forms that decoding shows. A value that its type cannot hold, and a field that the schema lacks,
//! are errors. `send` encodes whole columns instead, and may register a schema for them.

mod avro;
mod protobuf;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_buffer::i256;
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_error::{Explain, Explanation};
use headwater_schema::Schema;

use super::logical::Logical;
use super::options::Format;
use super::primitive;
use crate::values::json::{Json, Value, compact_json};
use crate::values::numbers;
use crate::values::times::parse_time;

/// The bytes that one encoder examines and writes. Unions and defaults can multiply those of the text.
const STEPS_MAX: usize = 16 << 20;
/// What each value, field and symbol counts in addition.
const VALUE_STEPS: usize = 32;
/// The most values in one text.
const VALUES_MAX: usize = 20_000;
const DEPTH_MAX: usize = 64;

type Outcome<T = ()> = Result<T, Explanation>;

/// Encodes the keys or the values of one request.
pub struct TextEncoder {
    format: Format,
    schema: Option<(i32, Arc<Schema>)>,
    steps_left: usize,
}

impl TextEncoder {
    /// Creates an encoder. A format that [has schemas](Format::has_schemas) needs one, with its id.
    ///
    /// # Errors
    /// The schema has another format.
    pub fn new(format: Format, schema: Option<(i32, Arc<Schema>)>) -> Outcome<TextEncoder> {
        match schema.as_ref().map(|(id, schema)| (id, Format::of(schema))) {
            Some((id, own)) if ![own, Format::Auto].contains(&format) => {
                Err(format!("schema {id} has the format `{}`, not `{}`", own.name(), format.name()).into())
            }
            _ => Ok(TextEncoder { format, schema, steps_left: STEPS_MAX }),
        }
    }

    /// Returns the bytes for `text`. If the schema is a string, the text needs no quotes.
    ///
    /// # Errors
    /// Why it does not fit.
    pub fn encode(&mut self, text: &[u8]) -> Outcome<Vec<u8>> {
        let text = str::from_utf8(text).map_err(|_| "not UTF-8")?;
        let Some((id, schema)) = self.schema.clone() else {
            if self.format == Format::Json {
                compact_json(text.as_bytes(), &mut String::new())?;
            }
            return primitive::encode(self.format, text).ok_or_else(|| {
                format!("expected the format `{}`, got {text:.100}", self.format.name()).into()
            });
        };
        let mut outcome = self.with_schema(id, &schema, text);
        if outcome.is_err() && !text.trim_start().starts_with(['{', '[', '"']) {
            outcome = self.with_schema(id, &schema, &serde_json::Value::from(text).to_string()).or(outcome);
        }
        outcome.map_err(|reason| reason.context(&format!("does not fit schema {id}")))
    }

    fn with_schema(&mut self, id: i32, schema: &Schema, text: &str) -> Outcome<Vec<u8>> {
        if text.matches([',', '{', '[']).count() > VALUES_MAX {
            return Err(format!("more than {VALUES_MAX} values").with_hint("send it with a Kafka client"));
        }
        let mut json = String::new();
        let mut out = [&[0], &id.to_be_bytes()[..]].concat();
        compact_json(text.as_bytes(), &mut json)?;
        match schema {
            Schema::Avro(schema) => self.avro(schema, &schema.root, parse(&json)?, 0, &mut out)?,
            Schema::Protobuf(schema) => self.protobuf(&schema.file, parse(&json)?, &mut out)?,
            Schema::Json(schema) => {
                schema.check(
                    &serde_json::from_str(&json).map_err(|error| error.to_string())?,
                    &mut self.steps_left,
                )?;
                out.extend(json.as_bytes());
            }
        }
        Ok(out)
    }

    fn spend(&mut self, bytes: usize, depth: usize) -> Outcome {
        self.steps_left = self.steps_left.saturating_sub(bytes + VALUE_STEPS);
        match self.steps_left {
            0 => Err("the request takes too much work to encode".with_hint("send fewer records")),
            _ if depth > DEPTH_MAX => Err("nested too deeply".into()),
            _ => Ok(()),
        }
    }
}

fn parse(json: &str) -> Outcome<Value<'_>> {
    Json::new(json.as_bytes()).value().map_err(|error| error.to_string().into())
}

fn expected(what: &str, value: Value<'_>) -> Explanation {
    format!("expected {what:.200}, got {:.100}", String::from_utf8_lossy(value.source())).into()
}

fn within(name: &str) -> impl Fn(Explanation) -> Explanation {
    move |reason| reason.context(&format!("`{name:.100}`"))
}

fn fields(value: Value<'_>) -> Outcome<BTreeMap<Cow<'_, str>, Value<'_>>> {
    let mut json = Json::new(value.source());
    let mut fields = BTreeMap::new();
    let mut has_more = json.open_object().ok_or_else(|| expected("an object", value))?;
    while has_more {
        let name = json.name().map_err(|error| error.to_string())?.resolve()?;
        if fields.insert(name.clone(), json.value().map_err(|error| error.to_string())?).is_some() {
            return Err(format!("the field `{name:.100}` is repeated").into());
        }
        has_more = json.more_fields() == Ok(true);
    }
    Ok(fields)
}

fn elements(value: Value<'_>) -> Outcome<Vec<Value<'_>>> {
    let mut json = Json::new(value.source());
    let mut elements = Vec::new();
    let mut has_more = json.open_array().ok_or_else(|| expected("a list", value))?;
    while has_more {
        elements.push(json.value().map_err(|error| error.to_string())?);
        has_more = json.more_elements() == Ok(true);
    }
    Ok(elements)
}

fn string(value: Value<'_>) -> Option<Cow<'_, str>> {
    if let Value::Text(text) = value { text.resolve().ok() } else { None }
}

/// Returns the text of a number or a word, with or without quotes.
fn unquoted(value: Value<'_>) -> &str {
    str::from_utf8(value.source()).unwrap_or_default().trim_matches('"')
}

fn bytes(value: Value<'_>) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(&*string(value)?).ok()
}

/// Returns a `float` or a `double` in little-endian order.
fn float(format: Format, value: Value<'_>) -> Option<Vec<u8>> {
    let text = unquoted(value);
    let is_number = numbers::is_number(value.source()) || numbers::not_finite(text.as_bytes()).is_some();
    Some(primitive::encode(format, text).filter(|_| is_number)?.into_iter().rev().collect())
}

/// Returns the nanoseconds of a date or time in ISO 8601, since 1970 or since midnight.
fn nanos(logical: Logical, value: Value<'_>) -> Option<i128> {
    let day = if matches!(logical, Logical::Time(_)) { "1970-01-01T" } else { "" };
    Some(parse_time(&format!("{day}{}", string(value)?))?.as_nanos())
}

/// Returns the unscaled value of a decimal in two's complement, with as few bytes as possible.
fn decimal(value: Value<'_>, precision: u64, scale: i64) -> Option<Vec<u8>> {
    let text = Some(unquoted(value))
        .filter(|text| numbers::is_number(text.as_bytes()) && !text.contains(['e', 'E']))?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = fraction.trim_end_matches('0');
    let scale = usize::from(u8::try_from(scale).ok()?);
    let digits = format!("{whole}{fraction:0<scale$}");
    if fraction.len() > scale || digits.trim_start_matches(['-', '0']).len() as u64 > precision.min(76) {
        return None;
    }
    let bytes = i256::from_string(&digits)?.to_be_bytes();
    let signs = bytes.windows(2).take_while(|pair| matches!(pair, [0, ..0x80] | [0xff, 0x80..=0xff])).count();
    Some(bytes[signs..].to_vec())
}

/// Returns the record that stands for a decimal of variable scale, as JSON.
fn variable_decimal(value: Value<'_>) -> Option<String> {
    let scale = unquoted(value).split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let unscaled = BASE64_STANDARD.encode(decimal(value, u64::MAX, scale as i64)?);
    Some(format!(r#"{{"scale":{scale},"value":"{unscaled}"}}"#))
}
