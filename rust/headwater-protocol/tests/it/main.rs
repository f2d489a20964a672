//! Tests that cover every message in every version.
//!
//! `sample_messages` builds valid messages from the schema, independently of the generated code. The other modules use
//! them to check the generated code, and compare it with the crate `kafka-protocol` and with Apache Kafka's
//! definitions. Set `PROPTEST_CASES` to run more cases.

#![allow(clippy::disallowed_methods, reason = "the tests read the schema's files and Kafka's definitions")]

mod allocations;
mod definitions;
mod entry;
mod error_code;
mod golden;
mod hostile;
mod oracle;
mod round_trip;
mod sample_messages;
mod semantics;
mod table;
mod text;

use proptest::test_runner::Config;

/// Returns a proptest configuration with `PROPTEST_CASES` cases, or `cases` if that is not set.
fn cases(cases: u32) -> Config {
    let from_env = std::env::var("PROPTEST_CASES").ok().and_then(|value| value.parse().ok());
    Config { cases: from_env.unwrap_or(cases), failure_persistence: None, ..Config::default() }
}
