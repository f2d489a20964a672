//! The types of a schema in the form that all decoders share, and the limits of decoding one record.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::logical::Logical;
use crate::types::shape::{DEPTH_MAX, FIELDS_MAX, FieldShapes, LIST_DEPTH, Shape};
use crate::types::type_names;
use crate::values::datum::{Datum, Invalid, Names};
use crate::values::limit::{DecodeLimit, TOO_LARGE};
use crate::values::numbers::Numbers;
use crate::values::scalar::Scalar;

/// What each field of a writer adds to the size of a cache: a short text can describe thousands.
pub(super) const FIELD_BYTES: usize = 128;

/// The deepest nesting of a value, which bounds the stack.
const NESTING_MAX: usize = 100;
/// A decoded value counts as one cell, and so does this much of a name that is copied from the schema.
const CELL_BYTES: usize = size_of::<Datum<'_>>();
/// The cells that a byte of a record may become. Nulls and absent fields take no bytes at all.
const CELLS_PER_BYTE: usize = 64;
/// The further cells of a map's entry, which is copied while duplicate keys are removed.
pub(super) const ENTRY_CELLS: usize = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct Type {
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
    /// Identifies an Avro type as the branch of a union.
    pub(super) identity: Option<Arc<Identity>>,
}

impl Type {
    /// Returns the type of the values that are not null.
    pub(super) fn required(&self) -> &Type {
        if let Kind::Optional(_, inner) = &self.kind { inner } else { self }
    }
}

/// How other versions of a schema recognize a field, or a branch of a union.
#[derive(Debug, Default)]
pub(super) struct Identity {
    /// The name of an Avro field, the full name of an Avro type, or the number of a Protobuf field.
    pub(super) key: String,
    /// Other keys whose values it reads.
    pub(super) aliases: Vec<String>,
    /// The default of an Avro field, encoded like a value.
    pub(super) default: Option<Vec<u8>>,
}

impl Identity {
    pub(super) fn of(key: &str) -> Arc<Identity> {
        Arc::new(Identity { key: key.to_owned(), ..Identity::default() })
    }
}

/// Returns a name without its namespace.
pub(super) fn simple_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

#[derive(Clone, Debug, Default)]
pub(super) enum Kind {
    #[default]
    Null,
    Boolean,
    Int,
    Long,
    UnsignedLong,
    Float,
    Double,
    Text,
    Bytes,
    Fixed(usize),
    Enum(Arc<BTreeMap<i64, String>>),
    List(Box<Type>),
    /// The types of keys and values.
    Map(Box<[Type; 2]>),
    /// A union of one type, and null as the branch with this index.
    Optional(Option<i64>, Box<Type>),
    /// Any other union: the index of null, and a record with a field for each other branch.
    Union(Option<i64>, Box<Record>),
    /// An index into [`Model::records`].
    Record(usize),
}

impl From<Kind> for Type {
    fn from(kind: Kind) -> Type {
        Type { kind, ..Type::default() }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) names: Names,
    pub(super) types: Vec<Type>,
    /// One for each field; empty for Kafka Connect, whose fields only have names.
    pub(super) identities: Vec<Arc<Identity>>,
    pub(super) cells: usize,
}

impl FromIterator<(String, Type)> for Record {
    fn from_iter<I: IntoIterator<Item = (String, Type)>>(fields: I) -> Record {
        // Arrow's C interface cannot pass a name with a NUL character.
        let fields = fields.into_iter().map(|(name, ty)| (name.replace('\0', "\u{fffd}"), ty));
        let (names, types): (Vec<String>, _) = fields.unzip();
        let cells = names.iter().map(|name| 1 + name.len() / CELL_BYTES).sum();
        Record { names: Arc::new(names), types, identities: Vec::new(), cells }
    }
}

