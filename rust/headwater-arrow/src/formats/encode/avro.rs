//! Encodes JSON as Avro. A union takes a plain value, or an object that names the branch.

use headwater_schema::avro::{Definition, Field, Kind, Schema, Type};

use super::{
    Outcome, TextEncoder, VALUE_STEPS, bytes, decimal, elements, expected, fields, float, nanos, parse,
    string, unquoted, variable_decimal, within,
};
use crate::formats::avro::{branch_names, logical as avro_logical};
use crate::formats::avro_values::{Defaults, write_bytes, write_long};
use crate::formats::logical::Logical;
use crate::formats::options::Format;
use crate::values::encoding::{DAY, nanos_of};
use crate::values::json::Value;
use crate::values::numbers::integer;

impl TextEncoder {
    pub(super) fn avro(
        &mut self,
        schema: &Schema,
        ty: &Type,
        value: Value<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Outcome {
        self.spend(value.source().len(), depth)?;
        let logical = avro_logical(schema, ty);
        let named =
            if let Kind::Named(index) = ty.kind { Some(&schema.named[index].definition) } else { None };
        match (&ty.kind, named) {
            (Kind::Union(branches), _) => self.union(schema, branches, value, depth + 1, out)?,
            (Kind::Array(item), _) => {
                let items = elements(value)?;
                begin_block(items.len(), out);
                for element in items {
                    self.avro(schema, item, element, depth + 1, out)?;
                }
                out.push(0);
            }
            (Kind::Map(item), _) => {
                let entries = fields(value)?;
                begin_block(entries.len(), out);
                for (key, element) in entries {
                    write_bytes(key.as_bytes(), out);
                    self.avro(schema, item, element, depth + 1, out).map_err(within(&key))?;
                }
                out.push(0);
            }
            (_, Some(Definition::Record(declared))) => {
                let spelled =
                    (logical == Some(Logical::VariableDecimal)).then(|| variable_decimal(value)).flatten();
                self.record(schema, declared, spelled.as_deref().map_or(Ok(value), parse)?, depth + 1, out)?;
            }
            (_, Some(Definition::Enum { symbols, .. })) => {
                self.spend(symbols.iter().map(String::len).sum(), depth)?;
                let index = string(value).and_then(|name| symbols.iter().position(|symbol| *symbol == name));
                write_long(
                    index.ok_or_else(|| expected(&format!("one of {}", symbols.join(", ")), value))? as i64,
                    out,
                );
            }
            (kind, _) => {
                let size = if let Some(Definition::Fixed(size)) = named { Some(*size) } else { None };
                self.spend(size.unwrap_or(0), depth)?;
                scalar(kind, logical, size, value, out).ok_or_else(|| match logical {
                    Some(Logical::Decimal { precision, scale }) => {
                        expected(&format!("decimal({precision}, {scale})"), value)
                    }
                    None if *kind == Kind::Bytes => expected("bytes in Base64", value),
                    _ => {
                        let name = schema.properties(ty).get("logicalType").and_then(|name| name.as_str());
                        expected(name.unwrap_or(schema.type_name(ty)), value)
                    }
                })?;
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        schema: &Schema,
        declared: &[Field],
        value: Value<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let mut given = fields(value)?;
        for Field { name, ty, default, .. } in declared {
            if let Some(value) = given.remove(name.as_str()) {
                self.avro(schema, ty, value, depth, out).map_err(within(name))?;
                continue;
            }
            let mut defaults = Defaults::new(schema);
            let encoded = defaults.encode(default.as_ref().unwrap_or(&serde_json::Value::Null), ty);
            self.spend(defaults.steps() + encoded.as_ref().map_or(0, Vec::len), depth)?;
            out.extend(encoded.ok_or_else(|| format!("the field `{name:.100}` is missing"))?);
        }
        given.keys().next().map_or(Ok(()), |name| Err(format!("unknown field `{name:.100}`").into()))
    }

    fn union(
        &mut self,
        schema: &Schema,
        branches: &[Type],
        value: Value<'_>,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Outcome {
        self.spend(branches.iter().map(|branch| VALUE_STEPS + schema.type_name(branch).len()).sum(), depth)?;
        let names = branch_names(schema, branches);
        let mut set = fields(value).unwrap_or_default();
        set.retain(|_, value| value.source() != b"null");
        let named = set.pop_first().filter(|_| set.is_empty()).and_then(|(name, inner)| {
            let is_named =
                |index: &usize| names[*index] == name || schema.type_name(&branches[*index]) == name;
            Some(((0..branches.len()).find(is_named)?, inner))
        });
        // If both forms fit, prefer the one that decoding shows. It only names a branch if there are several.
        let is_optional = branches.iter().filter(|branch| branch.kind != Kind::Null).count() == 1;
        let (first, last) = if is_optional { (None, named) } else { (named, None) };
        let start = out.len();
        let mut reason = None;
        for (index, value) in
            first.into_iter().chain((0..branches.len()).map(|index| (index, value))).chain(last)
        {
            out.truncate(start);
            write_long(index as i64, out);
            match self.avro(schema, &branches[index], value, depth, out) {
                Ok(()) => return Ok(()),
                Err(why) if branches[index].kind != Kind::Null => reason = reason.or(Some(why)),
                Err(_) => {}
            }
        }
        self.spend(0, depth)?;
        Err(reason
            .filter(|_| is_optional || named.is_some())
            .unwrap_or_else(|| expected(&names.join(" or "), value)))
    }
}

fn begin_block(count: usize, out: &mut Vec<u8>) {
    if count > 0 {
        write_long(count as i64, out);
    }
}

/// Writes a value without parts. `size` is that of a `fixed`.
fn scalar(
    kind: &Kind,
    logical: Option<Logical>,
    size: Option<usize>,
    value: Value<'_>,
    out: &mut Vec<u8>,
) -> Option<()> {
    match kind {
        Kind::Null => (value.source() == b"null").then_some(())?,
        Kind::Boolean => out.push(str::from_utf8(value.source()).ok()?.parse::<bool>().ok()?.into()),
        Kind::Int | Kind::Long => {
            let number = integer(value.source()).or_else(|| time(logical?, value))?;
            (*kind == Kind::Long || i32::try_from(number).is_ok()).then(|| write_long(number, out))?;
        }
        Kind::Float => out.extend(float(Format::Float, value)?),
        Kind::Double => out.extend(float(Format::Double, value)?),
        Kind::String => write_bytes(string(value)?.as_bytes(), out),
        _ => {
            let bytes = match logical {
                Some(Logical::Decimal { precision, scale }) => {
                    let digits = decimal(value, precision, scale)?;
                    let sign = if digits[0] < 0x80 { 0 } else { 0xff };
                    [vec![sign; size.unwrap_or(0).saturating_sub(digits.len())], digits].concat()
                }
                Some(Logical::Uuid) => {
                    let digits =
                        Some(unquoted(value).replace('-', "")).filter(|digits| digits.len() == 32)?;
                    u128::from_str_radix(&digits, 16).ok()?.to_be_bytes().into()
                }
                _ => bytes(value)?,
            };
            match size {
                Some(size) => (size == bytes.len()).then(|| out.extend(bytes))?,
                None => write_bytes(&bytes, out),
            }
        }
    }
    Some(())
}

fn time(logical: Logical, value: Value<'_>) -> Option<i64> {
    let unit = match logical {
        Logical::Date => DAY,
        Logical::Time(unit) | Logical::Timestamp(unit, _) => nanos_of(unit).into(),
        _ => return None,
    };
    (nanos(logical, value).filter(|nanos| nanos % unit == 0)? / unit).try_into().ok()
}
