//! Runs `headwater_fuzz::backup`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::backup, bytes));
