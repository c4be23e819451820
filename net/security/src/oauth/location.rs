//! Parses the file and HTTP URLs in Kafka's OAuth settings. A parsed URL contains no credentials, so it is safe to log.

use http::Uri;
use std::fmt;
use std::path::{Path, PathBuf};

/// The location of a JWKS or a token: a file or an HTTP endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderLocation {
    File(PathBuf),
    /// An address by HTTP or HTTPS.
    Web(String),
}

impl ProviderLocation {
    /// # Errors
    /// What is wrong with it, to follow the name of a setting.
    pub fn parse(text: &str) -> Result<ProviderLocation, String> {
        let Some((scheme, rest)) = text.split_once(':') else {
            return Err(
                "is not a URL: it must begin with https://, http:// or file:///".to_string(),
            );
        };
        match scheme.to_ascii_lowercase().as_str() {
            "file" => {
                let path = match rest.strip_prefix("//") {
                    Some(after) => after.strip_prefix("localhost").unwrap_or(after),
                    None => rest,
                };
                if Path::new(path).is_absolute() {
                    Ok(ProviderLocation::File(path.into()))
                } else {
                    Err("must have an absolute path, such as file:///etc/keys.json".to_string())
                }
            }
            "http" | "https" => {
                let address: Uri = text
                    .parse()
                    .map_err(|error| format!("is not a valid URL: {error}"))?;
                let authority = address
                    .authority()
                    .map_or("", |authority| authority.as_str());
                if authority.is_empty() || address.host().is_none_or(str::is_empty) {
                    return Err("has no host".to_string());
                }
                if authority.contains('@') {
                    return Err(
                        "must not contain credentials, because the URL is not confidential"
                            .to_string(),
                    );
                }
                Ok(ProviderLocation::Web(text.to_string()))
            }
            _ => Err("must begin with https://, http:// or file:///".to_string()),
        }
    }

    /// Whether somebody on the way to another machine could change what is there.
    pub fn is_unprotected(&self) -> bool {
        let ProviderLocation::Web(text) = self else {
            return false;
        };
        let address: Result<Uri, _> = text.parse();
        address.is_ok_and(|address| {
            let host = address.host().unwrap_or("").trim_matches(['[', ']']);
            let is_local = host
                .parse::<std::net::IpAddr>()
                .is_ok_and(|ip| ip.is_loopback());
            address.scheme_str() == Some("http") && host != "localhost" && !is_local
        })
    }
}

/// Without what follows a question mark, where some keep secrets.
impl fmt::Display for ProviderLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProviderLocation::File(path) => write!(f, "{}", path.display()),
            ProviderLocation::Web(text) => {
                f.write_str(text.split(['?', '#']).next().unwrap_or_default())
            }
        }
    }
}
