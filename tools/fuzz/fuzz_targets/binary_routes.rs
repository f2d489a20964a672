//! Runs `headwater_fuzz::binary_routes`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::binary_routes, bytes));
