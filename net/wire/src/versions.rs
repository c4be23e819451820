//! The served and advertised versions of each API. The codec can decode every served version.
use std::ops::RangeInclusive;

use super::api_key::ApiKey;
use super::api_versions::{ApiVersion, ApiVersionsResponse};
use super::error_code::ErrorCode;
use super::for_each_api;
use super::schema::Request;

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiRow {
    pub key: ApiKey,
    /// The minimum that ApiVersions advertises; may be lower than what is served.
    pub min_advertised: i16,
    pub min: i16,
    pub max: i16,
    /// First version with compact lengths, tagged fields and the flexible header.
    pub first_flexible: i16,
}

impl ApiRow {
    /// Whether this version is served, rather than refused with UNSUPPORTED_VERSION.
    pub const fn serves(&self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }
}

const fn row<R: Request>(versions: RangeInclusive<i16>) -> ApiRow {
    let (min, max) = (*versions.start(), *versions.end());
    let min_advertised = match R::KEY {
        // librdkafka takes a minimum above 0 for a broker that is too old to compress (KAFKA-18659).
        ApiKey::Produce => 0,
        _ => min,
    };
    assert!(min <= max);
    assert!(R::VERSIONS.0 <= min && max <= R::VERSIONS.1);
    ApiRow {
        key: R::KEY,
        min_advertised,
        min,
        max,
        first_flexible: R::FLEXIBLE,
    }
}

macro_rules! served_apis {
    ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {
        /// The served APIs, by ascending key.
        pub const APIS: &[ApiRow] = &[$(row::<super::$module::$request>($versions),)*];
    };
}
for_each_api!(served_apis);

/// The row for a key on the wire; `None` if it is not served.
pub fn find(code: i16) -> Option<&'static ApiRow> {
    APIS.iter().find(|served| served.key.code() == code)
}

/// The table in the form of ApiVersions.
pub fn advertised() -> Vec<ApiVersion> {
    APIS.iter()
        .filter(|served| served.key.is_kafka_api())
        .map(|served| ApiVersion {
            api_key: served.key.code(),
            min_version: served.min_advertised,
            max_version: served.max,
        })
        .collect()
}

/// The response, always in version 0, to an ApiVersions request of a version that is not served. It only lists the
/// versions of ApiVersions, with which the client retries.
pub fn refusal() -> ApiVersionsResponse {
    let api_keys = advertised()
        .into_iter()
        .filter(|version| version.api_key == ApiKey::ApiVersions.code())
        .collect();
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_api() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/compatibility.md");
        let text = std::fs::read_to_string(path).expect("the page is there");
        let row = |s: &ApiRow| {
            format!(
                "| {} | {:?} | {} to {} |",
                s.key.code(),
                s.key,
                s.min,
                s.max
            )
        };
        let expected: Vec<String> = APIS.iter().map(row).collect();
        let is_row =
            |line: &&str| line.starts_with("| ") && line[2..].starts_with(char::is_numeric);
        let found: Vec<&str> = text.lines().filter(is_row).collect();
        assert_eq!(found, expected, "as it should be:\n{}", expected.join("\n"));
    }

    #[test]
    fn table_is_sorted_and_finds_its_rows() {
        assert!(APIS.is_sorted_by(|a, b| a.key < b.key));
        for row in APIS {
            assert_eq!(find(row.key.code()), Some(row));
            assert!(row.serves(row.min) && row.serves(row.max));
            assert!(!row.serves(row.min - 1) && !row.serves(row.max + 1));
        }
        assert_eq!(find(4), None);
    }

    #[test]
    fn produce_is_advertised_from_zero_and_served_from_three() {
        let row = find(0).expect("produce");
        assert!(!row.serves(2) && row.serves(3));
        assert_eq!(
            advertised()[0],
            ApiVersion {
                api_key: 0,
                min_version: 0,
                max_version: 13
            }
        );
    }
}
