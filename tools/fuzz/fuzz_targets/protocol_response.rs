//! Runs `headwater_fuzz::protocol_response`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::protocol_response, bytes));
