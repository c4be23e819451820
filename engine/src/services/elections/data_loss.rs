//! Logs the metadata changes that may lose acknowledged records.
//!
//! Every node derives the warning from the metadata itself, so it appears whichever node or release
//! proposed the change, and only if the change took effect. A node that was not serving then
//! logs it at its next startup: see `node/accepted_losses.rs`.

use millrace_meta::Image;
use millrace_meta::delta::ImageDelta;

/// Warns of each partition that had an unclean election, or lost its entire ISR, between two images.
pub(crate) fn log_data_loss(delta: &ImageDelta<'_>, after: &Image) {
    let caveat = if after.feature_level.is_v0() {
        "; until `millrace cluster upgrade`, the replica chosen may not have the longest log"
    } else {
        ""
    };
    for change in &delta.changed {
        let (Some(old), topic) = (change.before, change.after) else {
            continue;
        };
        for (index, (old, new)) in old.partitions.iter().zip(&topic.partitions).enumerate() {
            if new.unclean > old.unclean {
                tracing::warn!(
                    partition = %format_args!("{}-{index}", topic.name),
                    leader_epoch = new.unclean.0,
                    isr = ?new.isr,
                    previous_isr = ?old.isr,
                    "possible data loss: unclean leader election{caveat}"
                );
            } else if new.isr.is_empty() && !old.isr.is_empty() {
                tracing::warn!(
                    partition = %format_args!("{}-{index}", topic.name),
                    previous_isr = ?old.isr,
                    "possible data loss: the disk of the last ISR member was replaced; the live replica with the longest log will be elected"
                );
            }
        }
    }
}