/// A schema. Records may refer to each other and to themselves.
#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) root: Type,
    pub(super) records: Vec<Record>,
    /// The full names and the aliases of the root, or of its branches.
    pub(super) type_names: Vec<String>,
    /// Whether it has time types of Debezium. Databases store values in them that Arrow's types cannot hold.
    pub(super) has_database_times: bool,
}

impl Model {
    /// Returns the shape of the values; `None` if they have too many fields.
    pub(super) fn shape(&self) -> Option<Shape> {
        Expansion { model: self, enclosing: Vec::new(), cells_left: 4 * FIELDS_MAX }.shape(&self.root, 0)
    }

    /// Returns the fields of the decoded values: those of a record without a logical type, or the branches of a union.
    pub(super) fn fields<'a>(&'a self, ty: &'a Type) -> Option<&'a Record> {
        match ty.required() {
            Type { kind: Kind::Union(_, branches), .. } => Some(branches),
            Type { logical: None, .. } => self.record(ty),
            _ => None,
        }
    }

    /// Returns the types of the keys and the values of a map. Only a forged descriptor has a map without them.
    pub(super) fn pair<'a>(&'a self, ty: &'a Type) -> Option<&'a [Type; 2]> {
        match (&ty.kind, ty.logical) {
            (Kind::Map(pair), None) => Some(pair),
            (Kind::List(entry), Some(Logical::Entries)) => {
                let entry = self.fields(entry).filter(|entry| *entry.names == ["key", "value"])?;
                entry
                    .types
                    .first_chunk()
                    .filter(|[key, _]| !matches!(key.kind, Kind::Record(_) | Kind::List(_)))
            }
            _ => None,
        }
    }

    pub(super) fn record(&self, ty: &Type) -> Option<&Record> {
        match &ty.kind {
            Kind::Record(index) => self.records.get(*index),
            Kind::Optional(_, inner) => self.record(inner),
            _ => None,
        }
    }
}

/// Expands shared records to a tree. It has a budget, because a small schema can describe a huge tree.
struct Expansion<'a> {
    model: &'a Model,
    enclosing: Vec<usize>,
    cells_left: usize,
}

impl Expansion<'_> {
    fn shape(&mut self, ty: &Type, depth: usize) -> Option<Shape> {
        let model = self.model;
        let declared = Shape::Declared;
        if let Some(scale) = ty.logical.and_then(Logical::open_scale) {
            return Some(Shape::Number(Numbers::decimals(scale)));
        }
        if let Some(scalar) = ty.logical.and_then(Logical::scalar) {
            return Some(declared(scalar));
        }
        Some(match &ty.kind {
            _ if depth > DEPTH_MAX => declared(Scalar::Json),
            Kind::Null => Shape::Null,
            Kind::Boolean => Shape::Boolean,
            Kind::Int => declared(Scalar::Int),
            Kind::Long => declared(Scalar::Long),
            Kind::UnsignedLong => declared(Scalar::Decimal(20, 0)),
            Kind::Float => declared(Scalar::Float),
            Kind::Double => declared(Scalar::Double),
            Kind::Text | Kind::Enum(_) => declared(Scalar::Text),
            Kind::Bytes | Kind::Fixed(_) => declared(Scalar::Bytes),
            Kind::List(entry) if ty.logical == Some(Logical::Entries) => {
                Shape::Map(Box::new(self.shape(model.record(entry)?.types.last()?, depth + LIST_DEPTH)?))
            }
            Kind::List(item) => Shape::List(Box::new(self.shape(item, depth + LIST_DEPTH)?)),
            Kind::Map(pair) => Shape::Map(Box::new(self.shape(&pair[1], depth + LIST_DEPTH)?)),
            Kind::Optional(_, inner) => self.shape(inner, depth)?,
            Kind::Union(_, branches) => self.object(branches, depth)?,
            Kind::Record(index) if self.enclosing.contains(index) => declared(Scalar::Json),
            Kind::Record(_) if ty.logical == Some(Logical::Wrapper) => {
                self.shape(model.record(ty)?.types.first()?, depth + 1)?
            }
            Kind::Record(index) => {
                self.enclosing.push(*index);
                let shape = self.object(&model.records[*index], depth)?;
                self.enclosing.pop();
                shape
            }
        })
    }

    fn object(&mut self, record: &Record, depth: usize) -> Option<Shape> {
        self.cells_left = self.cells_left.checked_sub(record.cells)?;
        let fields = record.names.iter().zip(&record.types);
        let fields = fields.map(|(name, ty)| Some((name.clone(), self.shape(ty, depth + 1)?)));
        Some(Shape::Object(FieldShapes(fields.collect::<Option<_>>()?)))
    }
}

