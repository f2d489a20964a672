//! Tests of decoding, scanning and exporting, with sources in memory, real logs and simulated disks.

/// Makes each row a test that calls `$check`.
macro_rules! cases {
    ($check:ident; $($name:ident: $($argument:expr),+;)+) => {
        $(#[test] fn $name() { $check($($argument),+) })+
    };
}

mod allocation;
mod amplification;
mod bad_values;
mod binary;
mod counted;
mod crafted;
mod decode;
mod engines;
mod evolution;
mod export;
mod hostile;
mod inference;
mod key_order;
mod logs;
mod long;
mod model;
mod recognition;
mod routes;
mod rows;
mod scan;
mod subject;
mod tables;
mod typed;
mod unusual_json;
