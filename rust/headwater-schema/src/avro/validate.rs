//! The mistakes that older libraries accept, and current ones do not: invalid namespaces and defaults.

use serde_json::Value;

use super::parse::check_name;
use super::{Definition, Kind, Schema, Type};
use crate::{InvalidSchema, invalid};

/// The work for all defaults. Nested unions of records make it exponential.
const STEPS_MAX: usize = 2_000_000;

pub(crate) fn validate(schema: &Schema) -> Result<(), InvalidSchema> {
    let mut defaults = Defaults { schema, steps: 0 };
    for named in &schema.named {
        for part in named.name.split('.') {
            check_name(part).map_err(|error| error.within("type", &named.name))?;
        }
        let Definition::Record(fields) = &named.definition else { continue };
        for field in fields {
            if let Some(default) = &field.default
                && !defaults.fits(default, &field.ty)
            {
                let problem =
                    if defaults.spend(0) { "does not fit its type" } else { "is too complex to check" };
                return invalid(format!("field `{}`: the default {default} {problem}", field.name));
            }
        }
    }
    Ok(())
}

struct Defaults<'a> {
    schema: &'a Schema,
    steps: usize,
}

impl Defaults<'_> {
    fn spend(&mut self, steps: usize) -> bool {
        self.steps += steps;
        self.steps <= STEPS_MAX
    }

    fn fits(&mut self, value: &Value, ty: &Type) -> bool {
        let schema = self.schema;
        self.spend(1)
            && match &ty.kind {
                Kind::Null => value.is_null(),
                Kind::Boolean => value.is_boolean(),
                Kind::Int => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
                Kind::Long => value.is_i64(),
                // JSON has no numbers for NaN and infinity.
                Kind::Float | Kind::Double => {
                    value.is_number()
                        || value
                            .as_str()
                            .is_some_and(|text| self.spend(text.len()) && text.parse::<f64>().is_ok())
                }
                Kind::Bytes | Kind::String => value.is_string(),
                Kind::Array(item) => {
                    value.as_array().is_some_and(|all| all.iter().all(|one| self.fits(one, item)))
                }
                Kind::Map(item) => {
                    value.as_object().is_some_and(|all| all.values().all(|one| self.fits(one, item)))
                }
                Kind::Union(branches) => branches.iter().any(|branch| self.fits(value, branch)),
                Kind::Named(index) => match &schema.named[*index].definition {
                    Definition::Record(fields) => {
                        value.is_object()
                            && self.spend(fields.len())
                            && fields.iter().all(|field| match value.get(&field.name) {
                                Some(one) => self.fits(one, &field.ty),
                                None => field.default.is_some(),
                            })
                    }
                    Definition::Enum { .. } | Definition::Fixed(_) => value.is_string(),
                },
            }
    }
}
