//! The settings of tiered storage.

use super::Settings;
use crate::failure::Failure;
use crate::user_input::check_path;
use millrace_plumbing::text::{bare, visible};
use millrace_plumbing::time::parse_duration;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

const INTERVALS_MS: std::ops::RangeInclusive<i64> = 100..=7 * 86_400_000;
const KMS_KEY_BYTES_MAX: usize = 2048;
const DELETE_DELAYS_MS: std::ops::RangeInclusive<i64> = 0..=365 * 86_400_000;

#[derive(Clone, Debug, PartialEq)]
pub struct TierConfig {
    pub location: TierLocation,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub kms_key: Option<String>,
    pub credentials: Option<PathBuf>,
    pub uses_instance_credentials: bool,
    /// `None` for the engine's default.
    pub interval: Option<Duration>,
    pub delete_delay: Option<Duration>,
    pub is_read_only: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TierLocation {
    /// The prefix may be empty, and has no slash at either end.
    S3 {
        bucket: String,
        prefix: String,
    },
    /// Google Cloud Storage, with a prefix as for S3.
    Gcs {
        bucket: String,
        prefix: String,
    },
    Directory(PathBuf),
}

#[derive(Clone, Copy, Debug)]
pub struct TierInterval(Duration);

impl FromStr for TierInterval {
    type Err = String;

    fn from_str(text: &str) -> Result<TierInterval, String> {
        let ms = parse_duration(bare(text)).filter(|ms| INTERVALS_MS.contains(ms));
        let ms =
            ms.ok_or("expected a duration with a unit, from 100ms to 7d, such as 30s or 10m")?;
        Ok(TierInterval(Duration::from_millis(ms.unsigned_abs())))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct TierDeleteDelay(Duration);

impl FromStr for TierDeleteDelay {
    type Err = String;

    fn from_str(text: &str) -> Result<TierDeleteDelay, String> {
        let ms = parse_duration(bare(text)).filter(|ms| DELETE_DELAYS_MS.contains(ms));
        let ms = ms.ok_or("expected a duration with a unit, from 0s to 365d, such as 12h or 7d")?;
        Ok(TierDeleteDelay(Duration::from_millis(ms.unsigned_abs())))
    }
}

impl TierLocation {
    fn parse(url: &str) -> Result<TierLocation, Failure> {
        let invalid = |why: &str| {
            Failure::new(format!("tier-url: {why}"))
                .with_advice("Use s3://BUCKET[/PREFIX], gs://BUCKET[/PREFIX] or file:///ABSOLUTE/PATH. A server's address belongs in --tier-endpoint.")
        };
        let (scheme, rest) = bare(url).split_once("://").unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "file" if rest.starts_with('/') => {
                check_path("tier-url", rest.as_ref())?;
                Ok(TierLocation::Directory(
                    PathBuf::from(rest).components().collect(),
                ))
            }
            "file" => Err(invalid("the path is not absolute")),
            // Such a URL may contain a secret, so it is not repeated.
            "s3" | "gs" if rest.contains(['@', '?', ':']) => {
                Err(invalid("the URL takes no credentials, port or parameters"))
            }
            scheme @ ("s3" | "gs") => {
                let rest = rest.trim_end_matches('/');
                let is_name = |name: &str| {
                    !matches!(name, "" | "." | "..")
                        && name
                            .chars()
                            .all(|c| c.is_ascii_alphanumeric() || "-_.=".contains(c))
                };
                if !rest.split('/').all(is_name) {
                    return Err(invalid(&format!(
                        "each name in `{}` must consist of letters, digits and -_.=",
                        visible(rest)
                    )));
                }
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let (bucket, prefix) = (bucket.to_owned(), prefix.to_owned());
                Ok(match scheme {
                    "gs" => TierLocation::Gcs { bucket, prefix },
                    _ => TierLocation::S3 { bucket, prefix },
                })
            }
            _ => Err(invalid(
                "the URL does not begin with s3://, gs:// or file://",
            )),
        }
    }
}

impl fmt::Display for TierLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TierLocation::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            TierLocation::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
            TierLocation::Gcs { bucket, prefix } if prefix.is_empty() => write!(f, "gs://{bucket}"),
            TierLocation::Gcs { bucket, prefix } => write!(f, "gs://{bucket}/{prefix}"),
            TierLocation::Directory(path) => write!(f, "file://{}", path.display()),
        }
    }
}

