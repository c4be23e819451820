//! Rejects heartbeats that are wrong whatever the state of the group.

use super::layout::repartition_counts;
use super::records::encode_topology;
use super::topology::Topology;
use super::types::{StreamsError, StreamsHeartbeat};
use crate::consumer::{JOINING_EPOCH, LEAVING_STATIC_EPOCH};
use millrace_types::limits::{
    GROUP_TEXT_BYTES_MAX, STREAMS_SUBTOPOLOGIES_MAX, STREAMS_TOPOLOGY_BYTES_MAX,
};

/// Clients use small numbers. Every assignment repeats the IDs.
pub const SUBTOPOLOGY_ID_BYTES_MAX: usize = 128;

fn require(holds: bool, message: &str) -> Result<(), StreamsError> {
    holds.ok_or_else(|| StreamsError::InvalidRequest(message.to_owned()))
}

impl StreamsHeartbeat {
    pub fn validate(&self) -> Result<(), StreamsError> {
        let is_blank = |text: &str| text.trim().is_empty();
        require(!is_blank(&self.member), "MemberId can't be empty.")?;
        require(!is_blank(&self.group), "GroupId can't be empty.")?;
        let instance = self.instance.as_deref();
        require(
            !instance.is_some_and(is_blank),
            "InstanceId can't be empty.",
        )?;
        require(
            !self.rack.as_deref().is_some_and(is_blank),
            "RackId can't be empty.",
        )?;
        require(
            self.epoch >= LEAVING_STATIC_EPOCH,
            "MemberEpoch must be at least -2.",
        )?;
        require(
            self.epoch != LEAVING_STATIC_EPOCH || instance.is_some(),
            "InstanceId can't be null.",
        )?;
        self.validate_lengths()?;
        if self.epoch != JOINING_EPOCH {
            return require(
                self.topology.is_none(),
                "Topology can only be provided when (re-)joining.",
            );
        }
        require(
            self.rebalance_timeout_ms != -1,
            "RebalanceTimeoutMs must be provided in first request.",
        )?;
        require(
            self.owned.as_ref().is_some_and(Vec::is_empty),
            "The task lists must be empty when (re-)joining.",
        )?;
        match &self.topology {
            Some(topology) => {
                validate_size(topology)?;
                validate_topology(topology).map_err(StreamsError::InvalidTopology)
            }
            None => require(false, "Topology must be non-null when (re-)joining."),
        }
    }

    fn validate_lengths(&self) -> Result<(), StreamsError> {
        let optional = [&self.instance, &self.rack, &self.process]
            .into_iter()
            .flatten();
        let host = self.endpoint.iter().map(|endpoint| &endpoint.host);
        let texts = optional
            .chain(host)
            .chain([&self.group, &self.member, &self.client_id]);
        let tags = self.tags.iter().flatten();
        let tags = tags.map(|(key, value)| 1 + key.len() + value.len()).sum();
        if texts
            .map(String::len)
            .chain([tags])
            .all(|bytes| bytes <= GROUP_TEXT_BYTES_MAX)
        {
            return Ok(());
        }
        Err(StreamsError::InvalidRequest(format!(
            "An ID, the endpoint or the client tags exceed {GROUP_TEXT_BYTES_MAX} bytes."
        )))
    }
}

fn validate_size(topology: &Topology) -> Result<(), StreamsError> {
    let sizes = [
        (
            topology.subtopologies.len(),
            "subtopologies",
            STREAMS_SUBTOPOLOGIES_MAX,
        ),
        (
            encode_topology(topology).len(),
            "bytes",
            STREAMS_TOPOLOGY_BYTES_MAX,
        ),
    ];
    let excess = sizes.into_iter().find(|(size, _, max)| size > max);
    excess.map_or(Ok(()), |(size, unit, max)| {
        Err(StreamsError::TooLarge(size, unit, max))
    })
}

fn validate_topology(topology: &Topology) -> Result<(), String> {
    if topology.epoch < 0 {
        return Err(format!(
            "The topology epoch must not be negative, but is {}.",
            topology.epoch
        ));
    }
    for (id, subtopology) in &topology.subtopologies {
        if id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
            return Err(format!(
                "A subtopology ID exceeds {SUBTOPOLOGY_ID_BYTES_MAX} bytes."
            ));
        }
        // Copartition groups index the lists with 16 bits.
        if !(1..=i16::MAX as usize).contains(&subtopology.inputs().count()) {
            return Err(format!(
                "Subtopology {id} must have 1 to {} source topics.",
                i16::MAX
            ));
        }
        for (name, topic) in subtopology.internal_topics() {
            let is_changelog = subtopology.changelog_topics.contains_key(name);
            if topic.partitions < 0 || (is_changelog && topic.partitions != 0) {
                return Err(format!(
                    "Internal topic {name} must not have a partition count of {}.",
                    topic.partitions
                ));
            }
            let mut texts = topic.configs.iter().flat_map(|(key, value)| [key, value]);
            if texts.any(|text| text.len() > GROUP_TEXT_BYTES_MAX) {
                return Err(format!(
                    "A config of internal topic {name} exceeds {GROUP_TEXT_BYTES_MAX} bytes."
                ));
            }
        }
    }
    repartition_counts(topology, &|_| Some(1)).map(drop)
}
