//! Publishes metadata images to the shards and their services.
//!
//! Every shard receives every image in order. Before the command that produced an image completes, shard 0 has applied the image and queued
//! it for the other shards.

use crate::services::elections::log_data_loss;
use crate::services::partitions::warn_of_batch_limits;
use crate::shard::Shard;
use millrace_coord as coord;
use millrace_meta::delta::ImageDelta;
use millrace_meta::{Image, MetaHandle};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// Sends every new image to every shard.
pub fn publish_to_shards(shard: &Rc<Shard>, meta: &MetaHandle) {
    let first = Rc::downgrade(shard);
    meta.subscribe(move |image| {
        let Some(first) = first.upgrade() else { return };
        apply(&first, image.clone());
        for other in 1..first.shards {
            let image = image.clone();
            let _stopping = first
                .calls
                .hub()
                .send(other, Box::new(move |shard| apply(shard, image)));
        }
    });
}

/// Whether the leader epoch has changed for a partition of `topic` that exists in both images.
fn has_new_leaders(before: &Image, now: &Image, topic: &str) -> bool {
    let (Some(before), Some(now)) = (before.topic(topic), now.topic(topic)) else {
        return false;
    };
    let mut both = before.partitions.iter().zip(now.partitions.iter());
    !Arc::ptr_eq(before, now) && both.any(|(old, new)| old.leader_epoch != new.leader_epoch)
}

/// Applies a newer image to a shard: updates settings and roles, and removes deleted topics.
pub fn apply(shard: &Rc<Shard>, image: Arc<Image>) {
    let Some(before) = shard.replace_image(&image) else {
        return;
    };
    let delta = ImageDelta::between(&before, &image);
    shard.partitions().apply_image(&delta);
    shard.tiering().apply_image(&before, &delta);
    shard.mirroring().apply_image(&before, &delta);
    shard.partitions().update_write_through();
    shard.replication().apply_image(&delta);
    shard.spares().apply_image(&delta);
    shard.remote().roles_changed();
    shard.shares().roles_changed();
    if has_new_leaders(&before, &image, coord::GROUP_TOPIC) {
        shard.groups().leaders_changed();
    }
    if has_new_leaders(&before, &image, coord::txn::TXN_TOPIC) {
        shard.transactions().leaders_changed();
    }
    if has_new_leaders(&before, &image, coord::share::SHARE_TOPIC) {
        shard.shares().leaders_changed();
    }
    let deleted = delta.deleted.iter();
    let deleted: BTreeSet<String> = deleted.map(|topic| topic.name.to_string()).collect();
    if shard.index == 0 {
        // A restore begins leader epochs that look like unclean elections.
        if before.tiers.owner == image.tiers.owner && !image.tiers.is_restoring {
            log_data_loss(&delta, &image);
            shard.monitoring().count_elections(&delta);
        }
        warn_of_batch_limits(shard, Some(&before), &image);
        deleted
            .iter()
            .for_each(|name| tracing::info!("deleted topic {name} and its records"));
    }
    if !deleted.is_empty() {
        shard.groups().wake();
        shard.transactions().wake();
        shard.shares().wake();
        shard.shares().on_topics_deleted();
        shard.groups().on_topics_deleted(deleted);
    }
}
