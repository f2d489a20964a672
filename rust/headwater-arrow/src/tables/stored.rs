//! The JSON in which exports store an [`Inferred`], and in which it travels to other processes.
//!
//! It is a file format, which `tools/docs/contributing/export-format.md` describes, so no name in it
//! comes from a Rust type.

use std::collections::BTreeSet;

use arrow_schema::Schema;
use serde_json::{Map, Value, json};

use super::inferred::Inferred;
use super::survey::Survey;
use crate::formats::lineage::Lineage;
use crate::types::fields;
use crate::types::shape::{Chosen, FieldShapes, Shape, Undeclared};
use crate::values::iso_times::{Kind, Times};
use crate::values::numbers::Numbers;
use crate::values::scalar::{PRECISION_MAX, Scalar};
use crate::values::stored::{elements, members, required};

impl Inferred {
    /// Returns a copy with only what a later export needs, so that it changes only when the columns do.
    #[must_use]
    pub fn without_counts(&self) -> Inferred {
        Inferred {
            records: 1,
            bad: self.bad.min(1),
            first_bad: String::new(),
            misfits: BTreeSet::new(),
            // The columns of a table show its survey.
            survey: Survey::default(),
            published: None,
            ..self.clone()
        }
    }

    /// Returns a JSON object. Its member `read` has what [`Inferred::without_counts`] removes, if there is any.
    pub fn to_json(&self) -> String {
        let schemas = self.lineages.iter().map(|(subject, lineage)| (subject.clone(), lineage.to_stored()));
        let mut stored = json!({
            "value_fields": write_fields(&self.fields),
            "key_fields": write_fields(&self.key),
            "record_types": self.record_types,
            "schemas": Map::from_iter(schemas),
            "seen": {
                "bad_records": self.bad > 0,
                "tombstones": self.has_tombstones,
                "untyped_values": self.has_untyped,
                "wrapped_values": self.wraps_values,
            },
        });
        if *self != self.without_counts() {
            stored["read"] = json!({
                "records": self.records,
                "bad_records": self.bad,
                "first_bad": self.first_bad,
                "misfits": self.misfits,
                "survey": self.survey,
            });
        }
        stored.to_string()
    }

    /// Reads the result of [`Inferred::to_json`]; `None` if the text is damaged or something else.
    pub fn from_json(text: &str) -> Option<Inferred> {
        let stored: Value = serde_json::from_str(text).ok()?;
        let seen = stored.get("seen")?;
        let mut inferred = Inferred {
            fields: read_fields(stored.get("value_fields")?)?,
            key: read_fields(stored.get("key_fields")?)?,
            record_types: required(&stored, "record_types")?,
            lineages: members(stored.get("schemas")?, Lineage::from_stored)?,
            records: 1,
            bad: required::<bool>(seen, "bad_records")?.into(),
            has_tombstones: required(seen, "tombstones")?,
            has_untyped: required(seen, "untyped_values")?,
            wraps_values: required(seen, "wrapped_values")?,
            ..Inferred::default()
        };
        // Only pickles have this member, so it is not part of the file format.
        if let Some(read) = stored.get("read") {
            inferred.records = required(read, "records")?;
            inferred.bad = required(read, "bad_records")?;
            inferred.first_bad = required(read, "first_bad")?;
            inferred.misfits = required(read, "misfits")?;
            inferred.survey = required(read, "survey")?;
        }
        Some(inferred)
    }
}

/// A field is its type with a name. A separate object would nest deep fields beyond the limit of `serde_json`.
fn write_fields(fields: &FieldShapes) -> Value {
    let write_field = |(name, shape): (&String, &Shape)| {
        let mut stored = write_type(shape);
        stored["name"] = name.as_str().into();
        stored
    };
    fields.0.iter().map(write_field).collect()
}

fn read_fields(stored: &Value) -> Option<FieldShapes> {
    elements(stored, |field| Some((required(field, "name")?, read_type(field)?))).map(FieldShapes)
}

