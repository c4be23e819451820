//! Divides the byte limit of a fetch among its partitions, in request order.
//!
//! Kafka reads partitions sequentially, each limited to the bytes that the earlier ones left. Here a *round* covers as many partitions as
//! fit even if each returns its maximum. These can be read in parallel, with the same result as sequential reads.

use millrace_storage::log::read::ReadEstimate;

/// A partition with records for the fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadCandidate {
    /// The partition's position in the request.
    pub position: usize,
    /// The partition's own limit.
    pub max_bytes: usize,
    pub readable: ReadEstimate,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct ReadRound {
    /// The most bytes that each of the leading candidates may return; 0 if it is skipped.
    pub grants: Vec<usize>,
    /// The next batch does not fit into the response, so no round follows.
    pub is_full: bool,
}

impl ReadRound {
    pub fn bytes(&self) -> usize {
        self.grants.iter().sum()
    }
}

/// Plans the next reads, given that the response has room for `left` more bytes. The first batch of an empty response may exceed every
/// limit.
pub(super) fn round(
    candidates: &[ReadCandidate],
    mut left: usize,
    mut is_empty: bool,
) -> ReadRound {
    let (limit, may_exceed) = (left, is_empty);
    let mut round = ReadRound::default();
    let mut has_reads = false;
    for candidate in candidates {
        let first_batch = candidate.readable.first_batch_bytes;
        let mut wanted_bytes = candidate.readable.read_bytes.min(candidate.max_bytes);
        if is_empty || first_batch <= candidate.max_bytes {
            wanted_bytes = wanted_bytes.max(first_batch);
        } else {
            round.grants.push(0);
            continue;
        }
        if wanted_bytes > left {
            // If this round has other reads, defer the partition to the next one: they may return less than their grants.
            if !has_reads {
                round.is_full = !is_empty && first_batch > left;
                round
                    .grants
                    .extend((!round.is_full).then_some(left.max(first_batch)));
            }
            break;
        }
        round.grants.push(wanted_bytes);
        left -= wanted_bytes;
        (is_empty, has_reads) = (false, true);
    }
    debug_assert!(
        candidates.is_empty() || round.is_full || !round.grants.is_empty(),
        "a round of {} candidates makes no progress",
        candidates.len()
    );
    debug_assert!(
        round.bytes() <= limit || (may_exceed && round.grants.last() == Some(&round.bytes())),
        "{round:?} exceeds the limit of {limit} bytes"
    );
    round
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each candidate is `(max_bytes, readable bytes, size of the first batch)`.
    fn check(
        candidates: &[(usize, usize, usize)],
        left: usize,
        is_empty: bool,
    ) -> (Vec<usize>, bool) {
        let candidate =
            |&(max_bytes, bytes, first_batch_bytes): &(usize, usize, usize)| ReadCandidate {
                position: 0,
                max_bytes,
                readable: ReadEstimate {
                    bytes,
                    read_bytes: bytes,
                    first_batch_bytes,
                    is_in_memory: true,
                },
            };
        let candidates: Vec<_> = candidates.iter().map(candidate).collect();
        let round = round(&candidates, left, is_empty);
        (round.grants, round.is_full)
    }

    #[test]
    fn round_ends_before_partition_that_may_not_fit() {
        let backlog = [(40, 500, 10); 4];
        assert_eq!(check(&backlog, 100, true), (vec![40, 40], false));
        assert_eq!(check(&backlog, 20, false), (vec![20], false));
        assert_eq!(check(&backlog, 9, false), (vec![], true));
        assert_eq!(check(&[(40, 7, 7); 3], 100, true), (vec![7, 7, 7], false));
    }

    #[test]
    fn only_first_batch_may_exceed_max_bytes() {
        let large = [(40, 500, 70), (40, 500, 70), (40, 20, 20)];
        assert_eq!(check(&large, 100, true), (vec![70, 0, 20], false));
        assert_eq!(check(&large, 100, false), (vec![0, 0, 20], false));
        assert_eq!(check(&large, 0, true), (vec![70], false));
    }
}
