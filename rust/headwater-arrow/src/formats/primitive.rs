//! Strings and numbers as Kafka's own serializers write them. Nothing marks these formats, so the user chooses them.

use super::options::{Format, Part};
use super::writer::{Content, Output};
use crate::values::datum::Datum;
use crate::values::numbers::number_in;

/// Decodes `bytes`; `None` for the other formats.
pub(super) fn decode(format: Format, bytes: &[u8], output: Output) -> Option<Result<Content<'_>, String>> {
    let datum = match format {
        Format::String if !output.is_row => return Some(Ok(Content::Json(bytes.into()))),
        Format::String => str::from_utf8(bytes).ok().map(|text| Datum::Text(text.into())),
        Format::Short => bytes.try_into().ok().map(|bytes| Datum::Integer(i16::from_be_bytes(bytes).into())),
        Format::Int => bytes.try_into().ok().map(|bytes| Datum::Integer(i32::from_be_bytes(bytes).into())),
        Format::Long => bytes.try_into().ok().map(|bytes| Datum::Integer(i64::from_be_bytes(bytes))),
        Format::Float => bytes.try_into().ok().map(|bytes| Datum::Float(f32::from_be_bytes(bytes))),
        Format::Double => bytes.try_into().ok().map(|bytes| Datum::Double(f64::from_be_bytes(bytes))),
        _ => return None,
    };
    let Some(mut json) = datum.map(|datum| datum.to_json()) else {
        return Some(Err(format!("its {} bytes do not have the format `{}`", bytes.len(), format.name())));
    };
    if output.is_row {
        json = [b"{\"", output.part.name().as_bytes(), b"\":", &json, b"}"].concat();
    }
    Some(Ok(Content::Json(json.into())))
}

/// Returns a warning if `bytes` are a number as text. Text such as `21.5` also has the length of a binary number.
pub(super) fn text_warning(format: Format, bytes: &[u8], part: Part) -> Option<String> {
    let is_text = number_in(bytes).is_some();
    let part = part.name();
    let format = format.name();
    is_text.then(|| {
        format!(
            "a {part} is a number written as text, but the format `{format}` reads the bytes of a binary number; \
             `{part}_format=\"json\"` reads such text"
        )
    })
}

/// Encodes `text`; `None` if the format does not hold it.
pub(super) fn encode(format: Format, text: &str) -> Option<Vec<u8>> {
    let number = text.trim();
    // Only a word such as `Infinity` may become infinite.
    let is_word = !number.contains(|one: char| one.is_ascii_digit());
    Some(match format {
        Format::Short => number.parse::<i16>().ok()?.to_be_bytes().into(),
        Format::Int => number.parse::<i32>().ok()?.to_be_bytes().into(),
        Format::Long => number.parse::<i64>().ok()?.to_be_bytes().into(),
        Format::Float => {
            number.parse::<f32>().ok().filter(|one| one.is_finite() || is_word)?.to_be_bytes().into()
        }
        Format::Double => {
            number.parse::<f64>().ok().filter(|one| one.is_finite() || is_word)?.to_be_bytes().into()
        }
        _ => text.into(),
    })
}
