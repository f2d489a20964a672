//! Runs `headwater_fuzz::data_directory`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::data_directory, bytes));
