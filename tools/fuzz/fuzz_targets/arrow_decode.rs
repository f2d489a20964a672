//! Runs `headwater_fuzz::arrow_decode`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::arrow_decode, bytes));
