//! The catalog: what a restore needs besides records. Its *root* names the owner of the bucket, and references immutable *sections*.

use crate::TierError;
use crate::bucket::{Bucket, Stored};
use crate::codec::{self, ObjectName};
use crate::store::{KEYS_PER_REQUEST_MAX, Precondition};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

pub const ROOT_KEY: &str = "cluster";
const DIRECTORY: &str = "catalog";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    pub name: ObjectName,
    /// Tells whether the content has changed.
    fingerprint: Fingerprint,
}

type Fingerprint = (usize, u32, u32);

fn fingerprint(body: &[u8]) -> Fingerprint {
    (
        body.len(),
        crc32fast::hash(body),
        millrace_records::crc32c(body),
    )
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Root {
    pub version: u64,
    pub owner: u32,
    /// Random, and committed to the owner's metadata before this root was written.
    pub token: u64,
    pub written_ms: i64,
    pub sections: BTreeMap<String, Section>,
}

fn section_key(name: ObjectName) -> String {
    format!("{DIRECTORY}/{name}.section")
}

async fn list_sections(bucket: &Bucket) -> Result<BTreeSet<ObjectName>, TierError> {
    let mut names = BTreeSet::new();
    let add = |key: &str| {
        names.extend(ObjectName::of_key(key));
        ControlFlow::Continue(())
    };
    bucket.list_all(DIRECTORY, String::new(), add).await?;
    Ok(names)
}

impl Root {
    pub async fn read(bucket: &Bucket) -> Result<Option<Stored<Root>>, TierError> {
        bucket.find(ROOT_KEY).await
    }

    /// The default if there is no such section.
    pub async fn read_section<T: DeserializeOwned + Default>(
        &self,
        bucket: &Bucket,
        title: &str,
    ) -> Result<T, TierError> {
        let Some(section) = self.sections.get(title) else {
            return Ok(T::default());
        };
        let key = section_key(section.name);
        codec::decode(&key, &bucket.get(&key, None).await?.0)
    }

    /// Like [`Root::read_section`]. The inner error says that the section is missing or corrupt, and not just its download.
    pub async fn inspect_section<T: DeserializeOwned + Default>(
        &self,
        bucket: &Bucket,
        title: &str,
    ) -> Result<Result<T, TierError>, TierError> {
        match self.sections.get(title) {
            Some(section) => {
                bucket
                    .inspect_encoded(&section_key(section.name), |_| true)
                    .await
            }
            None => Ok(Ok(T::default())),
        }
    }

    pub fn has_section(&self, title: &str, body: &[u8]) -> bool {
        self.sections
            .get(title)
            .is_some_and(|section| section.fingerprint == fingerprint(body))
    }

    /// Whether a referenced section has been deleted, as happens to those of an older root.
    pub async fn lacks_sections(&self, bucket: &Bucket) -> Result<bool, TierError> {
        let names = list_sections(bucket).await?;
        Ok(self
            .sections
            .values()
            .any(|section| !names.contains(&section.name)))
    }

    /// Deletes the sections that no later root can reference, and that an `earlier` root had already dropped.
    pub async fn sweep_as_of(&self, bucket: &Bucket, earlier: &Root) -> Result<(), TierError> {
        let mut orphans = list_sections(bucket).await?;
        orphans.retain(|name| name.version < self.version.min(earlier.version));
        for section in self.sections.values().chain(earlier.sections.values()) {
            orphans.remove(&section.name);
        }
        let keys: Vec<String> = orphans.into_iter().map(section_key).collect();
        for keys in keys.chunks(KEYS_PER_REQUEST_MAX) {
            bucket.delete(keys.to_vec()).await?;
        }
        Ok(())
    }
}

/// Prepares the next root.
pub struct CatalogEdit<'a> {
    bucket: &'a Bucket,
    condition: Precondition,
    root: Root,
}

impl<'a> CatalogEdit<'a> {
    pub fn new(bucket: &'a Bucket, base: Option<Stored<Root>>) -> CatalogEdit<'a> {
        match base {
            Some(Stored { value, etag }) => CatalogEdit {
                bucket,
                condition: Precondition::Matches(etag),
                root: value,
            },
            None => CatalogEdit {
                bucket,
                condition: Precondition::Absent,
                root: Root::default(),
            },
        }
    }

    /// The root as edited so far.
    pub fn root(&self) -> &Root {
        &self.root
    }

    /// Continues after the versions of all sections in the bucket, for a root that is missing or may be an older one.
    pub async fn skip_used_versions(&mut self) -> Result<(), TierError> {
        let newest = list_sections(self.bucket).await?.pop_last();
        self.root.version = self
            .root
            .version
            .max(newest.map_or(0, |name| name.version + 1));
        Ok(())
    }

    /// References the sections in the bucket that decode as `T`, newest first, under the given titles. Returns how many were found.
    pub async fn salvage<T: DeserializeOwned>(
        &mut self,
        titles: impl Iterator<Item = String>,
    ) -> Result<usize, TierError> {
        let (mut names, mut count) = (list_sections(self.bucket).await?, 0);
        for title in titles {
            let section = loop {
                let Some(name) = names.pop_last() else {
                    return Ok(count);
                };
                let key = section_key(name);
                let check =
                    |bytes: &Bytes, _| codec::decode::<T>(&key, bytes).map(|_| fingerprint(bytes));
                if let Ok(fingerprint) = self.bucket.inspect(&key, None, check).await? {
                    break Section { name, fingerprint };
                }
            };
            self.root.sections.insert(title, section);
            count += 1;
        }
        Ok(count)
    }

    /// Gives the sections for which `rename` returns a title that title as well.
    pub fn link(&mut self, rename: impl Fn(&str) -> Option<String>) {
        let sections = self.root.sections.iter();
        let links: Vec<_> = sections
            .filter_map(|(title, section)| Some((rename(title)?, *section)))
            .collect();
        self.root.sections.extend(links);
    }

    /// Forgets the sections that have been deleted from the bucket, so that they are uploaded again. Returns whether there were any.
    pub async fn forget_missing(&mut self) -> Result<bool, TierError> {
        let (names, count) = (list_sections(self.bucket).await?, self.root.sections.len());
        self.root
            .sections
            .retain(|_, section| names.contains(&section.name));
        Ok(self.root.sections.len() < count)
    }

    /// Uploads a section unless it is unchanged. `None` removes the section.
    pub async fn set(&mut self, title: &str, body: Option<Bytes>) -> Result<(), TierError> {
        match body {
            None => drop(self.root.sections.remove(title)),
            Some(body) if self.root.has_section(title, &body) => {}
            Some(body) => {
                let section = Section {
                    name: ObjectName::begin_on(self.root.version),
                    fingerprint: fingerprint(&body),
                };
                self.bucket
                    .put(&section_key(section.name), body, Precondition::None)
                    .await?;
                self.root.sections.insert(title.to_owned(), section);
            }
        }
        Ok(())
    }

    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.root.sections.retain(|title, _| is_kept(title));
    }

    pub async fn commit(mut self, owner: u32, token: u64) -> Result<Root, TierError> {
        (self.root.owner, self.root.written_ms) = (owner, millrace_rt::wall_ms());
        self.renew(token).await
    }

    /// Swaps in a new token, which shows that the owner is running.
    pub async fn renew(self, token: u64) -> Result<Root, TierError> {
        let root = Root {
            version: self.root.version + 1,
            token,
            ..self.root
        };
        self.bucket
            .put(ROOT_KEY, codec::encode(&root), self.condition)
            .await?;
        Ok(root)
    }
}
