//! The API keys: the numbers and names of the requests that the codec knows.
use super::for_each_api;

macro_rules! api_keys {
    ($(#[$meta:meta])* $name:ident: $($key:ident = $code:literal,)*) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum $name {
            $($key = $code,)*
        }

        impl $name {
            /// Every key, ascending.
            pub const ALL: &'static [$name] = &[$($name::$key,)*];

            /// The number on the wire.
            pub const fn code(self) -> i16 {
                self as i16
            }

            pub const fn from_code(code: i16) -> Option<Self> {
                match code {
                    $($code => Some($name::$key),)*
                    _ => None,
                }
            }

            /// Kafka's name of the API, such as `ListOffsets`.
            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$key => stringify!($key),)*
                }
            }

            /// Whether Apache Kafka has this API. Only those are advertised.
            pub const fn is_kafka_api(self) -> bool {
                !matches!(self, $name::ManageCluster)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

macro_rules! all_keys {
    ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {
        api_keys! {
            /// The APIs that the codec knows.
            Api: $($key = $code,)*
        }
    };
}
for_each_api!(all: all_keys);

macro_rules! released_keys {
    ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {
        api_keys! {
            /// The APIs of release 0.2.0. This enum is exhaustive, so later APIs are only in [`Api`].
            ApiKey: $($key = $code,)*
        }
    };
}
for_each_api!(released_keys, ManageCluster);

impl ApiKey {
    pub const fn api(self) -> Api {
        Api::from_code(self.code()).expect("every key is an API")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_codes_agree() {
        for &key in ApiKey::ALL {
            assert_eq!(ApiKey::from_code(key.code()), Some(key));
        }
        assert_eq!(ApiKey::from_code(-1), None);
    }
}
