//! The ledger and the final checks detect what a faulty broker would do to the bucket.

use crate::sim::cluster::tiering::checks;
use crate::sim::cluster::tiering::tests::fixture::*;
use crate::sim::objects::{Fault, Method};
use millrace_tier::ObjectStore;
use millrace_tier::store::{Precondition, Progress};

fn with_extent(steps: impl AsyncFnOnce(&mut Site)) {
    scenario(ONE_NODE, async |site| {
        site.create(ONE_NODE).await;
        site.offload(1, 2).await;
        steps(site).await;
    });
}

#[test]
#[should_panic(expected = "deleted while it is referenced")]
fn detects_the_deletion_of_a_referenced_part() {
    with_extent(async |site| {
        let parts = site
            .store
            .objects()
            .into_keys()
            .filter(|key| key.ends_with(".0"));
        site.store.delete(parts.collect()).await.unwrap();
    });
}

#[test]
#[should_panic(expected = "replaces Manifest")]
fn detects_a_manifest_that_is_rolled_back() {
    with_extent(async |site| {
        let key = format!("{}/manifest", site.directory());
        let stale = site.store.objects()[&key].clone();
        site.offload(1, 2).await;
        site.store
            .put(&key, stale, Precondition::None, Progress::default())
            .await
            .unwrap();
    });
}

#[test]
#[should_panic(expected = "a fetch at 0 returns other batches")]
fn detects_a_fetch_that_skips_records() {
    with_extent(async |site| {
        let directory = site.directory();
        let mut ledger = site.tier.ledger();
        let later = ledger.batches(&directory).split_off(&1);
        ledger.on_fetch(&directory, 0, &later);
    });
}

#[test]
fn detects_an_orphan() {
    with_extent(async |site| {
        site.store.set_script(|request| {
            (request.method == Method::Delete && request.key.starts_with("topics/"))
                .then_some(Fault::Rejected)
        });
        site.delete_records(2).await;
        until("the extent is dropped", async || site.remote().start == 2).await;
        let violation = checks::no_orphan_remains(&site.tier).await.unwrap_err();
        assert!(violation.message.contains("the orphan"), "{violation:?}");
    });
}
