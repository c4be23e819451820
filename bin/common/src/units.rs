//! Parses peer addresses, `NAME=VALUE` and CPU lists from text and TOML. `Display` output parses back to the same value.

use millrace_plumbing::text::{bare, visible};
use millrace_system::cpus::{CPU_MAX, parse_cpu_list};
use serde::Deserialize;
use std::fmt;
use std::str::FromStr;

use millrace_plumbing::host_port::HostPort;

use millrace_engine::api::PEER_PORT;

/// Reads `HOST` or `HOST:PORT` of a node.
pub fn peer_address(text: &str) -> Result<HostPort, String> {
    let bare = bare(text);
    let has_port = match bare.rsplit_once(']') {
        Some((_, rest)) => rest.starts_with(':'),
        None => bare.contains(':'),
    };
    if has_port {
        bare.parse()
    } else {
        format!("{bare}:{PEER_PORT}").parse()
    }
}

/// Whether only this machine can reach the address. Any name but `localhost` counts as reachable.
pub fn is_loopback(at: &HostPort) -> bool {
    let address = at.host.parse::<std::net::IpAddr>();
    at.host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// Whether this address means every address of the machine it is used on.
pub fn is_everywhere(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let address: Result<std::net::IpAddr, _> = bare.parse();
    address.is_ok_and(|address| address.is_unspecified())
}

/// Deserializes a list of nodes.
pub fn peer_addresses<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Vec<HostPort>, D::Error> {
    let texts = match OneOrMany::deserialize(from)? {
        OneOrMany::One(text) => text.split(',').map(str::to_string).collect(),
        OneOrMany::Many(texts) => texts,
    };
    let read = |text: &String| peer_address(text).map_err(serde::de::Error::custom);
    texts.iter().map(read).collect()
}

/// One HOST:PORT or a list of them, as TOML may give either.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a quoted HOST:PORT or a list of them")]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

fn name_value(text: &str) -> Result<(String, String), String> {
    let wrong = || format!("`{text}` is not NAME=VALUE; for example num.partitions=3");
    let split = text
        .split_once('=')
        .filter(|(name, _)| !name.trim().is_empty());
    let (name, value) = split.ok_or_else(wrong)?;
    Ok((name.trim().to_string(), value.trim().to_string()))
}

/// One or more `NAME=VALUE`, separated by semicolons or line breaks. A value may contain both: only what looks like the name of a
/// setting begins the next one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameValues(pub Vec<(String, String)>);

impl FromStr for NameValues {
    type Err = String;

    fn from_str(text: &str) -> Result<NameValues, String> {
        let mut parts: Vec<String> = Vec::new();
        for line in logical_lines(text) {
            for (index, part) in line.trim().trim_end_matches(';').split(';').enumerate() {
                match parts
                    .last_mut()
                    .filter(|_| index > 0 && assignment(part).is_none())
                {
                    Some(last) => *last = format!("{last};{part}"),
                    None => parts.push(part.to_string()),
                }
            }
        }
        let pairs = parts.iter().map(|part| name_value(part));
        pairs.collect::<Result<_, _>>().map(NameValues)
    }
}

fn assignment(text: &str) -> Option<(&str, &str)> {
    let (name, value) = text.split_once('=')?;
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let name = name.trim();
    (!name.is_empty() && name.chars().all(is_of_name)).then_some((name, value.trim()))
}

/// Drops comments, and joins the lines of each value. JAAS options and the padding of PEM also look like assignments.
fn logical_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text
        .split('\n')
        .filter(|line| !line.trim_start().starts_with('#'))
    {
        let continues = |last: &String| match assignment(line) {
            Some((_, value)) if last.contains("jaas.config") && value.starts_with(['"', '\'']) => {
                true
            }
            Some((name, _)) => !name.contains('.') && name != "listeners",
            None => true,
        };
        match lines
            .last_mut()
            .filter(|last| last.trim().is_empty() || continues(last))
        {
            Some(last) => *last = format!("{last}\n{line}"),
            None => lines.push(line.to_string()),
        }
    }
    lines
}

