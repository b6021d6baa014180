#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| zoneward_sources::fuzz::fat(data));
