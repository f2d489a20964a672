//! Converts the records of one schema version to the columns that all versions share. See [`super::lineage`].

use super::cell::Cell;
use super::model::{FIELD_BYTES, Read};
use crate::values::datum::{Datum, Names};
use crate::values::limit::{DecodeLimit, TOO_LARGE};

/// How many bytes of names and defaults a conversion may add: to any record, and for each of its bytes.
const ADDED_BYTES_BASE: usize = 1 << 20;
const ADDED_BYTES_PER_BYTE: usize = 8 << 10;

/// The default of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Constant {
    Null,
    Text(String),
    /// For a table, whose column tells what the JSON means.
    Json(String),
    /// For a sink: a serialized [`Cell`], and the type of its column.
    Cell(String, Option<String>),
}

impl Constant {
    pub(super) fn text(&self) -> &str {
        if let Constant::Text(text) | Constant::Json(text) | Constant::Cell(text, _) = self {
            text
        } else {
            ""
        }
    }

    pub(super) fn sql_type(&self) -> Option<String> {
        if let Constant::Cell(_, sql_type) = self { sql_type.clone() } else { None }
    }

    pub(crate) fn datum(&self) -> Datum<'_> {
        match self {
            Constant::Null => Datum::Null,
            Constant::Text(text) => Datum::Text(text.into()),
            Constant::Json(text) => Datum::Json(text),
            Constant::Cell(text, _) => serde_json::from_str(text).map(Cell::into_datum).unwrap_or_default(),
        }
    }
}

/// What to do with a decoded value.
pub(crate) enum Conversion {
    Unchanged,
    /// Converts the fields, appends the defaults of those that this version lacks, and names all of them.
    Record {
        names: Names,
        fields: Vec<Conversion>,
        defaults: Vec<Constant>,
    },
    /// Converts the elements of a list, or the values of a map.
    Items(Box<Conversion>),
    /// Makes a single Protobuf value a list.
    Repeat(Box<Conversion>),
    /// Makes the value the only field of a record.
    Wrap(Names, Box<Conversion>),
    /// Replaces a union with the value of its branch.
    Unwrap(Vec<Conversion>),
}

impl Conversion {
    pub(super) fn for_items(self) -> Conversion {
        if matches!(self, Conversion::Unchanged) { self } else { Conversion::Items(Box::new(self)) }
    }

    /// Estimates the memory of the names and defaults, in units of one field.
    pub(super) fn size(&self) -> usize {
        match self {
            Conversion::Unchanged => 0,
            Conversion::Record { names, fields, defaults } => {
                added_bytes(names, defaults) / FIELD_BYTES
                    + fields.iter().map(Conversion::size).sum::<usize>()
            }
            Conversion::Items(inner) | Conversion::Repeat(inner) | Conversion::Wrap(_, inner) => inner.size(),
            Conversion::Unwrap(branches) => branches.iter().map(Conversion::size).sum(),
        }
    }

    /// Converts a value that was decoded from `length` bytes.
    #[inline]
    pub(crate) fn apply<'a>(&'a self, datum: &mut Datum<'a>, length: usize, limit: DecodeLimit) -> Read<()> {
        if matches!(self, Conversion::Unchanged) {
            return Ok(());
        }
        let converted = self.convert(datum, &mut added_bytes_max(length, limit));
        converted.map_err(
            |reason| if added_bytes_max(length, limit) < limit.values() { reason } else { TOO_LARGE },
        )
    }

    fn convert<'a>(&'a self, datum: &mut Datum<'a>, bytes_left: &mut usize) -> Read<()> {
        match (self, &mut *datum) {
            (_, Datum::Null) => {}
            (Conversion::Repeat(item), _) => {
                item.convert(datum, bytes_left)?;
                *datum = Datum::List(Vec::from_iter(Some(std::mem::take(datum)).filter(Datum::is_element)));
            }
            (Conversion::Record { names, fields, defaults }, Datum::Record(own_names, values)) => {
                spend(bytes_left, names, defaults)?;
                fields
                    .iter()
                    .zip(values.iter_mut())
                    .try_for_each(|(field, value)| field.convert(value, bytes_left))?;
                *own_names = names;
                if !defaults.is_empty() {
                    *values = std::mem::take(values)
                        .into_iter()
                        .chain(defaults.iter().map(Constant::datum))
                        .collect();
                }
            }
            (Conversion::Items(item), Datum::List(items)) => {
                items.iter_mut().try_for_each(|value| item.convert(value, bytes_left))?;
            }
            (Conversion::Items(item), Datum::Map(entries)) => {
                entries.iter_mut().try_for_each(|(_, value)| item.convert(value, bytes_left))?;
            }
            (Conversion::Wrap(names, inner), _) => {
                spend(bytes_left, names, &[])?;
                inner.convert(datum, bytes_left)?;
                *datum = Datum::Record(names, [std::mem::take(datum)].into());
            }
            (Conversion::Unwrap(branches), Datum::Record(_, values)) => {
                if let Some((branch, value)) = branches.iter().zip(values).find(|(_, value)| !value.is_null())
                {
                    *datum = std::mem::take(value);
                    branch.convert(datum, bytes_left)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns how many bytes of names and defaults a record of this length may get.
#[inline]
pub(crate) fn added_bytes_max(length: usize, limit: DecodeLimit) -> usize {
    (ADDED_BYTES_BASE + ADDED_BYTES_PER_BYTE * length).min(limit.values())
}

pub(super) fn added_bytes(names: &[String], defaults: &[Constant]) -> usize {
    let defaults = defaults.iter().map(|default| size_of::<Datum<'_>>() + default.text().len());
    names.iter().map(String::len).chain(defaults).sum()
}

fn spend(bytes_left: &mut usize, names: &[String], defaults: &[Constant]) -> Read<()> {
    let bytes = added_bytes(names, defaults);
    *bytes_left =
        bytes_left.checked_sub(bytes).ok_or("the defaults of other versions make the record too large")?;
    Ok(())
}
