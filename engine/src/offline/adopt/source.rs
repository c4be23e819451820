//! Parses the checkpoint and producer snapshot files of a Kafka log directory. Safe on arbitrary input: counts are checked against its
//! length.

use hashbrown::HashMap;
use millrace_records::crc32c;
use millrace_storage::log::producers::StoredBatch;
use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};

/// Offsets by topic and partition, as in `log-start-offset-checkpoint`.
pub type Offsets = HashMap<(String, i32), Offset>;

/// The content of a log directory's `meta.properties`.
#[derive(Debug, Default)]
pub struct Identity {
    pub cluster: Option<String>,
    pub node: Option<i32>,
    /// False if the cluster's metadata is in ZooKeeper, `None` if the file does not say.
    pub is_kraft: Option<bool>,
}

pub fn identity(bytes: &[u8]) -> Result<Identity, String> {
    let mut identity = Identity::default();
    for (key, value) in String::from_utf8_lossy(bytes)
        .lines()
        .filter_map(|line| line.split_once('='))
    {
        match (key.trim(), value.trim()) {
            ("cluster.id", id) => identity.cluster = Some(id.to_string()),
            ("node.id" | "broker.id", id) => {
                identity.node = Some(id.parse().map_err(|_| format!("invalid node ID `{id}`"))?)
            }
            ("version", version) => identity.is_kraft = Some(version != "0"),
            _ => {}
        }
    }
    Ok(identity)
}

/// The lines after version and count in one of Kafka's checkpoint files.
fn checkpoint_lines(bytes: &[u8]) -> Result<Vec<&str>, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "not valid UTF-8".to_string())?;
    let mut lines = text.lines();
    match lines.next().map(str::trim) {
        Some("0") => {}
        Some(other) => return Err(format!("unsupported version `{other}`, expected 0")),
        None => return Err("the file is empty".to_string()),
    }
    let count: usize = lines
        .next()
        .and_then(|l| l.trim().parse().ok())
        .ok_or("the entry count is missing or invalid")?;
    let rest: Vec<&str> = lines.filter(|l| !l.trim().is_empty()).collect();
    if rest.len() != count {
        return Err(format!("expected {count} entries, found {}", rest.len()));
    }
    Ok(rest)
}

/// Parses lines of topic, partition and offset.
pub fn offsets(bytes: &[u8]) -> Result<Offsets, String> {
    let mut out = Offsets::new();
    for line in checkpoint_lines(bytes)? {
        let mut fields = line.split_whitespace();
        let parsed = (|| {
            let topic = fields.next()?.to_string();
            let partition = fields.next()?.parse().ok()?;
            let offset: Offset = fields.next()?.parse().ok()?;
            Some(((topic, partition), offset))
        })();
        let (key, offset) = parsed.ok_or_else(|| format!("malformed line `{line}`"))?;
        out.insert(key, offset);
    }
    Ok(out)
}

/// Parses `cleaner-offset-checkpoint`. Kafka creates it empty and writes it when a log is first compacted. Treating a
/// corrupt, empty file as such is safe, because gaps are then rejected.
pub fn cleaner_offsets(bytes: &[u8]) -> Result<Offsets, String> {
    if bytes.is_empty() {
        return Ok(Offsets::new());
    }
    offsets(bytes)
}

/// The newest epoch in a `leader-epoch-checkpoint`, which may have no records; `None` without any.
pub fn latest_epoch(bytes: &[u8]) -> Result<Option<LeaderEpoch>, String> {
    // Kafka creates the file empty, and a follower first writes it with its first record.
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut latest = None;
    for line in checkpoint_lines(bytes)? {
        let epoch = line.split_whitespace().next().and_then(|e| e.parse().ok());
        let epoch = epoch.ok_or_else(|| format!("malformed line `{line}`"))?;
        latest = latest.max(Some(LeaderEpoch(epoch)));
    }
    Ok(latest)
}

/// The start offset of the first epoch in the same file.
pub(super) fn first_epoch_start(bytes: &[u8]) -> Result<Option<Offset>, String> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let start = |line: &str| {
        let offset = line
            .split_whitespace()
            .nth(1)
            .and_then(|offset| offset.parse().ok());
        offset.ok_or_else(|| format!("malformed line `{line}`"))
    };
    checkpoint_lines(bytes)?
        .into_iter()
        .next()
        .map(start)
        .transpose()
}

const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_HEADER_BYTES: usize = 10;
const SNAPSHOT_ENTRY_BYTES: usize = 46;