/// A result whose error says why a whole record is unreadable.
pub(crate) type Read<T> = Result<T, &'static str>;

/// The remaining memory budget for decoding one record, and whether it had an invalid value.
pub(super) struct DecodeBudget {
    cells_left: usize,
    /// The error to return when `cells_left` runs out.
    limit_error: &'static str,
    /// That error, once it has been returned.
    pub(super) exceeded: Option<&'static str>,
    /// Whether the result contains a [`Datum::Invalid`].
    pub(super) has_invalid: bool,
}

impl DecodeBudget {
    #[inline(always)]
    pub(super) fn new(model: &Model, bytes: &[u8], limit: DecodeLimit) -> DecodeBudget {
        let root =
            if let Kind::Record(index) = model.root.required().kind { model.records[index].cells } else { 0 };
        let cells_left = root + CELLS_PER_BYTE * (bytes.len() + 8);
        let all = DecodeBudget::within(limit);
        if cells_left < all.cells_left {
            DecodeBudget { cells_left, limit_error: "it has too many values for its size", ..all }
        } else {
            all
        }
    }

    /// Creates the state for values whose number does not depend on the size of a record.
    pub(super) fn within(limit: DecodeLimit) -> DecodeBudget {
        DecodeBudget {
            cells_left: limit.values() / CELL_BYTES,
            limit_error: TOO_LARGE,
            exceeded: None,
            has_invalid: false,
        }
    }

    /// Accounts for values before they are allocated.
    #[inline]
    pub(super) fn spend(&mut self, cells: usize, depth: usize) -> Read<()> {
        self.cells_left =
            self.cells_left.checked_sub(cells).ok_or_else(|| *self.exceeded.insert(self.limit_error))?;
        if depth > NESTING_MAX { Err("it is nested too deeply") } else { Ok(()) }
    }

    /// Accounts for a copy of an enum's symbol.
    #[inline]
    pub(super) fn symbol<'a>(&mut self, symbol: &'a str) -> Read<&'a str> {
        self.spend(symbol.len() / CELL_BYTES, 0).map(|()| symbol)
    }

    /// Applies the logical type of `ty`, if it has one.
    #[inline]
    pub(super) fn interpret(&mut self, ty: &Type, datum: &mut Datum<'_>) -> Read<()> {
        ty.logical.map_or(Ok(()), |logical| self.apply(logical, datum))
    }

    fn apply(&mut self, logical: Logical, datum: &mut Datum<'_>) -> Read<()> {
        let Some(applied) = logical.apply(datum) else {
            let expected = logical.scalar().unwrap_or(Scalar::Text).data_type();
            *datum = self.invalid(
                &type_names::data_type(&expected),
                datum.to_json(),
                Some(logical.exact_text(datum)),
            )?;
            return Ok(());
        };
        *datum = applied;
        if let Datum::Decimal(digits) = datum { self.spend(digits.len() / CELL_BYTES, 0) } else { Ok(()) }
    }

    #[cold]
    pub(super) fn invalid(
        &mut self,
        expected: &str,
        json: Vec<u8>,
        text: Option<String>,
    ) -> Read<Datum<'static>> {
        self.has_invalid = true;
        let reason = match &text {
            Some(text) => {
                format!("expected {expected}, got {text:.100} (a `string` column holds this value)")
            }
            None => format!("expected {expected}, got {:.100}", String::from_utf8_lossy(&json)),
        };
        let bytes = size_of::<Invalid>() + reason.len() + json.len() + text.as_ref().map_or(0, String::len);
        self.spend(bytes.div_ceil(CELL_BYTES), 0)?;
        Ok(Datum::Invalid(Box::new(Invalid { reason, json, text })))
    }
}

