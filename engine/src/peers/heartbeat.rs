//! The payload of a heartbeat frame.

use bytes::{Buf, BufMut};
use millrace_meta::controller::NodeStatus;
use millrace_meta::fitness::{DiskFault, FitnessReport};
use millrace_meta::unreplicated::Unreplicated;
use millrace_types::node_id::NodeId;
use std::io;

/// The wall clock, the flags and the number of lagging nodes.
const FIXED_BYTES: usize = 8 + 1 + 4;
/// The flag for a fitness report after the lagging nodes.
const HAS_FITNESS: u8 = 8;
const AWAITS_STOP_PERMIT: u8 = 16;
/// The flags of a fitness report. The value 2 is reserved: release 0.3.0 sets it, along with [`HAS_LOAD`].
const HAS_CONTROLLER: u8 = 1;
/// The lost segments and the slow links follow the silent nodes.
const HAS_LINKS: u8 = 4;
/// The loads and the hung shards come next.
const HAS_LOAD: u8 = 8;
/// The filter of unreplicated records comes last.
const HAS_UNREPLICATED: u8 = 16;
/// By their codes.
const DISK_FAULTS: [Option<DiskFault>; 3] = [None, Some(DiskFault::Slow), Some(DiskFault::Stalled)];

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub wall_ms: i64,
    pub status: NodeStatus,
    /// The node has received SIGTERM, and serves until that is safe.
    pub awaits_stop_permit: bool,
    /// `None` during startup.
    pub fitness: Option<FitnessReport>,
}

fn encode_fitness(report: &FitnessReport, out: &mut Vec<u8>) {
    let has_links = report.lost_segments > 0 || !report.slow_links.is_empty();
    let load = [report.network_load_kib, report.disk_load_kib];
    let has_load = load != [0; 2] || !report.hung_shards.is_empty();
    let unreplicated = report.unreplicated.as_bytes();
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    out.put_u8(
        flag(report.has_controller, HAS_CONTROLLER)
            | flag(has_load, HAS_LOAD)
            | flag(unreplicated.is_some(), HAS_UNREPLICATED)
            | flag(has_links, HAS_LINKS),
    );
    out.put_u32_le(report.flush_ms);
    out.put_u32_le(report.shard_faults.len() as u32);
    for fault in &report.shard_faults {
        let code = DISK_FAULTS.iter().position(|known| known == fault);
        out.put_u8(code.expect("every fault has a code") as u8);
    }
    encode_nodes(&report.silent, out);
    if has_links {
        out.put_u32_le(report.lost_segments);
        encode_nodes(&report.slow_links, out);
    }
    if has_load {
        load.into_iter().for_each(|field| out.put_u32_le(field));
        encode_ids(report.hung_shards.iter().copied(), out);
    }
    if let Some(filter) = unreplicated {
        out.put_slice(filter);
    }
}

fn encode_ids(ids: impl ExactSizeIterator<Item = i32>, out: &mut Vec<u8>) {
    out.put_u32_le(ids.len() as u32);
    for id in ids {
        out.put_i32_le(id);
    }
}

fn decode_ids(body: &mut &[u8]) -> Option<Vec<i32>> {
    (0..body.try_get_u32_le().ok()?)
        .map(|_| body.try_get_i32_le().ok())
        .collect()
}

fn encode_nodes(nodes: &[NodeId], out: &mut Vec<u8>) {
    encode_ids(nodes.iter().map(|node| node.0), out);
}

fn decode_nodes(body: &mut &[u8]) -> Option<Vec<NodeId>> {
    Some(decode_ids(body)?.into_iter().map(NodeId).collect())
}

fn decode_fitness(mut body: &[u8]) -> Option<FitnessReport> {
    let flags = body.try_get_u8().ok()?;
    let mut report = FitnessReport {
        has_controller: flags & HAS_CONTROLLER != 0,
        flush_ms: body.try_get_u32_le().ok()?,
        ..FitnessReport::default()
    };
    for _ in 0..body.try_get_u32_le().ok()? {
        // Ignore unknown fault codes.
        let fault = DISK_FAULTS.get(usize::from(body.try_get_u8().ok()?));
        report.shard_faults.push(fault.copied().flatten());
    }
    report.silent = decode_nodes(&mut body)?;
    if flags & HAS_LINKS != 0 {
        report.lost_segments = body.try_get_u32_le().ok()?;
        report.slow_links = decode_nodes(&mut body)?;
    }
    if flags & HAS_LOAD != 0 {
        report.network_load_kib = body.try_get_u32_le().ok()?;
        report.disk_load_kib = body.try_get_u32_le().ok()?;
        report.hung_shards = decode_ids(&mut body)?;
    }
    if flags & HAS_UNREPLICATED != 0 {
        report.unreplicated = Unreplicated::from_bytes(body.first_chunk()?);
    }
    Some(report)
}

