//! Project maintenance commands. This is a library because the tests of `headwater-protocol` use the schema parser.

#![allow(clippy::disallowed_methods, reason = "a development tool, not part of the wheel")]

mod codec;
pub mod codegen;
mod emit;
pub mod features;
pub mod layers;
mod module_cycles;
mod module_imports;
pub mod schema;
pub mod tidy;
mod unrun_tests;
