//! Reads the reassignment JSON file of `kafka-reassign-partitions`.

use millrace_client_manage::operations::TopicPartition;
use millrace_common::failure::Failure;
use millrace_common::user_input::visible_path;
use millrace_plumbing::input::read_file_or_stdin;
use millrace_plumbing::text::decode;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 64 << 20;
const EXAMPLE: &str =
    r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2, 3]}]}"#;

pub type Plan = BTreeMap<TopicPartition, Vec<i32>>;

#[derive(Deserialize)]
struct File {
    version: Option<u32>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default)]
    log_dirs: Vec<String>,
}

/// `-` stands for standard input.
pub fn read(path: &Path) -> Result<Plan, Failure> {
    let shown = visible_path(path);
    let bytes = read_file_or_stdin(path, FILE_BYTES_MAX)
        .map_err(|error| Failure::new(format!("cannot read {shown}: {error}")))?
        .ok_or_else(|| Failure::new(format!("{shown} exceeds the limit of 64 MiB")))?;
    parse(&bytes).map_err(|why| {
        Failure::new(format!(
            "{} is not a valid reassignment file: {why}",
            visible_path(path)
        ))
        .with_advice(format!("The format is {EXAMPLE}"))
    })
}

fn parse(bytes: &[u8]) -> Result<Plan, String> {
    let file: File = serde_json::from_str(&decode(bytes)?).map_err(|error| error.to_string())?;
    if let Some(version) = file.version.filter(|version| *version != 1) {
        return Err(format!("version {version} is unknown"));
    }
    let mut plan = Plan::new();
    for Entry {
        topic,
        partition,
        replicas,
        log_dirs,
    } in file.partitions
    {
        let name = format!("{}-{partition}", topic.escape_debug());
        if log_dirs.iter().any(|dir| dir != "any") {
            return Err(format!(
                "{name} names log_dirs, which this command does not apply; remove them, or use kafka-reassign-partitions"
            ));
        }
        if plan.insert((topic, partition), replicas).is_some() {
            return Err(format!("{name} is listed twice"));
        }
    }
    if plan.is_empty() {
        return Err("it lists no partition".to_string());
    }
    Ok(plan)
}

/// The file for a plan.
pub fn format(plan: &Plan) -> String {
    let entry = |((topic, partition), replicas): (&TopicPartition, _)| serde_json::json!({"topic": topic, "partition": partition, "replicas": replicas});
    serde_json::json!({"version": 1, "partitions": plan.iter().map(entry).collect::<Vec<_>>()})
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_common_encodings() {
        let plan = parse(EXAMPLE.as_bytes()).unwrap();
        assert_eq!(plan[&("orders".to_string(), 0)], [1, 2, 3]);
        assert_eq!(parse(format(&plan).as_bytes()).as_ref(), Ok(&plan));
        let windows = format!("\u{feff}{EXAMPLE}\r\n");
        assert_eq!(parse(windows.as_bytes()).as_ref(), Ok(&plan));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(parse(&utf16), Ok(plan));
    }

    #[test]
    fn rejects_invalid_files_with_the_cause() {
        let entry = r#"{"topic": "t", "partition": 0, "replicas": [1]}"#;
        for (text, cause) in [
            (
                format!(r#"{{"partitions": [{entry}, {entry}]}}"#),
                "t-0 is listed twice",
            ),
            (
                format!(r#"{{"version": 2, "partitions": [{entry}]}}"#),
                "version 2",
            ),
            (
                format!(r#"{{"partitions": [{entry},]}}"#),
                "trailing comma at line 1",
            ),
            (
                r#"{"topics": [{"topic": "t"}]}"#.to_string(),
                "missing field `partitions`",
            ),
            (r#"{"partitions": []}"#.to_string(), "no partition"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