fn write_type(shape: &Shape) -> Value {
    match shape {
        Shape::Null => json!({"type": "null"}),
        Shape::Boolean => json!({"type": "boolean"}),
        Shape::Text => json!({"type": "text"}),
        Shape::EmptyText => json!({"type": "text", "is_empty": true}),
        Shape::NotFinite => json!({"type": "not_finite"}),
        Shape::Mixed => json!({"type": "mixed"}),
        Shape::Json => json!({"type": "variant"}),
        Shape::Number(Numbers { integers, longs, doubles, whole_digits, scale }) => json!({
            "type": "number",
            "are_integers": integers,
            "fit_long": longs,
            "fit_double": doubles,
            "whole_digits": whole_digits,
            "fraction_digits": scale,
        }),
        Shape::Time(Times { kind, needs_nanos, allows_nanos }) => json!({
            "type": match kind {
                Kind::Date => "date",
                Kind::Local => "local_time",
                Kind::Zoned => "zoned_time",
                Kind::PartlyZoned => "partly_zoned_time",
            },
            "needs_nanoseconds": needs_nanos,
            "allows_nanoseconds": allows_nanos,
        }),
        Shape::List(element) => json!({"type": "list", "of": write_type(element)}),
        Shape::Map(value) => json!({"type": "map", "of": write_type(value)}),
        Shape::Object(fields) => json!({"type": "record", "fields": write_fields(fields)}),
        Shape::Undeclared(Undeclared { fields, keys_max }) => {
            json!({"type": "object", "fields": write_fields(fields), "keys_max": keys_max})
        }
        Shape::Declared(scalar) => write_declared(*scalar),
        Shape::Chosen(Chosen { field, is_seen }) => {
            let schema = fields::to_text(&Schema::new(vec![field.clone()]));
            json!({"type": "chosen", "arrow_schema": schema, "is_seen": is_seen})
        }
    }
}

fn read_type(stored: &Value) -> Option<Shape> {
    let times = |kind| {
        Some(Shape::Time(Times {
            kind,
            needs_nanos: required(stored, "needs_nanoseconds")?,
            allows_nanos: required(stored, "allows_nanoseconds")?,
        }))
    };
    Some(match stored.get("type")?.as_str()? {
        "null" => Shape::Null,
        "boolean" => Shape::Boolean,
        "text" if stored["is_empty"] == true => Shape::EmptyText,
        "text" => Shape::Text,
        "not_finite" => Shape::NotFinite,
        "mixed" => Shape::Mixed,
        "variant" => Shape::Json,
        "number" => Shape::Number(Numbers {
            integers: required(stored, "are_integers")?,
            longs: required(stored, "fit_long")?,
            doubles: required(stored, "fit_double")?,
            whole_digits: required(stored, "whole_digits")?,
            scale: required(stored, "fraction_digits")?,
        }),
        "date" => times(Kind::Date)?,
        "local_time" => times(Kind::Local)?,
        "zoned_time" => times(Kind::Zoned)?,
        "partly_zoned_time" => times(Kind::PartlyZoned)?,
        "list" => Shape::List(Box::new(read_type(stored.get("of")?)?)),
        "map" => Shape::Map(Box::new(read_type(stored.get("of")?)?)),
        "record" => Shape::Object(read_fields(stored.get("fields")?)?),
        "object" => Shape::Undeclared(Undeclared {
            fields: read_fields(stored.get("fields")?)?,
            keys_max: required(stored, "keys_max")?,
        }),
        "declared" => Shape::Declared(read_declared(stored)?),
        "chosen" => {
            let schema = fields::from_text(stored.get("arrow_schema")?.as_str()?)?;
            Shape::Chosen(Chosen::new(schema.fields().first()?, required(stored, "is_seen")?).ok()?)
        }
        _ => return None,
    })
}

fn write_declared(scalar: Scalar) -> Value {
    let name = match scalar {
        Scalar::Int => "int",
        Scalar::Long => "long",
        Scalar::Float => "float",
        Scalar::Double => "double",
        Scalar::Text => "string",
        Scalar::Json => "json",
        Scalar::Bytes => "bytes",
        Scalar::Base64 => "base64",
        Scalar::Date => "date",
        Scalar::Time => "time",
        Scalar::Decimal(precision, scale) => {
            return json!({"type": "declared", "as": "decimal", "precision": precision, "scale": scale});
        }
        Scalar::Timestamp { nanos, utc } => {
            return json!({"type": "declared", "as": "timestamp", "has_nanoseconds": nanos, "is_utc": utc});
        }
    };
    json!({"type": "declared", "as": name})
}

