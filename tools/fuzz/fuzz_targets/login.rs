//! Runs `headwater_security::fuzzing::login`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_security::fuzzing::login, bytes));
