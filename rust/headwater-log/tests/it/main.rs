//! Tests of the public API: one binary, one module per topic.

#![expect(clippy::disallowed_methods, reason = "the tests access files directly")]

mod append;
mod clocks;
mod compaction;
mod damage;
mod directory;
mod faults;
mod foreign_files;
mod golden;
mod held_files;
mod journal;
mod long;
mod merging;
mod pacing;
mod preallocation;
mod reading;
mod recovery;
mod replicas;
mod retention;
mod support;
