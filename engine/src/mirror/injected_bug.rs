//! The bugs that the simulator injects into mirroring. [`InjectedBug`](crate::injected_bug::InjectedBug) is released, and cannot gain
//! variants.

/// A deliberate bug in a rule that protects records, named after what the engine does wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MirrorBug {
    /// Continues after a reconnection without comparing the last batch.
    SkipsVerification,
    /// Continues after records that the source's retention has deleted.
    SkipsDeletedRecords,
    /// Leaves transactions open whose markers the source has deleted.
    KeepsOrphanedTransactions,
    /// Copies compacted batches however far it has fallen behind.
    IgnoresTombstoneRetention,
    /// Applies group offsets before the records that were written before them.
    OffsetsOvertakeRecords,
    /// Promotes without comparing end offsets.
    PromotesEarly,
}

#[cfg(feature = "plants")]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<MirrorBug>> = const { std::cell::Cell::new(None) };
}

impl MirrorBug {
    #[cfg(feature = "plants")]
    pub(crate) fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    #[cfg(not(feature = "plants"))]
    pub(crate) const fn is_active(self) -> bool {
        false
    }

    /// Injects a bug on the current thread, replacing the previous one.
    #[cfg(feature = "plants")]
    pub fn inject(bug: Option<MirrorBug>) {
        ACTIVE.set(bug);
    }
}