/// The unread bytes of a binary format.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
const TRUNCATED: &str = "it ends too early";

impl<'a> Input<'a> {
    #[inline(always)]
    pub(super) fn varint(&mut self) -> Read<u64> {
        if let [byte @ ..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok((*byte).into());
        }
        let word = self.0.first_chunk().map_or(u64::MAX, |word| u64::from_le_bytes(*word));
        let last_bytes = !word & HIGH_BITS;
        if last_bytes == 0 {
            let number;
            (number, self.0) = varint_by_bytes(self.0)?;
            return Ok(number);
        }
        // Lengths vary from record to record, so a loop would often be mispredicted. This closes the gaps between the
        // groups of 7 bits in three steps.
        self.0 = &self.0[last_bytes.trailing_zeros() as usize / 8 + 1..];
        let bits = word & (last_bytes ^ (last_bytes - 1)) & !HIGH_BITS;
        let bits = (bits & 0x007f_007f_007f_007f) | ((bits & 0x7f00_7f00_7f00_7f00) >> 1);
        let bits = (bits & 0x0000_3fff_0000_3fff) | ((bits & 0x3fff_0000_3fff_0000) >> 2);
        Ok((bits & 0x0fff_ffff) | ((bits & 0x0fff_ffff_0000_0000) >> 4))
    }

    #[inline(always)]
    pub(super) fn zigzag(&mut self) -> Read<i64> {
        self.varint().map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
    }

    #[inline]
    pub(super) fn take(&mut self, length: impl TryInto<usize>) -> Read<&'a [u8]> {
        self.0.split_off(..length.try_into().map_err(|_| "a length is negative")?).ok_or(TRUNCATED)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| TRUNCATED)
    }
}

/// Splits off a varint that is long, or near the end of its bytes.
#[inline(never)]
fn varint_by_bytes(mut bytes: &[u8]) -> Read<(u64, &[u8])> {
    let mut number = 0;
    let mut shift = 0;
    while let [byte, rest @ ..] = bytes {
        if shift == 63 && *byte > 1 {
            return Err("a number has more than 64 bits");
        }
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Ok((number, rest));
        }
        bytes = rest;
        shift += 7;
    }
    Err(TRUNCATED)
}

#[inline(always)]
pub(super) fn text(bytes: &[u8]) -> Read<&str> {
    if is_ascii(bytes) {
        // SAFETY: ASCII is valid UTF-8.
        return Ok(unsafe { str::from_utf8_unchecked(bytes) });
    }
    str::from_utf8(bytes).map_err(|_| "a string is not UTF-8")
}

/// Like the method of slices, whose loop over the last bytes is often mispredicted. Here, the last word overlaps.
#[inline(always)]
fn is_ascii(bytes: &[u8]) -> bool {
    let bits = if let Some(last) = bytes.last_chunk() {
        let words = bytes.as_chunks().0.iter();
        words.fold(u64::from_le_bytes(*last), |bits, word| bits | u64::from_le_bytes(*word))
    } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        (u32::from_le_bytes(*first) | u32::from_le_bytes(*last)).into()
    } else if let (Some(first), Some(last)) = (bytes.first(), bytes.last()) {
        (first | bytes[bytes.len() / 2] | last).into()
    } else {
        0
    };
    bits & HIGH_BITS == 0
}

#[inline]
pub(super) fn nulls<'a>(count: usize) -> Box<[Datum<'a>]> {
    (0..count).map(|_| Datum::Null).collect()
}
