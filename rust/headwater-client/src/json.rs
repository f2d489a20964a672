//! One record as one line of JSON, in both directions. The command line and the REST API share this format.
//!
//! `{"topic":"t","partition":0,"offset":7,"timestamp":1357035300000,"key":"AA","value":"…","headers":[{"key":"a","value":"b"}]}`
//!
//! Bytes that are not UTF-8 are written as base64, in a field whose name ends in `_base64`; a `timestamp` of null means
//! that the record has none. `produce --json` turns every line of `consume --json` back into the same record. It also
//! accepts a `value` (or key) that is an object, a list, a number or a boolean, and sends its JSON text unchanged.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use headwater_error::{Explain, Explanation};
use headwater_record::{NO_TIMESTAMP, RecordView};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// A record with its topic and partition.
#[derive(Clone, Copy)]
pub struct LocatedRecord<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition.
    pub partition: i32,
    /// The record.
    pub record: RecordView<'a>,
}

/// A header to produce. Its name is bytes, since Kafka does not enforce UTF-8.
pub type OwnedHeader = (Vec<u8>, Option<Vec<u8>>);

/// Maximum size of a JSON line relative to its record. Worst case: a header with an empty name and a null value takes
/// 2 bytes in a record and 24 in a line.
const JSON_EXPANSION_MAX: usize = 12;
/// Room for the names of the fields, the name of the topic and the numbers.
const JSON_FRAME_BYTES_MAX: usize = 1024;

/// Returns the longest line that a record of `record_bytes` can have.
pub fn json_line_bytes_max(record_bytes: usize) -> usize {
    record_bytes.saturating_mul(JSON_EXPANSION_MAX).saturating_add(JSON_FRAME_BYTES_MAX)
}

/// Appends the line, with its newline.
pub fn write_json(out: &mut Vec<u8>, located: &LocatedRecord<'_>) {
    // Writing to a vector cannot fail, and all map keys are strings.
    let _ = serde_json::to_writer(&mut *out, located);
    out.push(b'\n');
}

impl Serialize for LocatedRecord<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = &self.record;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("topic", self.topic)?;
        map.serialize_entry("partition", &self.partition)?;
        map.serialize_entry("offset", &record.offset)?;
        map.serialize_entry("timestamp", &(record.timestamp != NO_TIMESTAMP).then_some(record.timestamp))?;
        bytes(&mut map, ["key", "key_base64"], record.key)?;
        bytes(&mut map, ["value", "value_base64"], record.value)?;
        map.serialize_entry("headers", &Headers(self))?;
        map.end()
    }
}

fn bytes<M: SerializeMap>(map: &mut M, names: [&str; 2], bytes: Option<&[u8]>) -> Result<(), M::Error> {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => map.serialize_entry(names[0], &()),
        Some(Ok(text)) => map.serialize_entry(names[0], text),
        Some(Err(bytes)) => map.serialize_entry(names[1], &STANDARD.encode(bytes)),
    }
}

struct Headers<'a>(&'a LocatedRecord<'a>);
struct Header<'a>(headwater_record::HeaderView<'a>);

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let headers = self.0.record.headers;
        let mut list = serializer.serialize_seq(Some(headers.len()))?;
        for header in headers.iter() {
            list.serialize_element(&Header(header))?;
        }
        list.end()
    }
}

impl Serialize for Header<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        bytes(&mut map, ["key", "key_base64"], Some(self.0.key))?;
        bytes(&mut map, ["value", "value_base64"], self.0.value)?;
        map.end()
    }
}

/// A record to produce, parsed from one line.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields of `ProduceRecord`")]
pub struct JsonRecord<'a> {
    pub partition: Option<i32>,
    pub timestamp: Option<i64>,
    pub key: Option<Cow<'a, [u8]>>,
    pub value: Option<Cow<'a, [u8]>>,
    pub headers: Vec<OwnedHeader>,
}

impl<'a> JsonRecord<'a> {
    /// Parses one JSON object.
    ///
    /// # Errors
    /// What is wrong with it, without a position.
    pub fn parse(line: &'a [u8]) -> Result<Self, Explanation> {
        // serde would also accept a list with the fields in order.
        if line.trim_ascii_start().first() != Some(&b'{') {
            return Err("expected an object".into());
        }
        let fields: Fields<'a> = serde_json::from_slice(line).map_err(|error| plain(&error))?;
        if fields.value.is_none() && fields.value_base64.is_none() {
            return Err("the field `value` is missing".with_hint("use null for a tombstone"));
        }
        Ok(Self {
            partition: fields.partition,
            timestamp: fields.timestamp,
            key: either("key", fields.key, fields.key_base64)?,
            value: either("value", fields.value, fields.value_base64)?,
            headers: fields.headers.0,
        })
    }
}

