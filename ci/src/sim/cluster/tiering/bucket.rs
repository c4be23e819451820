//! Reads the objects of a bucket without the engine's read path.

use crate::sim::cluster::nodes::Cluster;
use crate::sim::objects::Objects;
use bytes::Bytes;
use millrace_records::BatchHeader;
use millrace_tier::codec;
use millrace_tier::extent::ExtentIndex;
use millrace_tier::manifest::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub const IS_MISSING: &str = "is missing";

/// By base offset.
pub type Batches = BTreeMap<i64, Bytes>;

/// # Panics
/// A batch is corrupt, or does not follow the one before.
pub fn batches(mut records: Bytes) -> Batches {
    let (mut found, mut next) = (Batches::new(), None);
    while !records.is_empty() {
        let header = BatchHeader::parse(&records).expect("a complete batch");
        let batch = records.split_to(header.size);
        assert!(header.crc_matches(&batch), "a batch is corrupt");
        let expected = next.replace(header.next_offset());
        assert!(
            expected.is_none_or(|offset| offset == header.base_offset),
            "a batch is skipped"
        );
        found.insert(header.base_offset.0, batch);
    }
    found
}

pub fn offsets(batches: &Batches) -> Option<Range<i64>> {
    let last = BatchHeader::parse(batches.last_key_value()?.1).ok()?;
    Some(*batches.first_key_value()?.0..last.next_offset().0)
}

/// The directory of each partition. Empty until the topic is tiered and has a manifest, and while no node runs.
pub fn directories(cluster: &Cluster, topic: &str) -> Vec<String> {
    let found = || {
        let image = cluster
            .images()
            .into_iter()
            .max_by_key(|image| image.version)?;
        let topic = image
            .topic(topic)
            .filter(|topic| topic.config.remote_storage_enable)?;
        let prefix = format!("topics/{:032x}", u128::from_be_bytes(topic.id.0));
        let tier = cluster.tier.as_ref()?.ledger().newest_tier(&prefix)?;
        Some(
            (0..topic.partitions.len())
                .map(|index| format!("{tier}/{index}"))
                .collect(),
        )
    };
    found().unwrap_or_default()
}

pub fn object<'a>(objects: &'a Objects, key: &str) -> Result<&'a Bytes, String> {
    objects
        .get(key)
        .ok_or_else(|| format!("{key} {IS_MISSING}"))
}

#[derive(Clone)]
pub struct Extent {
    pub end: i64,
    pub keys: BTreeSet<String>,
    pub batches: Batches,
}

impl Extent {
    pub fn read(objects: &Objects, directory: &str, entry: &Entry) -> Result<Extent, String> {
        let key = format!("{directory}/{}.index", entry.name);
        let index: ExtentIndex =
            codec::decode(&key, object(objects, &key)?).map_err(|error| error.to_string())?;
        let (mut keys, mut records) = (BTreeSet::from([key]), Vec::new());
        for block in index.blocks {
            let key = format!("{directory}/{}.{}", entry.name, block.part);
            records.extend_from_slice(
                &object(objects, &key)?[block.position as usize..][..block.bytes as usize],
            );
            keys.insert(key);
        }
        let batches = batches(records.into());
        match offsets(&batches) {
            Some(found) if found.start <= entry.base.0 && found.end == entry.end.0 => Ok(Extent {
                end: found.end,
                keys,
                batches,
            }),
            found => Err(format!("{entry:?} has the offsets {found:?}")),
        }
    }
}
