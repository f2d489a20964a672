//! Runs `headwater_fuzz::rest_record`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::rest_record(bytes));
