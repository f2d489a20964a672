//! Where the decoders of Avro and Protobuf put their values.
//!
//! A decoder gives each value to one [`Slot`], once, and the fields of a record in the order of its schema. There are
//! three kinds of slots, so one decoder serves all readers:
//!
//! - a [`Datum`], for JSON text, for the rows of sinks, and for records that need more than a copy into columns
//! - [`Unused`], which only lets the decoder check a value
//! - the end of a column, in `tables/fields/slots.rs`

use arrow_schema::TimeUnit;

use super::logical::decimal_text;
use super::model::{Read, nulls};
use crate::values::datum::{Datum, Names};

/// The place for one value. The methods for single types only save building a [`Datum`].
pub(crate) trait Slot<'a>: Sized {
    fn put(self, datum: Datum<'a>) -> Read<()>;

    #[inline(always)]
    fn null(self) -> Read<()> {
        self.put(Datum::Null)
    }

    #[inline(always)]
    fn boolean(self, value: bool) -> Read<()> {
        self.put(Datum::Boolean(value))
    }

    #[inline(always)]
    fn integer(self, value: i64) -> Read<()> {
        self.put(Datum::Integer(value))
    }

    #[inline(always)]
    fn double(self, value: f64) -> Read<()> {
        self.put(Datum::Double(value))
    }

    #[inline(always)]
    fn text(self, text: &'a str) -> Read<()> {
        self.put(Datum::Text(text.into()))
    }

    #[inline(always)]
    fn timestamp(self, count: i64, unit: TimeUnit, utc: bool) -> Read<()> {
        self.put(Datum::Timestamp { count, unit, nanos: 0, utc })
    }

    fn decimal(self, unscaled: i128, scale: u8) -> Read<()> {
        self.put(Datum::Decimal(decimal_text(unscaled.to_string(), scale.into())))
    }

    /// Returns whether it takes a record, a list or a map part by part. Otherwise these go to [`Slot::put`] as a whole.
    #[inline(always)]
    fn takes_parts(&self) -> bool {
        true
    }

    fn record(self, names: &'a Names) -> Read<impl Fields<'a>>;

    fn list(self) -> Read<impl Items<'a>>;

    fn map(self) -> Read<impl Entries<'a>>;
}

/// A record that is being filled.
pub(crate) trait Fields<'a>: Sized {
    /// Returns the slot of the field with this index; `None` if its value is not needed.
    fn field(&mut self, at: usize) -> Option<impl Slot<'a>>;

    fn end(self) -> Read<()> {
        Ok(())
    }
}

/// A list that is being filled.
pub(crate) trait Items<'a>: Sized {
    /// Announces items that the decoder has accounted for.
    fn expect(&mut self, _count: usize) {}

    fn item(&mut self) -> Read<impl Slot<'a>>;

    fn end(self) -> Read<()> {
        Ok(())
    }
}

/// A map that is being filled.
pub(crate) trait Entries<'a>: Sized {
    /// Returns the slot for the value of a key.
    fn entry(&mut self, key: Datum<'a>) -> Read<impl Slot<'a>>;

    fn end(self) -> Read<()> {
        Ok(())
    }
}

impl<'a> Slot<'a> for &mut Datum<'a> {
    #[inline(always)]
    fn put(self, datum: Datum<'a>) -> Read<()> {
        self.fill(datum);
        Ok(())
    }

    fn record(self, names: &'a Names) -> Read<impl Fields<'a>> {
        self.fill(Datum::Record(names, nulls(names.len())));
        let Datum::Record(_, values) = self else { unreachable!("it was just filled") };
        Ok(&mut values[..])
    }

    fn list(self) -> Read<impl Items<'a>> {
        Ok(Collecting { whole: self, parts: Vec::<Datum<'a>>::new() })
    }

    fn map(self) -> Read<impl Entries<'a>> {
        Ok(Collecting { whole: self, parts: Vec::<(Datum<'a>, Datum<'a>)>::new() })
    }
}

impl<'a> Fields<'a> for &mut [Datum<'a>] {
    #[inline(always)]
    fn field(&mut self, at: usize) -> Option<impl Slot<'a>> {
        self.get_mut(at)
    }
}

/// The parts of a list or a map, and the datum that gets them at the end.
struct Collecting<'s, 'a, T> {
    whole: &'s mut Datum<'a>,
    parts: Vec<T>,
}

impl<'a> Items<'a> for Collecting<'_, 'a, Datum<'a>> {
    fn expect(&mut self, count: usize) {
        // A vector starts with room for four, which the limits of a record do not count.
        if self.parts.is_empty() {
            self.parts.reserve_exact(count);
        }
    }

    fn item(&mut self) -> Read<impl Slot<'a>> {
        Ok(self.parts.push_mut(Datum::Null))
    }

    fn end(self) -> Read<()> {
        self.whole.put(Datum::List(self.parts))
    }
}

impl<'a> Entries<'a> for Collecting<'_, 'a, (Datum<'a>, Datum<'a>)> {
    fn entry(&mut self, key: Datum<'a>) -> Read<impl Slot<'a>> {
        Ok(&mut self.parts.push_mut((key, Datum::Null)).1)
    }

    fn end(self) -> Read<()> {
        self.whole.put(Datum::map(self.parts))
    }
}

/// Drops a value, and all its parts.
pub(crate) struct Unused;

impl<'a> Slot<'a> for Unused {
    #[inline(always)]
    fn put(self, _: Datum<'a>) -> Read<()> {
        Ok(())
    }

    fn decimal(self, _: i128, _: u8) -> Read<()> {
        Ok(())
    }

    fn record(self, _: &'a Names) -> Read<impl Fields<'a>> {
        Ok(Unused)
    }

    fn list(self) -> Read<impl Items<'a>> {
        Ok(Unused)
    }

    fn map(self) -> Read<impl Entries<'a>> {
        Ok(Unused)
    }
}

impl<'a> Fields<'a> for Unused {
    fn field(&mut self, _: usize) -> Option<impl Slot<'a>> {
        None::<Unused>
    }
}

impl<'a> Items<'a> for Unused {
    fn item(&mut self) -> Read<impl Slot<'a>> {
        Ok(Unused)
    }
}

impl<'a> Entries<'a> for Unused {
    fn entry(&mut self, _: Datum<'a>) -> Read<impl Slot<'a>> {
        Ok(Unused)
    }
}
