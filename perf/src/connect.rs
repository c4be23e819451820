//! Assigns partitions to the connections of a workload, and opens those of one load thread.

use crate::client::Leaders;
use crate::consumer::{Consumer, Position, SampledPartitions};
use crate::error::PerfError;
use crate::link;
use crate::producer::Producer;
use crate::run::{ConsumerConfig, ProducerConfig, Workload};
use crate::template::{self, BuiltBatch, FetchLimits, FetchTemplate, Template};
use std::rc::Rc;

const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// Where a run's connections go, and what they send.
pub(crate) struct Targets {
    pub leaders: Leaders,
    pub batch: Option<BuiltBatch>,
    pub positions: Vec<Position>,
    pub backfill: Option<(Leaders, Vec<Position>)>,
}

/// The connections of one load thread.
#[derive(Default)]
pub(crate) struct Connected {
    pub producers: Vec<Producer>,
    /// Readers of what is produced, or of what was there where nothing is.
    pub consumers: Vec<Consumer>,
    /// Readers of what was there, beside the others: from the window's beginning on. When all is read, the window ends.
    pub backfill: Vec<Consumer>,
}

/// Deals the connections round-robin, producers first, and opens those of `thread`.
pub(crate) fn connect(
    workload: &Workload,
    targets: &Targets,
    thread: usize,
    threads: usize,
) -> Result<Connected, PerfError> {
    let mut owners = (0..threads).cycle();
    let is_own = &mut || owners.next() == Some(thread);
    let (topic, leaders) = (&workload.topic, &targets.leaders);
    let mut own = Connected::default();
    if let (Some(producing), Some(batch)) = (&workload.producing, &targets.batch) {
        own.producers = connect_producers(topic, producing, batch, leaders, is_own)?;
    }
    if let Some(consuming) = &workload.consuming {
        own.consumers = connect_consumers(topic, consuming, &targets.positions, leaders, is_own)?;
    }
    if let (Some(backfill), Some((leaders, positions))) = (&workload.backfill, &targets.backfill) {
        own.backfill = connect_consumers(
            &backfill.topic,
            &backfill.consuming,
            positions,
            leaders,
            is_own,
        )?;
    }
    Ok(own)
}

fn connect_producers(
    topic: &str,
    producing: &ProducerConfig,
    batch: &BuiltBatch,
    leaders: &Leaders,
    is_own: &mut impl FnMut() -> bool,
) -> Result<Vec<Producer>, PerfError> {
    let mut producers = Vec::new();
    for (node, partitions) in leaders {
        let in_requests = |partitions: &[i32]| -> Result<Vec<Rc<Template>>, PerfError> {
            let requests = partitions.chunks(producing.partitions_per_request);
            let template = |partitions| {
                Template::produce(topic, partitions, batch, producing.acks, PRODUCE_TIMEOUT_MS)
            };
            requests.map(|own| template(own).map(Rc::new)).collect()
        };
        let own: Vec<(Rc<[Rc<Template>]>, usize)> = if producing.spread {
            let orders = (0..producing.connections.min(ORDERS_MAX)).map(|order| {
                let mut partitions = partitions.clone();
                template::shuffle(&mut partitions, order as u64);
                in_requests(&partitions).map(Rc::from)
            });
            let orders: Vec<Rc<[Rc<Template>]>> = orders.collect::<Result<_, _>>()?;
            spread_over(&orders, producing.connections)
        } else {
            let shared = shares(&in_requests(partitions)?, producing.connections);
            shared.into_iter().map(|own| (Rc::from(own), 0)).collect()
        };
        for (templates, first) in own.into_iter().filter(|_| is_own()) {
            let stream = link::connect(node)?;
            producers.push(Producer::new(
                stream,
                node.address,
                templates,
                first,
                producing.in_flight,
                producing.acks != 0,
            ));
        }
    }
    Ok(producers)
}

/// Different orders in which connections that write to every partition do so. More would only take memory.
const ORDERS_MAX: usize = 4;

/// For each connection an order and where in it to begin, far from where the others of that order do.
fn spread_over(
    orders: &[Rc<[Rc<Template>]>],
    connections: usize,
) -> Vec<(Rc<[Rc<Template>]>, usize)> {
    let one = |connection: usize| {
        let templates = Rc::clone(&orders[connection % orders.len()]);
        let first = connection * templates.len() / connections;
        (templates, first)
    };
    (0..connections).map(one).collect()
}

fn connect_consumers(
    topic: &str,
    consuming: &ConsumerConfig,
    positions: &[Position],
    leaders: &Leaders,
    is_own: &mut impl FnMut() -> bool,
) -> Result<Vec<Consumer>, PerfError> {
    let wishes = FetchLimits {
        max_wait_ms: consuming.max_wait_ms,
        max_bytes: i32::try_from(consuming.max_bytes).unwrap_or(i32::MAX),
        partition_max_bytes: i32::try_from(consuming.partition_max_bytes).unwrap_or(i32::MAX),
    };
    let mut consumers = Vec::new();
    let connect = |own| -> Result<(), PerfError> {
        for (node, partitions) in leaders {
            let connections = consuming.connections.min(partitions.len());
            for share in shares(partitions, connections)
                .into_iter()
                .filter(|_| is_own())
            {
                let find = |partition: &i32| {
                    let mut all = positions.iter();
                    all.find(|p| p.partition == *partition).copied()
                };
                let own_positions: Vec<Position> = share.iter().filter_map(find).collect();
                assert_eq!(
                    own_positions.len(),
                    share.len(),
                    "every partition has a position"
                );
                let template = FetchTemplate::new(topic, &share, wishes)?;
                consumers.push(Consumer::new(
                    link::connect(node)?,
                    node.address,
                    template,
                    own_positions,
                    consuming.max_bytes,
                    consuming.check_crc,
                    SampledPartitions {
                        own,
                        readers: consuming.readers,
                    },
                ));
            }
        }
        Ok(())
    };
    (0..consuming.readers).try_for_each(connect)?;
    Ok(consumers)
}

/// Deals `items` to `hands`; where there are more hands than items, several hold the same.
fn shares<T: Clone>(items: &[T], hands: usize) -> Vec<Vec<T>> {
    assert!(!items.is_empty());
    (0..hands)
        .map(|hand| {
            let own: Vec<T> = items.iter().skip(hand).step_by(hands).cloned().collect();
            if own.is_empty() {
                vec![items[hand % items.len()].clone()]
            } else {
                own
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_dealt_once_and_nobody_goes_empty() {
        assert_eq!(shares(&[1, 2, 3, 4, 5], 2), [vec![1, 3, 5], vec![2, 4]]);
        assert_eq!(
            shares(&[1, 2], 5),
            [vec![1], vec![2], vec![1], vec![2], vec![1]]
        );
    }
}
