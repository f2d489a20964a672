//! Runs `headwater_fuzz::typed_values`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::typed_values, bytes));
