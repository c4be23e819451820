//! Parses S3 credentials as people save them: AWS's INI file, `NAME=VALUE` lines, or a console's CSV or JSON download.
//!
//! No error repeats any of the content.

use millrace_plumbing::text::{bare, decode};
use object_store::aws::AwsCredential;
use std::collections::BTreeMap;

const DEFAULT_PROFILE: &str = "default";

/// The access key ID, the secret access key and the session token.
type Values = [Option<String>; 3];

pub(crate) fn parse(bytes: &[u8], profile: Option<&str>) -> Result<AwsCredential, String> {
    let text = decode(bytes)?;
    let lines = text.split(['\r', '\n']).map(str::trim);
    let lines =
        Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with(['#', ';'])));
    validate(match lines[..] {
        [first, ..] if first.starts_with('{') => from_json(&text)?,
        [head, row] if head.contains(',') && !head.contains('=') => {
            select(head.split(',').zip(row.split(',')))
        }
        _ => from_ini(&lines, profile)?,
    })
}

pub(crate) fn validate(values: Values) -> Result<AwsCredential, String> {
    let [key_id, secret_key, token] = values;
    // These become HTTP headers.
    if !key_id
        .iter()
        .chain(&token)
        .all(|value| value.bytes().all(|c| c.is_ascii_graphic()))
    {
        return Err(
            "the access key ID or session token contains a space or a non-ASCII character"
                .to_owned(),
        );
    }
    Ok(AwsCredential {
        key_id: key_id.ok_or("the access key ID is missing")?,
        secret_key: secret_key.ok_or("the secret access key is missing")?,
        token,
    })
}

fn select<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Values {
    let mut values = Values::default();
    for (name, value) in pairs {
        let name = name
            .replace(|c: char| !c.is_ascii_alphanumeric(), "")
            .to_ascii_lowercase();
        let index = match name.trim_start_matches("export").trim_start_matches("aws") {
            "accesskeyid" | "accesskey" => 0,
            "secretaccesskey" | "secretkey" => 1,
            "sessiontoken" => 2,
            _ => continue,
        };
        values[index] = Some(bare(value).to_owned()).filter(|value| !value.is_empty());
    }
    values
}

fn from_json(text: &str) -> Result<Values, String> {
    let json: serde_json::Value = serde_json::from_str(text)
        .map_err(|error| format!("invalid JSON in line {}", error.line()))?;
    // As `aws iam create-access-key` and `aws sts assume-role` print them.
    let object = json["AccessKey"]
        .as_object()
        .or(json["Credentials"].as_object())
        .or(json.as_object());
    Ok(select(object.into_iter().flatten().filter_map(
        |(name, value)| Some((name.as_str(), value.as_str()?)),
    )))
}

fn from_ini(lines: &[&str], wanted: Option<&str>) -> Result<Values, String> {
    let (mut profiles, mut current) = (BTreeMap::<&str, Vec<_>>::new(), None);
    for line in lines {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            current = Some(bare(name.trim().trim_start_matches("profile ")));
        } else if let Some((name, value)) = line.split_once(['=', ':']) {
            let pairs = profiles
                .entry(current.unwrap_or(DEFAULT_PROFILE))
                .or_default();
            pairs.push((name, without_comment(value.trim())));
        }
    }
    let pairs = match wanted.filter(|_| current.is_some()) {
        Some(name) => profiles
            .remove(name)
            .ok_or_else(|| format!("it lacks the profile {name:?}, which AWS_PROFILE names"))?,
        None if profiles.len() <= 1 => profiles.into_values().flatten().collect(),
        None => profiles
            .remove(DEFAULT_PROFILE)
            .ok_or("it has several profiles and no [default]; select one with AWS_PROFILE")?,
    };
    Ok(select(pairs))
}

fn without_comment(value: &str) -> &str {
    let quoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.split_once(quote));
    let split = quoted
        .or_else(|| value.split_once(" #"))
        .or_else(|| value.split_once(" ;"));
    split.map_or(value, |(value, _)| value)
}
