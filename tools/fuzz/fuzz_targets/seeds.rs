//! Writes the seeds of all targets into `corpus/`. It is a fuzz target only to share the build of the others, and does
//! not test anything.

#![no_main]

libfuzzer_sys::fuzz_target!(
    init: headwater_fuzz::seeds::write(std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/corpus"))),
    |_bytes: &[u8]| {}
);
