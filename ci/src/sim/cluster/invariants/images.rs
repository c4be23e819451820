//! Checks that metadata images are equal at the same log index.

use crate::sim::invariants::{Check, Violation};
use millrace_meta::{Image, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Nodes that have applied the same changes have the same metadata.
#[derive(Default)]
pub struct Images(BTreeMap<u64, Vec<Arc<Topic>>>);

impl Images {
    pub fn on_images(&mut self, images: &[Arc<Image>]) -> Check {
        for image in images {
            let topics: Vec<Arc<Topic>> = image.topics().cloned().collect();
            let known = self
                .0
                .entry(image.version)
                .or_insert_with(|| topics.clone());
            let is_same = known.len() == topics.len()
                && known
                    .iter()
                    .zip(&topics)
                    .all(|(a, b)| a.partitions == b.partitions);
            if !is_same {
                let what = format!("at change {} on node {}", image.version, image.node_id);
                return Err(Violation::new("images are equal at an equal index", what));
            }
        }
        Ok(())
    }
}
