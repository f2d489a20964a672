//! Writes Avro's binary encoding of numbers, bytes and the defaults of fields.

use headwater_schema::avro::{Definition, Kind, Schema, Type};
use serde_json::Value;

/// The work and the bytes for all defaults of a schema. Those of nested records can multiply.
const STEPS_MAX: usize = 4 << 20;
const DEPTH_MAX: usize = 64;

pub(crate) fn write_long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// Encodes the defaults of one schema.
pub(crate) struct Defaults<'a> {
    schema: &'a Schema,
    steps_left: usize,
}

impl<'a> Defaults<'a> {
    pub(crate) fn new(schema: &'a Schema) -> Self {
        Defaults { schema, steps_left: STEPS_MAX }
    }

    /// Returns the encoding of a default; `None` if it does not fit its type.
    pub(crate) fn encode(&mut self, default: &Value, ty: &Type) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        self.write(default, ty, 0, &mut out).map(|()| out)
    }

    /// Returns the work so far.
    pub(super) fn steps(&self) -> usize {
        STEPS_MAX - self.steps_left
    }

    fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps_left = self.steps_left.saturating_sub(steps);
        (self.steps_left > 0).then_some(())
    }

    fn write(&mut self, value: &Value, ty: &Type, depth: usize, out: &mut Vec<u8>) -> Option<()> {
        self.spend(1 + value.as_str().map_or(0, str::len)).filter(|()| depth < DEPTH_MAX)?;
        // JSON has no numbers for NaN and infinity, and Avro writes each byte as one character.
        let float = || value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let bytes =
            || value.as_str()?.chars().map(|char| u8::try_from(char).ok()).collect::<Option<Vec<_>>>();
        match &ty.kind {
            Kind::Null => value.as_null()?,
            Kind::Boolean => out.push(value.as_bool()?.into()),
            Kind::Int => write_long(i32::try_from(value.as_i64()?).ok()?.into(), out),
            Kind::Long => write_long(value.as_i64()?, out),
            Kind::Float => out.extend((float()? as f32).to_le_bytes()),
            Kind::Double => out.extend(float()?.to_le_bytes()),
            Kind::Bytes => write_bytes(&bytes()?, out),
            Kind::String => write_bytes(value.as_str()?.as_bytes(), out),
            Kind::Array(item) => {
                for element in value.as_array()? {
                    write_long(1, out);
                    self.write(element, item, depth + 1, out)?;
                }
                write_long(0, out);
            }
            Kind::Map(item) => {
                for (key, element) in value.as_object()? {
                    self.spend(key.len())?;
                    write_long(1, out);
                    write_bytes(key.as_bytes(), out);
                    self.write(element, item, depth + 1, out)?;
                }
                write_long(0, out);
            }
            Kind::Union(branches) => {
                let start = out.len();
                branches.iter().zip(0..).find_map(|(branch, index)| {
                    out.truncate(start);
                    write_long(index, out);
                    self.write(value, branch, depth + 1, out)
                })?;
            }
            Kind::Named(index) => match &self.schema.named[*index].definition {
                Definition::Record(fields) => {
                    let given = value.as_object()?;
                    for field in fields {
                        self.write(
                            given.get(&field.name).or(field.default.as_ref())?,
                            &field.ty,
                            depth + 1,
                            out,
                        )?;
                    }
                }
                Definition::Enum { symbols, .. } => {
                    self.spend(symbols.len())?;
                    write_long(symbols.iter().position(|symbol| value == symbol)? as i64, out);
                }
                Definition::Fixed(size) => out.extend(bytes().filter(|bytes| bytes.len() == *size)?),
            },
        }
        Some(())
    }
}
