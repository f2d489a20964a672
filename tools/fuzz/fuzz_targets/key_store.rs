//! Runs `headwater_security::fuzzing::key_store`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(
    headwater_security::fuzzing::key_store,
    bytes
));
