//! Adds current leaders and their endpoints to share responses, for requests that reached the wrong node (KIP-951).

use crate::handlers::common::leaders::{Leader, Leaders};
use crate::service::Service;
use millrace_types::TopicId;
use millrace_wire::ErrorCode;
use millrace_wire::share_fetch::{ShareLeader, ShareNodeEndpoint};
use uuid::Uuid;

/// Fills in the current leader of each partition, and returns the leaders' endpoints.
pub(super) fn fill_leaders<'a>(
    service: &Service,
    moved: impl Iterator<Item = (Uuid, i32, &'a mut ShareLeader)>,
) -> Vec<ShareNodeEndpoint> {
    let mut moved = moved.peekable();
    if moved.peek().is_none() {
        return Vec::new();
    }
    let image = service.engine.image();
    let mut leaders = Leaders::new(service.advertised(&image));
    for (topic, index, place) in moved {
        let topic = image.topic_by_id(TopicId(*topic.as_bytes()));
        let leader = topic.and_then(|topic| leaders.for_error(NOT_LEADER, topic, index));
        if let Some(Leader { id, epoch }) = leader {
            (place.leader_id, place.leader_epoch) = (id, epoch);
        }
    }
    let endpoints = leaders.endpoints().into_iter();
    let endpoints = endpoints.map(|endpoint| ShareNodeEndpoint {
        node_id: endpoint.id,
        host: endpoint.host,
        port: endpoint.port,
        rack: endpoint.rack,
    });
    endpoints.collect()
}

const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// Whether one of these codes tells a client to look for another leader.
pub(super) fn has_leader_moved(codes: &[i16]) -> bool {
    codes.contains(&NOT_LEADER.code())
}
