//! Serves a [`CaughtUpRequest`], which needs Describe on each topic.

use crate::authorizer::Authorizer;
use crate::handlers::common::rejection::Rejection;
use millrace_client_manage::caught_up::{Position, TAIL_OFFSETS_MAX};
use millrace_client_manage::requests::{CaughtUpRequest, POSITIONS_MAX};
use millrace_coord::txn::TXN_TOPIC;
use millrace_engine::api::{Broker, ForwardError, ReadRecords};
use millrace_meta::access::Operation;
use millrace_rt as rt;
use millrace_types::{Offset, PartitionId};
use millrace_wire::ErrorCode;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
const READ_BYTES_MAX: usize = 16 << 10;

pub(super) async fn serve(
    engine: &Broker,
    authorizer: &Authorizer,
    request: CaughtUpRequest,
) -> Result<Vec<Position>, Rejection> {
    if request.caught_up.len() > POSITIONS_MAX {
        return Err(Rejection::new(
            ErrorCode::InvalidRequest,
            format!("A request may have at most {POSITIONS_MAX} positions."),
        ));
    }
    let (image, mut found, deadline) = (engine.image(), Vec::new(), rt::now() + TIMEOUT);
    if image.topic(TXN_TOPIC).is_none() {
        return Ok(found);
    }
    for ((name, index), offset) in request.caught_up {
        let Some(topic) = image
            .topic(&name)
            .filter(|_| authorizer.topic(Operation::Describe, &name))
        else {
            continue;
        };
        let reading = is_caught_up(
            engine,
            PartitionId::new(topic.id, index),
            Offset(offset.max(0)),
        );
        match rt::timeout(deadline.since(rt::now()), Box::pin(reading)).await {
            Some(Ok(is_caught_up)) => found.extend(is_caught_up.then_some(((name, index), offset))),
            Some(Err(error)) => {
                tracing::debug!(topic = name, index, %error, "reporting a lag with its transaction markers")
            }
            None => break,
        }
    }
    Ok(found)
}

async fn is_caught_up(
    engine: &Broker,
    partition: PartitionId,
    committed: Offset,
) -> Result<bool, ForwardError> {
    let mut offset = committed;
    loop {
        let request = ReadRecords {
            partition,
            offset,
            records_max: 1,
            bytes_max: READ_BYTES_MAX,
            wait: Duration::ZERO,
        };
        let page = engine.forwarding.read(request).await?;
        if !page.records.is_empty()
            || page.next <= offset
            || page.high_watermark - committed.max(page.log_start) > TAIL_OFFSETS_MAX
        {
            return Ok(false);
        }
        if page.next >= page.high_watermark {
            return Ok(true);
        }
        offset = page.next;
    }
}
