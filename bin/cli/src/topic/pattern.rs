//! Selects topics by regular expression. A pattern has to match the entire name, as in Kafka.

use millrace_client::Cluster;
use millrace_common::failure::Failure;
use millrace_meta::internal_topics::InternalTopic;
use regex::RegexSet;

pub fn compile(patterns: &[String]) -> Result<RegexSet, Failure> {
    // Checked alone first, because `a)|(b` would escape the anchors.
    let anchored = RegexSet::new(patterns)
        .and_then(|_| RegexSet::new(patterns.iter().map(|pattern| format!("^(?:{pattern})$"))));
    anchored.map_err(|error| {
        Failure::new(error.to_string()).with_advice("Write a prefix as 'orders-.*'.")
    })
}

/// Never selects an internal topic.
pub fn expand(
    cluster: &mut Cluster,
    patterns: &[String],
    may_be_empty: bool,
) -> Result<Vec<String>, Failure> {
    let patterns = compile(patterns)?;
    let topics = cluster
        .retry(|cluster| cluster.metadata(None, false))?
        .topics
        .into_iter();
    let mut names = Vec::from_iter(
        topics
            .filter(|topic| !topic.is_internal)
            .filter_map(|topic| Some(topic.name?.to_string())),
    );
    names.retain(|name| patterns.is_match(name) && InternalTopic::named(name).is_none());
    names.sort_unstable();
    if names.is_empty() && !may_be_empty {
        return Err(Failure::new("no topic matches")
            .with_advice("A pattern has to match the entire name, such as 'orders-.*'."));
    }
    Ok(names)
}