/// Deserializes a table of Kafka's settings. TOML reads an unquoted name such as `log.retention.hours` as nested tables.
pub fn name_values<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<NameValues>, D::Error> {
    let mut pairs = Vec::new();
    flatten("", &toml::Table::deserialize(from)?, &mut pairs).map_err(serde::de::Error::custom)?;
    Ok(vec![NameValues(pairs)])
}

fn flatten(
    prefix: &str,
    table: &toml::Table,
    pairs: &mut Vec<(String, String)>,
) -> Result<(), String> {
    for (key, value) in table {
        let name = format!("{prefix}{key}");
        let value = match value {
            toml::Value::Table(inner) => {
                flatten(&format!("{name}."), inner, pairs)?;
                continue;
            }
            toml::Value::Array(items) => {
                let items: Option<Vec<String>> = items.iter().map(scalar).collect();
                items.map(|items| items.join(","))
            }
            single => scalar(single),
        };
        let Some(value) = value else {
            return Err(format!(
                "{name} takes a string, a number, a boolean or a list of those"
            ));
        };
        pairs.push((name, value));
    }
    Ok(())
}

fn scalar(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(switch) => Some(switch.to_string()),
        toml::Value::Datetime(_) | toml::Value::Array(_) | toml::Value::Table(_) => None,
    }
}

/// CPU numbers, ascending as written, none twice: `0-3,8`.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "ListOrText")]
pub struct CpuList(pub Vec<usize>);

impl fmt::Display for CpuList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> = self.0.iter().map(usize::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

impl FromStr for CpuList {
    type Err = String;

    fn from_str(text: &str) -> Result<CpuList, String> {
        let wrong = || {
            let shown = visible(text);
            format!("`{shown}` is not a list of CPUs; for example 0-3,8")
        };
        CpuList::checked(parse_cpu_list(bare(text)).ok_or_else(wrong)?)
    }
}

impl CpuList {
    fn checked(cpus: Vec<usize>) -> Result<CpuList, String> {
        let mut sorted = cpus.clone();
        sorted.sort_unstable();
        if let Some(twice) = sorted.windows(2).find(|w| w[0] == w[1]) {
            return Err(format!("CPU {} is listed twice", twice[0]));
        }
        if let Some(large) = sorted.last().filter(|n| **n > CPU_MAX) {
            return Err(format!("there is no CPU {large}"));
        }
        if cpus.is_empty() {
            return Err("the list of CPUs is empty".to_string());
        }
        Ok(CpuList(cpus))
    }
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected CPUs such as [0, 1] or \"0-3,8\"")]
enum ListOrText {
    List(Vec<usize>),
    Text(String),
}

impl TryFrom<ListOrText> for CpuList {
    type Error = String;

    fn try_from(value: ListOrText) -> Result<CpuList, String> {
        match value {
            ListOrText::List(cpus) => CpuList::checked(cpus),
            ListOrText::Text(text) => text.parse(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_semicolon_ends_a_setting_only_before_the_next_one() {
        let read = |text: &str| text.parse::<NameValues>().map(|all| all.0);
        let pair = |name: &str, value: &str| (name.to_string(), value.to_string());
        let users = "User:CN=a,O=b;User:c";
        assert_eq!(
            read(&format!("super.users={users}; num.partitions=3;")),
            Ok(vec![
                pair("super.users", users),
                pair("num.partitions", "3")
            ])
        );
        assert_eq!(read("a=1"), Ok(vec![pair("a", "1")]));
        for wrong in ["", "a", "=1", "a;b=1"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn cpu_lists() {
        assert_eq!("0-2,8".parse::<CpuList>(), Ok(CpuList(vec![0, 1, 2, 8])));
        assert_eq!(
            "'0-2,8'\r".parse::<CpuList>(),
            Ok(CpuList(vec![0, 1, 2, 8]))
        );
        for text in [
            "",
            "a",
            "3-1",
            "0,0",
            "0-99999999",
            "1-",
            "-1",
            "0-8191,0-8191",
        ] {
            assert!(text.parse::<CpuList>().is_err(), "{text}");
        }
    }
}
