//! Runs `headwater_fuzz::protocol_request`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(headwater_fuzz::protocol_request, bytes));