/// Returns the message without its position; the caller adds the line number.
fn plain(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.split(" at line ").next().unwrap_or(&text).to_owned()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields<'a> {
    // Written by `consume --json`; ignored here.
    #[serde(rename = "topic", default)]
    _topic: Option<serde::de::IgnoredAny>,
    #[serde(rename = "offset", default)]
    _offset: Option<serde::de::IgnoredAny>,
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default, deserialize_with = "timestamp")]
    timestamp: Option<i64>,
    #[serde(borrow, default, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    value_base64: Option<String>,
    #[serde(default)]
    headers: HeaderList,
}

/// Distinguishes a null from a missing field.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// Without the field the producer sets the timestamp; null means a record without a timestamp.
fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    Option::deserialize(deserializer).map(|timestamp| Some(timestamp.unwrap_or(NO_TIMESTAMP)))
}

fn either<'a>(
    name: &str,
    text: Option<&'a RawValue>,
    base64: Option<String>,
) -> Result<Option<Cow<'a, [u8]>>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("`{name}` and `{name}_base64` cannot both be set")),
        (None, None) => Ok(None),
        (None, Some(encoded)) => decode(name, &encoded).map(|bytes| Some(Cow::Owned(bytes))),
        (Some(raw), None) => Ok(match raw.get() {
            "null" => None,
            text if text.starts_with('"') => {
                let text: String = serde_json::from_str(text).map_err(|error| plain(&error))?;
                Some(Cow::Owned(text.into_bytes()))
            }
            other => Some(Cow::Borrowed(other.as_bytes())),
        }),
    }
}

fn decode(name: &str, encoded: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(encoded).map_err(|error| format!("`{name}_base64` is not base64: {error}"))
}

/// Headers as a list of `{"key":…,"value":…}`, which keeps order and duplicates, or as an object.
#[derive(Default)]
struct HeaderList(Vec<OwnedHeader>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OneHeader {
    #[serde(default)]
    key: Option<String>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(default)]
    value: Option<String>,
    #[serde(default)]
    value_base64: Option<String>,
}

const HEADER_FORMS: &str =
    "`headers` must be a list of {\"key\":…,\"value\":…} or an object with string values";

// An untagged enum would first copy any JSON into a tree, which can be 60 times as large as its text.
impl<'de> Deserialize<'de> for HeaderList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <&RawValue>::deserialize(deserializer)?.get();
        if text.starts_with('[') {
            let list = serde_json::Deserializer::from_str(text).deserialize_seq(HeaderList::default());
            return list.map_err(|error| D::Error::custom(plain(&error)));
        }
        let object: Option<BTreeMap<String, Option<String>>> =
            serde_json::from_str(text).map_err(|_| D::Error::custom(HEADER_FORMS))?;
        let pairs = object.into_iter().flatten();
        Ok(Self(pairs.map(|(key, value)| (key.into_bytes(), value.map(String::into_bytes))).collect()))
    }
}

impl<'de> Visitor<'de> for HeaderList {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a list of headers")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(header) =
            list.next_element::<OneHeader>().map_err(|_| A::Error::custom(HEADER_FORMS))?
        {
            self.0.push(header.read().map_err(A::Error::custom)?);
        }
        Ok(self)
    }
}

impl OneHeader {
    fn read(self) -> Result<OwnedHeader, String> {
        let key = text_or_base64("key", self.key, self.key_base64)?;
        let key = key.ok_or_else(|| "a header needs a `key` or a `key_base64`".to_owned())?;
        Ok((key, text_or_base64("value", self.value, self.value_base64)?))
    }
}

fn text_or_base64(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Vec<u8>>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("`{name}` and `{name}_base64` cannot both be set")),
        (None, Some(encoded)) => decode(name, &encoded).map(Some),
        (text, None) => Ok(text.map(String::into_bytes)),
    }
}

#[cfg(test)]
mod tests {
    use headwater_record::{
        BatchBuilder, BatchView, Compression, DecompressBuffer, RecordHeader, RecordView,
    };

    use super::*;

