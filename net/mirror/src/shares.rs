//! Reads the start offsets of a source's share groups.

use crate::transport::Transport;
use crate::{check, omitted};
use millrace_engine::mirror::source::{ResourceError, ResourceResult, SharePosition, SourceError};
use millrace_types::Offset;
use millrace_wire::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribedShareOffsetsGroup, ShareOffsetsGroup,
};
use std::collections::BTreeMap;

type Positions = Vec<(String, i32, ResourceResult<SharePosition>)>;

/// The results are in the order of `groups`.
pub(crate) async fn positions(
    transport: &mut Transport,
    groups: &[String],
) -> Result<Vec<ResourceResult<Positions>>, SourceError> {
    // Kafka 4.0 has share groups, but cannot describe their offsets.
    if transport
        .version::<DescribeShareGroupOffsetsRequest>(i16::MAX)
        .is_err()
    {
        let unsupported = ResourceError::Other("no DescribeShareGroupOffsets".into());
        return Ok(vec![Err(unsupported); groups.len()]);
    }
    let all_topics = |name: &String| ShareOffsetsGroup {
        group_id: name.clone().into(),
        topics: None,
    };
    let request = DescribeShareGroupOffsetsRequest {
        groups: groups.iter().map(all_topics).collect(),
    };
    let found = transport.call(&request, i16::MAX).await?.groups;
    let mut by_name: BTreeMap<String, _> = found
        .into_iter()
        .map(|group| (group.group_id.to_string(), group))
        .collect();
    let positions = |name: &String| positions_of(by_name.remove(name).ok_or_else(omitted)?);
    Ok(groups.iter().map(positions).collect())
}

fn positions_of(group: DescribedShareOffsetsGroup) -> ResourceResult<Positions> {
    match check(group.error_code) {
        // The group was deleted after it had been listed.
        Ok(()) | Err(ResourceError::Unknown) => {}
        Err(error) => return Err(error),
    }
    let positions = group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |partition| {
            let position = check(partition.error_code).map(|()| SharePosition {
                start: (partition.start_offset >= 0).then_some(Offset(partition.start_offset)),
                lag: (partition.lag >= 0).then_some(partition.lag),
            });
            let name = topic.topic_name.to_string();
            (name, partition.partition_index, position)
        })
    });
    Ok(positions.collect())
}