/// The last batch of each producer in a `.snapshot` file. Producers without a batch are left out.
pub fn producers(bytes: &[u8]) -> Result<Vec<(i64, StoredBatch)>, String> {
    let head = bytes
        .first_chunk::<SNAPSHOT_HEADER_BYTES>()
        .ok_or("unexpected end of file")?;
    if i16::from_be_bytes([head[0], head[1]]) != SNAPSHOT_VERSION {
        return Err("unsupported version, expected 1".to_string());
    }
    if crc32c(&bytes[6..]) != u32::from_be_bytes([head[2], head[3], head[4], head[5]]) {
        return Err("checksum does not match".to_string());
    }
    let count = u32::from_be_bytes([head[6], head[7], head[8], head[9]]) as usize;
    let entries = &bytes[SNAPSHOT_HEADER_BYTES..];
    if entries.len() / SNAPSHOT_ENTRY_BYTES != count
        || !entries.len().is_multiple_of(SNAPSHOT_ENTRY_BYTES)
    {
        return Err(format!(
            "the file size does not match its count of {count} producers"
        ));
    }
    let (entries, _) = entries.as_chunks::<SNAPSHOT_ENTRY_BYTES>();
    Ok(entries.iter().filter_map(|bytes| entry(bytes)).collect())
}

fn entry(bytes: &[u8]) -> Option<(i64, StoredBatch)> {
    let i32_at = |at: usize| i32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    let i64_at = |at: usize| i64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    let (last_sequence, last_offset) = (i32_at(10), i64_at(14));
    let (delta, timestamp_ms) = (i32_at(22), i64_at(26));
    if last_sequence < 0 || last_offset < 0 || delta < 0 || i64::from(delta) > last_offset {
        return None; // only a transaction marker, or nothing
    }
    // Sequences wrap around to 0.
    let first_sequence = match last_sequence - delta {
        first if first >= 0 => first,
        wrapped => wrapped.wrapping_add(i32::MAX).wrapping_add(1),
    };
    let batch = StoredBatch {
        epoch: ProducerEpoch(i16::from_be_bytes([bytes[8], bytes[9]])),
        first_sequence,
        last_sequence,
        base_offset: Offset(last_offset - i64::from(delta)),
        last_offset: Offset(last_offset),
        timestamp_ms,
    };
    Some((i64_at(0), batch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_are_parsed_and_corrupt_ones_rejected() {
        let offsets = offsets(b"0\n2\nt 0 5\nother-topic 12 0\n").unwrap();
        assert_eq!(offsets[&("other-topic".to_string(), 12)], Offset::ZERO);
        assert_eq!(offsets[&("t".to_string(), 0)], Offset(5));
        assert_eq!(
            latest_epoch(b"0\n2\n0 0\n7 100\n"),
            Ok(Some(LeaderEpoch(7)))
        );
        assert_eq!(latest_epoch(b"0\n0\n"), Ok(None));
        for bad in [
            "",
            "1\n0\n",
            "0\n",
            "0\n1\n",
            "0\n1\nx y\n",
            "0\n9\n0 0\n",
            "0\n-1\n",
        ] {
            assert_eq!(
                latest_epoch(bad.as_bytes()).is_ok(),
                bad.is_empty(),
                "{bad:?}"
            );
            assert!(super::offsets(bad.as_bytes()).is_err(), "{bad:?}");
            let cleaned = cleaner_offsets(bad.as_bytes());
            assert_eq!(cleaned.is_ok(), bad.is_empty(), "{bad:?}");
        }
    }

    fn snapshot(entries: &[(i64, i32, i64, i32)]) -> Vec<u8> {
        let mut body = (entries.len() as u32).to_be_bytes().to_vec();
        for (id, last_sequence, last_offset, delta) in entries {
            body.extend(id.to_be_bytes());
            body.extend(3i16.to_be_bytes());
            body.extend(last_sequence.to_be_bytes());
            body.extend(last_offset.to_be_bytes());
            body.extend(delta.to_be_bytes());
            body.extend(99i64.to_be_bytes());
            body.extend((-1i32).to_be_bytes());
            body.extend((-1i64).to_be_bytes());
        }
        let mut out = 1i16.to_be_bytes().to_vec();
        out.extend(crc32c(&body).to_be_bytes());
        out.extend(body);
        out
    }

    #[test]
    fn producer_snapshots_are_parsed_and_corruption_detected() {
        let bytes = snapshot(&[(5, 11, 40, 1), (6, -1, 41, 0), (7, 0, 50, 1)]);
        let found = producers(&bytes).unwrap();
        let batch = found[0].1;
        assert_eq!((found[0].0, batch.epoch), (5, ProducerEpoch(3)));
        assert_eq!((batch.first_sequence, batch.last_sequence), (10, 11));
        assert_eq!(
            (batch.base_offset, batch.last_offset),
            (Offset(39), Offset(40))
        );
        assert_eq!(found.len(), 2, "a producer without a batch is left out");
        assert_eq!(found[1].1.first_sequence, i32::MAX, "sequences wrap");
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x10;
            assert!(producers(&bad).is_err(), "byte {at}");
            assert!(producers(&bytes[..at]).is_err(), "cut at {at}");
        }
    }
}
