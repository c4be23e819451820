//! Runs client commands that are written as one line of space-separated words.

use crate::Broker;
use serde_json::Value;

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

pub fn run(broker: &Broker, line: &str) -> String {
    broker.client_ok(&words(line), "")
}

pub fn fails(broker: &Broker, line: &str, expected: &str) {
    let error = broker.client_error(&words(line));
    assert!(error.contains(expected), "{line}: {error}");
}

pub fn json_lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

/// Adds `--json`.
pub fn objects(broker: &Broker, line: &str) -> Vec<Value> {
    json_lines(&run(broker, &format!("{line} --json")))
}

/// The records of a topic in the order of partition and offset, without the topic's name.
pub fn contents(broker: &Broker, topic: &str) -> Vec<Value> {
    let mut records = objects(broker, &format!("consume {topic} -e"));
    records
        .iter_mut()
        .for_each(|record| record["topic"] = Value::Null);
    records.sort_by_key(|record| record["partition"].as_i64());
    records
}