    fn parse(line: &str) -> Result<JsonRecord<'_>, String> {
        JsonRecord::parse(line.as_bytes()).map_err(String::from)
    }

    #[test]
    fn json_values_keep_their_text() {
        let record = parse(r#"{"key": 7, "value": {"b": 1.0, "a":[ ]}}"#).unwrap();
        assert_eq!(record.key.as_deref(), Some(&b"7"[..]));
        assert_eq!(record.value.as_deref(), Some(&br#"{"b": 1.0, "a":[ ]}"#[..]));
    }

    #[test]
    fn null_and_empty_differ() {
        let record = parse(r#"{"key":"","value":null,"partition":2,"timestamp":5}"#).unwrap();
        assert_eq!((record.key.as_deref(), record.value.as_deref()), (Some(&b""[..]), None));
        assert_eq!((record.partition, record.timestamp), (Some(2), Some(5)));
    }

    #[test]
    fn headers_may_be_a_list_or_an_object() {
        let list = parse(
            r#"{"value":"v","headers":[{"key":"a","value":"1"},{"key":"a"},{"key":"b","value_base64":"/w=="}]}"#,
        );
        let expected =
            [(b"a".to_vec(), Some(b"1".to_vec())), (b"a".to_vec(), None), (b"b".to_vec(), Some(vec![0xff]))];
        assert_eq!(list.unwrap().headers, expected);
        assert_eq!(parse(r#"{"value":"v","headers":{"a":"1"}}"#).unwrap().headers, expected[..1]);
        assert_eq!(parse(r#"{"value":"v","headers":null}"#).unwrap().headers, []);
    }

    #[test]
    fn bad_lines_are_explained() {
        for (line, words) in [
            ("", "expected an object"),
            ("{", "EOF"),
            ("[]", "expected an object"),
            ("{}", "`value` is missing"),
            (r#"{"valeu":"x"}"#, "unknown field `valeu`"),
            (r#"{"value":"x","value_base64":"eA=="}"#, "cannot both be set"),
            (r#"{"value_base64":"%"}"#, "not base64"),
            (r#"{"value":"x","headers":[1]}"#, "`headers` must be"),
            (r#"{"value":"x","headers":[{"value":"v"}]}"#, "a header needs a `key`"),
            (r#"{"value":"x","headers":[{"key":"k","key_base64":"aw=="}]}"#, "cannot both be set"),
            (r#"{"value":"x"} trailing"#, "trailing"),
            (r#"{"value":"\ud800"}"#, "hex escape"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(words), "{line}: {error}");
            assert!(!error.contains("line 1"), "{error}");
        }
    }

    const FIELDS: [Option<&[u8]>; 5] =
        [None, Some(b""), Some("\u{1F600}\"\n".as_bytes()), Some(b"\xff\xfe\0"), Some(b"null")];

    /// Writes a record as a line, parses it again and passes both to `check`.
    fn read_back(
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
        check: impl FnOnce(&[u8], JsonRecord<'_>),
    ) {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(timestamp, key, value, headers).unwrap();
        let bytes = builder.finish().unwrap();
        let mut buffer = DecompressBuffer::new();
        let view = BatchView::new(&bytes).unwrap();
        let record: RecordView<'_> = view.records(&mut buffer, 1 << 20).unwrap().next().unwrap().unwrap();
        let mut line = Vec::new();
        write_json(&mut line, &LocatedRecord { topic: "t", partition: 1, record });
        assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1, "one line");
        check(&line, JsonRecord::parse(&line).unwrap());
    }

    #[test]
    fn written_records_parse_back() {
        let names = FIELDS.into_iter().flatten();
        let headers: Vec<RecordHeader<'_>> =
            names.flat_map(|key| FIELDS.map(|value| RecordHeader { key, value })).collect();
        let owned: Vec<OwnedHeader> =
            headers.iter().map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec))).collect();
        for key in FIELDS {
            for value in FIELDS {
                for timestamp in [42, 0, NO_TIMESTAMP, -2, i64::MAX] {
                    read_back(timestamp, key, value, &headers, |_, read| {
                        assert_eq!((read.key.as_deref(), read.value.as_deref()), (key, value));
                        assert_eq!(read.headers, owned);
                        assert_eq!((read.partition, read.timestamp), (Some(1), Some(timestamp)));
                    });
                }
            }
        }
    }

    #[test]
    fn lines_stay_below_the_size_limit() {
        let control = vec![0; 1000];
        let binary = vec![0xff; 1000];
        let cases: [(&[u8], Option<&[u8]>); 4] =
            [(b"", None), (b"\0", None), (b"\xff", Some(b"\xff")), (&control, Some(&binary))];
        for (key, value) in cases {
            let headers = vec![RecordHeader { key, value }; 500];
            let bytes = BatchBuilder::record_size_max(Some(&control), Some(&binary), &headers);
            read_back(i64::MIN, Some(&control), Some(&binary), &headers, |line, _| {
                assert!(line.len() <= json_line_bytes_max(bytes), "{} for {bytes}", line.len());
            });
        }
    }
}
