//! Runs `headwater_fuzz::schemas`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::schemas(bytes));