impl Heartbeat {
    /// Pads the fields to `bytes_min`. Ends with a CRC, because a frame's checksum does not cover its payload.
    pub fn encode(&self, bytes_min: usize) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_i64_le(self.wall_ms);
        let NodeStatus {
            is_returning,
            is_stopping,
            wants_fencing,
            ..
        } = self.status;
        out.put_u8(
            u8::from(is_returning)
                | u8::from(is_stopping) << 1
                | u8::from(wants_fencing) << 2
                | if self.awaits_stop_permit {
                    AWAITS_STOP_PERMIT
                } else {
                    0
                }
                | self.fitness.as_ref().map_or(0, |_| HAS_FITNESS),
        );
        out.put_u32_le(self.status.lagging.len() as u32);
        for node in &self.status.lagging {
            out.put_i32_le(node.0);
        }
        if let Some(report) = &self.fitness {
            encode_fitness(report, &mut out);
        }
        // Unlike `resize`, this is fast in unoptimized simulation runs too.
        out.append(&mut vec![0; bytes_min.saturating_sub(out.len())]);
        out.put_u32_le(crc32fast::hash(&out));
        out
    }

    /// Ignores fields that a later release adds before the CRC.
    ///
    /// # Errors
    /// The payload is corrupt.
    pub fn decode(payload: &[u8]) -> io::Result<Heartbeat> {
        let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "corrupt heartbeat");
        let (mut body, crc) = payload.split_last_chunk().ok_or_else(corrupt)?;
        if body.len() < FIXED_BYTES || crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return Err(corrupt());
        }
        let (wall_ms, flags, count) = (body.get_i64_le(), body.get_u8(), body.get_u32_le());
        if body.len() / 4 < count as usize {
            return Err(corrupt());
        }
        let status = NodeStatus {
            is_returning: flags & 1 != 0,
            is_stopping: flags & 2 != 0,
            wants_fencing: flags & 4 != 0,
            lagging: (0..count).map(|_| NodeId(body.get_i32_le())).collect(),
        };
        let fitness = match flags & HAS_FITNESS {
            0 => None,
            _ => Some(decode_fitness(body).ok_or_else(corrupt)?),
        };
        Ok(Heartbeat {
            wall_ms,
            status,
            awaits_stop_permit: flags & AWAITS_STOP_PERMIT != 0,
            fitness,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_round_trips_and_corruption_is_detected() {
        let heartbeat = Heartbeat {
            wall_ms: 1_700_000_000_000,
            status: NodeStatus {
                is_returning: true,
                is_stopping: true,
                wants_fencing: true,
                lagging: [2, 7].map(NodeId).into(),
            },
            awaits_stop_permit: true,
            fitness: Some(FitnessReport {
                has_controller: true,
                flush_ms: 700,
                shard_faults: DISK_FAULTS.to_vec(),
                silent: vec![NodeId(3), NodeId(9)],
                network_load_kib: 40_000,
                disk_load_kib: 70_000,
                hung_shards: vec![2],
                unreplicated: Unreplicated::from_bytes(&[5; _]),
                lost_segments: 5,
                slow_links: vec![NodeId(4)],
            }),
        };
        let starting = Heartbeat {
            awaits_stop_permit: false,
            fitness: None,
            ..heartbeat.clone()
        };
        assert_eq!(Heartbeat::decode(&starting.encode(100)).unwrap(), starting);
        let bytes = heartbeat.encode(100);
        assert_eq!(Heartbeat::decode(&bytes).unwrap(), heartbeat);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(Heartbeat::decode(&flipped).is_err(), "byte {at}");
            assert!(Heartbeat::decode(&bytes[..at]).is_err());
        }
    }
}
