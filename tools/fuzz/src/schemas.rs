//! Fuzz target for the parsers, printers and comparisons of Avro, Protobuf and JSON Schema.

use headwater_schema::{Direction, Format, Import, MEMORY_BYTES_MAX, Schema};

use crate::allocation::within;
use crate::crafted::SCHEMAS;
use crate::typed::{expanded, with_pattern};
use crate::{Feed, Pack};

const FORMATS: [Format; 3] = [Format::Avro, Format::Protobuf, Format::Json];

/// Input: a format, then the texts of an import, an old version and a new one, with zero bytes between them.
pub fn schemas(input: &[u8]) {
    within("the schemas", 3 * MEMORY_BYTES_MAX, || compare(input));
}

/// Input: a format, then the pattern of a schema, whose memory must be near its estimate.
pub fn repeated_schemas(input: &[u8]) {
    /// Protobuf's built-in files.
    const BYTES_BASE: usize = 4 << 20;
    let mut feed = Feed::new(input);
    let format = FORMATS[usize::from(feed.u8()) % FORMATS.len()];
    let text = String::from_utf8_lossy(&expanded(feed)).into_owned();
    // Avro's full names have their own limit, and are stored twice.
    let names = if format == Format::Avro { MEMORY_BYTES_MAX } else { 0 };
    let bytes_max = BYTES_BASE + names + 3 * format.memory_bytes(&text).min(MEMORY_BYTES_MAX);
    within("the schema", bytes_max, || drop(Schema::parse(format, &text, &[])));
}

pub(crate) fn repeated_seeds() -> Vec<Vec<u8>> {
    let index = |name: &str| FORMATS.iter().position(|format| name.parse() == Ok(*format)).expect("a format");
    SCHEMAS.map(|(name, pattern)| with_pattern(Pack::new().u8(index(name) as u8), 16, pattern)).into()
}

fn compare(input: &[u8]) {
    let mut feed = Feed::new(input);
    let format = FORMATS[usize::from(feed.u8()) % FORMATS.len()];
    let texts = String::from_utf8_lossy(feed.rest());
    let mut texts = texts.splitn(3, '\0');
    let import = texts.next().filter(|text| !text.is_empty());
    let imports = Vec::from_iter(import.map(|text| Import { name: "money".into(), text: text.into() }));
    let versions: Vec<_> = texts.filter_map(|text| Schema::parse(format, text, &imports).ok()).collect();
    versions.iter().for_each(|schema| check_printed(schema, &imports));
    if let [old, new] = &*versions {
        for is_lenient in [false, true] {
            let backward = new.problems(old, Direction::Backward, is_lenient);
            assert_eq!(backward.is_empty(), old.problems(new, Direction::Forward, is_lenient).is_empty());
        }
    }
}

/// The registry stores a printed form, if it can parse it. That form must read the data of the original.
fn check_printed(schema: &Schema, imports: &[Import]) {
    let mut texts = vec![schema.text().to_owned(), schema.normalized()];
    match schema {
        Schema::Avro(schema) => drop(schema.resolved()),
        Schema::Protobuf(schema) => texts.push(schema.serialized()),
        Schema::Json(_) => {}
    }
    let problems = |reader: &Schema| reader.problems(schema, Direction::Backward, false);
    if schema.validate().is_ok() && problems(schema).is_empty() {
        for printed in texts.iter().filter_map(|text| Schema::parse(schema.format(), text, imports).ok()) {
            assert_eq!(problems(&printed), [], "{}", printed.text());
        }
    }
}

const AVRO: [&str; 2] = [
    r#"{"type":"fixed","name":"a.Money","size":8,"logicalType":"decimal","precision":9,"scale":2}"#,
    r#"{"type":"record","name":"Order","namespace":"a","aliases":["b.Sale"],"fields":[
    {"name":"price","type":"Money","aliases":["cost"]},{"name":"next","type":["null","Order"],"default":null},
    {"name":"tags","type":{"type":"map","values":{"type":"array","items":"string"}},"default":{"k":["v"]}},
    {"name":"level","type":{"type":"enum","name":"Level","symbols":["A","B"],"default":"A"}}]}"#,
];
const PROTO3: [&str; 2] = [
    "syntax = 'proto3'; package a; message Money { sint64 cents = 1; }",
    "syntax = 'proto3'; package a; import public 'money'; option (own).x = { y: 1 }; message Order { \
     map<string, Money> prices = 1; oneof o { string s = 2; Order next = 3; } optional Level level = 4 \
     [json_name = 'l', (confluent.field_meta) = { doc: 'd' }]; reserved 7 to max; enum Level { A = 0; } }",
];
const PROTO2: [&str; 2] = [
    "",
    "message A { required string s = 1 [default = '\\001']; repeated group G = 2 { optional int32 i = 3; } \
     extensions 9 to 20; } extend A { optional A a = 9; } service S { rpc R (stream A) returns (A); }",
];
const JSON: [&str; 2] = [
    r#"{"$anchor":"m","type":"number","minimum":0,"multipleOf":0.01}"#,
    r##"{"type":"object","required":["price"],"additionalProperties":false,"dependencies":{"tags":["next"]},
    "properties":{"price":{"$ref":"money#m"},"next":{"oneOf":[{"type":"null"},{"$ref":"#"}]},
    "tags":{"prefixItems":[{"enum":[1,"a"]}],"items":{"type":"string","maxLength":3}}},
    "patternProperties":{"^x":{"allOf":[{"not":{"const":1}}],"if":{"minimum":1},"then":{"maximum":5}}}}"##,
];

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seed = |(format, [import, old]): (u8, [&str; 2])| {
        let texts =
            [import, old, &old.replace("string", if format == 1 { "bool" } else { "boolean" })].join("\0");
        Pack::new().u8(format).raw(texts.as_bytes()).finish()
    };
    [(0, AVRO), (1, PROTO3), (1, PROTO2), (2, JSON)].map(seed).into()
}
