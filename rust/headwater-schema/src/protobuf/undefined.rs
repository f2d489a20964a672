//! Options without a definition. The compiler rejects them, but other registries accept them, and they do not affect
//! the encoding. So they are taken out of a file before it is compiled, and printed as they were written.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::{UninterpretedOption, uninterpreted_option::NamePart};
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, Value};

use super::print::quoted;

/// Names and values, by the path of the element that has them.
pub(super) type Options = BTreeMap<Vec<i32>, Vec<(String, String)>>;

/// The full names of extensions, backwards, so that they can be found by their last parts.
#[derive(Default)]
pub(super) struct Defined(BTreeSet<String>);

impl Defined {
    pub(super) fn of(pool: &DescriptorPool) -> Self {
        Self(pool.all_extensions().map(|one| backwards(one.full_name())).collect())
    }

    fn has(&self, name: &str) -> bool {
        let name = backwards(name);
        self.0.range(name.clone()..).next().is_some_and(|full| full.starts_with(&name))
    }

    /// Moves all other options from a part of a file descriptor into `taken`.
    pub(super) fn take_others(&self, part: &mut DynamicMessage, path: &[i32], taken: &mut Options) {
        let standard = part.descriptor();
        let is_defined = |NamePart { name_part, is_extension }: &NamePart| {
            if *is_extension { self.has(name_part) } else { standard.get_field_by_name(name_part).is_some() }
        };
        for (field, value) in part.fields_mut() {
            match (field.name(), value) {
                ("options", Value::Message(options)) => self.take_others(options, path, taken),
                ("uninterpreted_option", Value::List(options)) => options.retain(|option| {
                    let option =
                        option.as_message().and_then(|one| one.transcode_to::<UninterpretedOption>().ok());
                    let Some(option) = option.filter(|one| !one.name.first().is_some_and(is_defined)) else {
                        return true;
                    };
                    taken.entry(path.to_vec()).or_default().push(assignment(option));
                    false
                }),
                (_, Value::List(children)) => {
                    for (child, index) in children.iter_mut().filter_map(Value::as_message_mut).zip(0..) {
                        self.take_others(
                            child,
                            &[path, &[field.number().cast_signed(), index]].concat(),
                            taken,
                        );
                    }
                }
                _ => {}
            }
        }
    }
}

fn backwards(name: &str) -> String {
    name.trim_start_matches('.').chars().rev().chain(['.']).collect()
}

fn assignment(option: UninterpretedOption) -> (String, String) {
    let part =
        |part: NamePart| if part.is_extension { format!("({})", part.name_part) } else { part.name_part };
    let values = [
        option.identifier_value,
        option.positive_int_value.map(|number| number.to_string()),
        option.negative_int_value.map(|number| number.to_string()),
        option.double_value.map(|number| format!("{number:?}")),
        option.string_value.map(|bytes| quoted(&bytes)),
        option.aggregate_value.map(|fields| format!("{{ {fields} }}")),
    ];
    (option.name.into_iter().map(part).collect::<Vec<_>>().join("."), values.into_iter().flatten().collect())
}
