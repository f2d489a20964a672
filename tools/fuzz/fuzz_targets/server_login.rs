//! Runs `headwater_security::fuzzing::server_login`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| headwater_fuzz::run(
    headwater_security::fuzzing::server_login,
    bytes
));
