//! The Kafka protocol codec: frames, headers and messages. `api_table.rs` lists the APIs and explains how to add one.
//!
//! Decoding never panics: any input yields a value or a [`WireError`]. It allocates at most [`primitives::DECODE_MEMORY_FACTOR`] times the
//! size of the input, plus a small constant.
pub mod api_key;
mod api_table;
pub mod batch;
pub mod compress;
pub mod config_codes;
pub mod error;
pub mod error_code;
pub mod feature_names;
mod fields;
pub mod foreign;
pub mod frame;
#[cfg(feature = "generate")]
pub mod generate;
pub mod primitives;
pub mod record;
mod schema;
mod values;
pub mod versions;

pub use api_key::ApiKey;
pub use error::WireError;
pub use error_code::ErrorCode;
pub use primitives::{Reader, Writer};
pub use schema::{Message, Request};
pub use values::{Double, Hidden, Records, Str};

// `cargo fmt` does not find modules that a macro declares, so ci/verify and ci/fix pass these files to rustfmt.
macro_rules! api_modules {
    ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {$(
        pub mod $module;

        impl Request for $module::$request {
            const KEY: ApiKey = ApiKey::$key;
            type Response = $module::$response;
        }
    )*};
}
for_each_api!(api_modules);
