//! The objects in a partition's directory, by name.

use crate::codec::ObjectName;
use crate::manifest::Manifest;
use crate::{RemoteLog, TierError};
use millrace_types::Offset;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};

/// Begins the suffix of an empty object that protects the others of its name, until the log start reaches the offset that follows. The
/// dash sorts it before them.
pub(crate) const KEEP: &str = "-keep-";

/// The objects of one name.
#[derive(Default)]
pub(crate) struct Listed {
    parts: Vec<bool>,
    pub has_index: bool,
    pub has_page: bool,
    /// From a [`KEEP`] marker.
    pub kept_until: Option<Offset>,
}

impl Listed {
    /// The number of the first part that does not exist.
    pub fn first_absent_part(&self) -> u32 {
        self.parts.iter().take_while(|exists| **exists).count() as u32
    }

    fn add(&mut self, suffix: &str) {
        self.has_index |= suffix == "index";
        self.has_page |= suffix == "page";
        let marked = suffix.strip_prefix(KEEP).and_then(|end| end.parse().ok());
        self.kept_until = self.kept_until.max(marked.map(Offset));
        if let Ok(part) = suffix.parse::<u16>().map(usize::from) {
            self.parts.resize(self.parts.len().max(part + 1), false);
            self.parts[part] = true;
        }
    }
}

pub(crate) struct Listing(pub BTreeMap<ObjectName, Listed>);

impl Listing {
    /// Lists the objects that were begun on one of these versions.
    pub async fn read(
        log: &RemoteLog,
        versions: RangeInclusive<u64>,
    ) -> Result<Listing, TierError> {
        let mut names = BTreeMap::<ObjectName, Listed>::new();
        let add = |key: &str| {
            if let Some((name, (_, suffix))) = ObjectName::of_key(key).zip(key.rsplit_once('.')) {
                if name.version > *versions.end() {
                    return ControlFlow::Break(());
                }
                names.entry(name).or_default().add(suffix);
            }
            ControlFlow::Continue(())
        };
        let after = format!("{}/{:016x}", log.directory, versions.start());
        log.bucket.list_all(&log.directory, after, add).await?;
        Ok(Listing(names))
    }

    pub fn highest_version(&self) -> u64 {
        self.0.keys().next_back().map_or(0, |name| name.version)
    }

    /// See [`RemoteLog::may_be_outdated`].
    pub fn is_ahead_of(&self, manifest: &Manifest) -> bool {
        let mut later = self
            .0
            .iter()
            .rev()
            .take_while(|(name, _)| name.version >= manifest.version);
        later.any(|(name, listed)| listed.has_index || name.version > manifest.version)
    }
}

impl RemoteLog {
    /// Whether the objects show that `manifest` has had a successor, or that an upload lacks only its swap. The two can look the same.
    pub async fn may_be_outdated(&self, manifest: &Manifest) -> Result<bool, TierError> {
        Ok(Listing::read(self, manifest.version..=u64::MAX)
            .await?
            .is_ahead_of(manifest))
    }
}