fn read_declared(stored: &Value) -> Option<Scalar> {
    Some(match stored.get("as")?.as_str()? {
        "int" => Scalar::Int,
        "long" => Scalar::Long,
        "float" => Scalar::Float,
        "double" => Scalar::Double,
        "string" => Scalar::Text,
        "json" => Scalar::Json,
        "bytes" => Scalar::Bytes,
        "base64" => Scalar::Base64,
        "date" => Scalar::Date,
        "time" => Scalar::Time,
        "decimal" => {
            let precision =
                required(stored, "precision").filter(|digits| (1..=PRECISION_MAX).contains(digits))?;
            let scale = required(stored, "scale").filter(|scale| *scale <= precision)?;
            Scalar::Decimal(precision, scale)
        }
        "timestamp" => Scalar::Timestamp {
            nanos: required(stored, "has_nanoseconds")?,
            utc: required(stored, "is_utc")?,
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_schema::{DataType, Field};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::tables::inferred::Coverage;

    /// Every later version must read this text, so do not change it.
    const FROZEN: &str = include_str!("stored_example.json");

    fn chosen(data_type: DataType, is_seen: bool) -> Shape {
        Shape::Chosen(Chosen::new(&Arc::new(Field::new("a", data_type, true)), is_seen).unwrap())
    }

    fn scalars() -> impl Strategy<Value = Scalar> {
        use Scalar::{Base64, Bytes, Date, Double, Float, Int, Json, Long, Text, Time};
        prop_oneof![
            select(vec![Int, Long, Float, Double, Text, Json, Bytes, Base64, Date, Time]),
            (19..=PRECISION_MAX, 0..20u8).prop_map(|(precision, scale)| Scalar::Decimal(precision, scale)),
            any::<(bool, bool)>().prop_map(|(nanos, utc)| Scalar::Timestamp { nanos, utc }),
        ]
    }

    fn fields_of(shapes: impl Strategy<Value = Shape>) -> impl Strategy<Value = FieldShapes> {
        vec((".{0,3}", shapes), 0..4).prop_map(FieldShapes::from)
    }

    fn shapes() -> impl Strategy<Value = Shape> {
        let kinds = select(vec![Kind::Date, Kind::Local, Kind::Zoned, Kind::PartlyZoned]);
        let leaves = prop_oneof![
            select(vec![
                Shape::Null,
                Shape::Boolean,
                Shape::Text,
                Shape::EmptyText,
                Shape::NotFinite,
                Shape::Mixed,
                Shape::Json
            ]),
            any::<(bool, bool, bool, u8, u8)>().prop_map(
                |(integers, longs, doubles, whole_digits, scale)| {
                    Shape::Number(Numbers { integers, longs, doubles, whole_digits, scale })
                }
            ),
            (kinds, any::<bool>(), any::<bool>()).prop_map(|(kind, needs_nanos, allows_nanos)| Shape::Time(
                Times { kind, needs_nanos, allows_nanos }
            )),
            scalars().prop_map(Shape::Declared),
            (select(vec![DataType::Int16, DataType::LargeUtf8]), any::<bool>())
                .prop_map(|(data_type, is_seen)| chosen(data_type, is_seen)),
        ];
        leaves.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                inner.clone().prop_map(|element| Shape::List(Box::new(element))),
                inner.clone().prop_map(|value| Shape::Map(Box::new(value))),
                fields_of(inner.clone()).prop_map(Shape::Object),
                (fields_of(inner), 0..9usize)
                    .prop_map(|(fields, keys_max)| Shape::Undeclared(Undeclared { fields, keys_max })),
            ]
        })
    }

    prop_compose! {
        fn inferences()(
            fields in fields_of(shapes()),
            key in fields_of(shapes()),
            records in 0..3u64,
            bad in 0..3u64,
            has_tombstones: bool,
            has_untyped: bool,
            wraps_values: bool,
        ) -> Inferred {
            Inferred { fields, key, records, bad, has_tombstones, has_untyped, wraps_values, ..Inferred::default() }
        }
    }

    proptest! {
        #[test]
        fn an_inference_survives_the_round_trip(inference in inferences()) {
            for inference in [inference.without_counts(), inference] {
                prop_assert_eq!(Inferred::from_json(&inference.to_json()), Some(inference));
            }
        }

        #[test]
        fn damaged_text_causes_no_panic(position: Index, byte in select(b"019Aa/\"[{".to_vec())) {
            let mut damaged = FROZEN.as_bytes().to_vec();
            *position.get_mut(&mut damaged) = byte;
            if let Some(inference) = Inferred::from_json(str::from_utf8(&damaged).unwrap()) {
                inference.schema(Coverage::Sample);
            }
        }
    }

    #[test]
    fn the_stored_form_does_not_change() {
        let inference = Inferred::from_json(FROZEN).unwrap();
        let parsed = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(parsed(&inference.to_json()), parsed(FROZEN));
        let types = "price double, at timestamp, tags array<string>, scores map<string, boolean>, \
                     address struct<zip: string>, order struct<total: decimal(9, 2), paid: timestamp>, small short";
        assert_eq!(inference.schema(Coverage::All).to_string(), types);
    }

    #[test]
    fn incomplete_or_unknown_parts_are_rejected() {
        let changes = [
            ("\"value_fields\"", "\"fields\""),
            ("\"zoned_time\"", "\"other\""),
            ("\"precision\": 9", "\"precision\": 99"),
            ("\"place\"", "\"other\""),
        ];
        for (old, new) in changes {
            assert_eq!(Inferred::from_json(&FROZEN.replace(old, new)), None, "{new}");
        }
    }
}
