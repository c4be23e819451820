//! libFuzzer entry point for `millrace_ci::fuzz::schemas::schemas`.
#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| millrace_ci::fuzz::schemas::schemas(data));