fn parse_kms_key(text: &str, is_gcs: bool) -> Result<String, Failure> {
    let key = bare(text);
    let names = Vec::from_iter(key.split('/'));
    if is_gcs
        && !matches!(
            names[..],
            [
                "projects",
                _,
                "locations",
                _,
                "keyRings",
                _,
                "cryptoKeys",
                _
            ]
        )
    {
        return Err(Failure::new("tier-kms-key: this is not the resource name of a Cloud KMS key")
            .with_advice("Use projects/PROJECT/locations/LOCATION/keyRings/RING/cryptoKeys/KEY, without a version."));
    }
    if (1..=KMS_KEY_BYTES_MAX).contains(&key.len()) && key.bytes().all(|c| c.is_ascii_graphic()) {
        return Ok(key.to_owned());
    }
    Err(Failure::new("tier-kms-key: this is not the name of a key")
        .with_advice("Use the key's ID, its ARN, or alias/NAME."))
}

pub(super) fn resolve(
    settings: &Settings,
    warnings: &mut Vec<String>,
) -> Result<Option<TierConfig>, Failure> {
    let location = settings
        .tier_url
        .as_deref()
        .map(TierLocation::parse)
        .transpose()?;
    let uses_instance_credentials = settings.tier_instance_credentials == Some(true);
    if uses_instance_credentials && settings.tier_credentials.is_some() {
        return Err(Failure::new(
            "tier-credentials and tier-instance-credentials exclude each other",
        )
        .with_advice("Remove one of them."));
    }
    let is_gcs = matches!(location, Some(TierLocation::Gcs { .. }));
    if is_gcs && settings.tier_region.is_some() {
        return Err(
            Failure::new("tier-region: requests to Google Cloud Storage name no region")
                .with_advice("Remove the setting. A regional endpoint belongs in --tier-endpoint."),
        );
    }
    let is_bucket = is_gcs || matches!(location, Some(TierLocation::S3 { .. }));
    let for_bucket = [
        ("endpoint", settings.tier_endpoint.is_some()),
        ("region", settings.tier_region.is_some()),
        ("kms-key", settings.tier_kms_key.is_some()),
        ("credentials", settings.tier_credentials.is_some()),
        ("instance-credentials", uses_instance_credentials),
    ];
    let unused = for_bucket
        .iter()
        .filter(|(_, is_given)| *is_given && !is_bucket);
    warnings.extend(unused.map(|(name, _)| {
        format!("tier-{name} has no effect without --tier-url s3://BUCKET or gs://BUCKET")
    }));
    let is_read_only = settings.tier_read_only == Some(true);
    let Some(location) = location else {
        let for_any = [
            ("interval", settings.tier_interval.is_some()),
            ("delete-delay", settings.tier_delete_delay.is_some()),
            ("read-only", is_read_only),
        ];
        let unused = for_any.iter().filter(|(_, is_given)| *is_given);
        warnings.extend(
            unused.map(|(name, _)| format!("tier-{name} has no effect without --tier-url")),
        );
        return Ok(None);
    };
    if !is_bucket && !settings.cluster_seeds.is_empty() {
        warnings.push(
            "tier-url: file:// works only if all nodes run on this machine; use s3:// or gs:// otherwise"
                .to_owned(),
        );
    }
    if let Some(path) = &settings.tier_credentials {
        check_path("tier-credentials", path)?;
    }
    Ok(Some(TierConfig {
        location,
        endpoint: settings
            .tier_endpoint
            .as_deref()
            .map(|text| bare(text).to_owned()),
        region: settings
            .tier_region
            .as_deref()
            .map(|text| bare(text).to_owned()),
        kms_key: settings
            .tier_kms_key
            .as_deref()
            .map(|text| parse_kms_key(text, is_gcs))
            .transpose()?,
        credentials: settings.tier_credentials.clone(),
        uses_instance_credentials,
        interval: settings.tier_interval.map(|interval| interval.0),
        delete_delay: settings.tier_delete_delay.map(|delay| delay.0),
        is_read_only,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalized_or_rejected() {
        for (url, expected) in [
            ("s3://bucket/", Some("s3://bucket")),
            ("\"S3://bucket/a/b/\"\r", Some("s3://bucket/a/b")),
            ("file:///srv//tier/", Some("file:///srv/tier")),
            ("GS://bucket/a/", Some("gs://bucket/a")),
            ("gs://id:secret@bucket", None),
            ("file://tier", None),
            ("bucket", None),
            ("s3://", None),
            ("s3://bucket/../other", None),
            ("s3://id:secret@bucket", None),
        ] {
            let found = TierLocation::parse(url).map(|location| location.to_string());
            assert_eq!(found.as_deref().ok(), expected, "{url}");
            assert!(!format!("{found:?}").contains("secret"));
        }
    }

    #[test]
    fn interval_needs_a_unit() {
        assert_eq!(
            ["10m", "600", "0s"].map(|text| text.parse::<TierInterval>().is_ok()),
            [true, false, false]
        );
    }
}
