//! Runs `headwater_fuzz::fast_path`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::fast_path, bytes));
