//! Tests of decoding, scanning and exporting, with sources in memory, real logs and simulated disks.

mod allocation;
mod amplification;
mod crafted;
mod decode;
mod export;
mod hostile;
mod inference;
mod logs;
mod model;
mod scan;
mod typed;
mod unusual_json;
