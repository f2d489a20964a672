//! Finds the types of declared numbers that their schema leaves open, such as PostgreSQL's plain `numeric`.

use arrow_schema::DataType;

use super::shape::{FieldShapes, Shape};
use crate::values::datum::Datum;
use crate::values::numbers::Numbers;
use crate::values::scalar::{PRECISION_MAX, Scalar};

impl FieldShapes {
    /// Returns the shapes of those decimals in a record that would change their field; `None` if there are none.
    pub(crate) fn wider_decimals(&self, record: &Datum<'_>) -> Option<FieldShapes> {
        let Datum::Record(names, values) = record else { return None };
        let wider = names.iter().zip(values).filter_map(|(name, value)| {
            let shape = self.0.get(name)?.wider_decimals(value)?;
            Some((name.clone(), shape))
        });
        Some(FieldShapes(wider.collect())).filter(|fields| !fields.0.is_empty())
    }
}

impl Shape {
    fn wider_decimals(&self, datum: &Datum<'_>) -> Option<Shape> {
        match (self, datum) {
            (Shape::Number(_) | Shape::Declared(Scalar::Decimal(..)), Datum::Decimal(digits)) => {
                let own = Shape::Number(Numbers::of(digits.as_bytes())?.and(Numbers::decimals(0)));
                (self.clone().merge(own.clone()) != *self).then_some(own)
            }
            (Shape::List(item), Datum::List(items)) => {
                let wider = items.iter().filter_map(|value| item.wider_decimals(value));
                wider.reduce(Shape::merge).map(Box::new).map(Shape::List)
            }
            (Shape::Map(item), Datum::Map(entries)) => {
                let wider = entries.iter().filter_map(|(_, value)| item.wider_decimals(value));
                wider.reduce(Shape::merge).map(Box::new).map(Shape::Map)
            }
            _ => self.as_object()?.wider_decimals(datum).map(Shape::Object),
        }
    }

    /// Returns whether the shape, or one inside it, has numbers whose type comes from their values.
    pub(crate) fn has_numbers(&self) -> bool {
        match self.inner() {
            Some(fields) => fields.0.values().any(Shape::has_numbers),
            None => matches!(self.element(), Shape::Number(_)),
        }
    }

    /// Returns whether these are numbers of which no type keeps all digits.
    pub(crate) fn is_rounded(&self) -> bool {
        matches!(self, Shape::Number(numbers) if numbers.are_rounded())
    }

    /// Returns whether these objects look like Debezium's decimals in JSON without a schema.
    pub(crate) fn is_encoded_decimal(&self) -> bool {
        let Shape::Undeclared(objects) = self else { return false };
        objects.fields.0.keys().eq(["scale", "value"])
            && matches!(objects.fields.0.last(), Some((_, Shape::Text)))
    }

    /// Returns whether these are numbers that a table would round.
    pub(super) fn is_wide(&self) -> bool {
        matches!(self, Shape::Number(numbers) if numbers.are_wide())
    }

    /// Returns the shape of a field that has both a `declared` type and `numbers`.
    pub(super) fn of_declared_and_numbers(declared: Scalar, numbers: Numbers) -> Shape {
        use Scalar::{Decimal, Double, Float, Int, Long};
        let found = match (declared, numbers.data_type()) {
            // A declared type would hide that digits are lost.
            (Float | Double, _) if !numbers.keep_digits_in(&DataType::Float64) => {
                return Shape::Number(numbers.and(Numbers::DOUBLES));
            }
            (Int | Long, _) if numbers.are_wide() => return Shape::Number(numbers),
            (Decimal(_, scale), _) if numbers.are_wide() => {
                return Shape::Number(numbers.and(Numbers::decimals(scale)));
            }
            (Decimal(..), _) if let Some((digits, scale)) = numbers.decimal() => Decimal(digits, scale),
            // Only together are the numbers too long. The type must not depend on whether they are merged one by one.
            (Decimal(..), _) if numbers.whole_digits.max(numbers.scale) <= PRECISION_MAX => {
                Decimal(PRECISION_MAX, numbers.scale)
            }
            (_, DataType::Int64) => Long,
            (_, DataType::Decimal128(digits, scale)) => Decimal(digits, scale as u8),
            _ => Double,
        };
        declared.merge(found).map_or(Shape::Mixed, Shape::Declared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_give_a_declared_decimal_the_same_type_together_as_one_by_one() {
        let shapes = ["1.5", "1e25", "1e-20", "1e39", "1e-39"]
            .map(|text| Shape::Number(Numbers::of(text.as_bytes()).unwrap()));
        let declared = || Shape::Declared(Scalar::Decimal(10, 2));
        for (one, other) in shapes.iter().flat_map(|one| shapes.iter().map(move |other| (one, other))) {
            let together = declared().merge(one.clone().merge(other.clone()));
            assert_eq!(together, declared().merge(one.clone()).merge(other.clone()), "{one:?} and {other:?}");
        }
    }
}
