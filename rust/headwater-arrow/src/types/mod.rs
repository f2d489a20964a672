//! The types of fields: what values show about them, how they widen, and their names.

pub(crate) mod comparison;
pub(crate) mod ddl;
mod decimals;
pub(crate) mod field_index;
pub(crate) mod fields;
pub(crate) mod guard;
pub(crate) mod header;
pub(crate) mod maps;
pub(crate) mod partial;
pub(crate) mod problems;
pub(crate) mod retype;
pub(crate) mod shape;
pub(crate) mod type_names;
pub(crate) mod warnings;
pub(crate) mod widening;
