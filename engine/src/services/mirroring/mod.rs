//! Mirroring: partition leaders fetch from a source cluster, and the controller copies its topics, settings, ACLs and group offsets.
//!
//! `engine/docs/mirroring.md` has the rules. A cluster without a mirror runs no task.

mod acls;
mod client;
mod controller;
mod create;
mod cutover;
mod fetcher;
mod gaps;
mod groups;
mod import;
mod lag;
mod leader;
mod offsets;
mod probe;
mod progress;
mod promote;
mod promoted;
mod recheck;
mod router;
mod share_groups;
mod share_states;
mod status;
mod topics;

use crate::mirror::problem::enumerate;
use crate::mirror::source::MirrorSource;
use crate::mirror::status::{CreationReport, MirroringStatus, PromotionReport};
use crate::shard::Shard;
use crate::shard::config::ShardConfig;
use controller::MirrorController;
use futures_lite::future::BoxedLocal;
use leader::MirrorLeader;
use millrace_meta::delta::ImageDelta;
use millrace_meta::mirrors::{MirrorChange, MirrorSpec, MirrorState};
use millrace_meta::{ApplyError, Command, FeatureLevel, Image, MetaError, Topic};
use millrace_rt::{self as rt, Class, Permit, Semaphore};
use millrace_types::PartitionId;
use router::Router;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub struct MirroringState {
    /// `None` in an engine that was embedded without a Kafka client.
    source: Option<Arc<dyn MirrorSource>>,
    has_started: Cell<bool>,
    /// By mirror.
    routers: RefCell<BTreeMap<String, Rc<Router>>>,
    /// By mirror; only on shard 0.
    controllers: RefCell<BTreeMap<String, Rc<MirrorController>>>,
    import_stamps: import::ImportStamps,
    /// The part of the request memory that responses of sources may take. A slow link must not hold up producers.
    memory: Semaphore,
}

impl MirroringState {
    pub fn new(config: &ShardConfig, source: Option<Arc<dyn MirrorSource>>) -> MirroringState {
        MirroringState {
            source,
            has_started: Cell::default(),
            routers: RefCell::default(),
            controllers: RefCell::default(),
            import_stamps: import::ImportStamps::default(),
            memory: Semaphore::new(config.request_bytes_max / 4 * 3),
        }
    }
}

/// A shard's handle to mirroring. Nothing here checks ACLs. Errors are sentences for the operator.
#[derive(Clone)]
pub struct Mirroring {
    shard: Rc<Shard>,
}

impl Shard {
    pub fn mirroring(self: &Rc<Self>) -> Mirroring {
        Mirroring {
            shard: self.clone(),
        }
    }
}

impl Mirroring {
    /// Checks the source, and then creates the mirror. With `replaces`, changes the options of an existing one. With
    /// `keeps_local_acls`, ACLs that only this cluster has may apply to the copied topics.
    pub fn create(
        &self,
        spec: MirrorSpec,
        replaces: bool,
        keeps_local_acls: bool,
    ) -> BoxedLocal<Result<CreationReport, String>> {
        Box::pin(create::run(self.clone(), spec, replaces, keeps_local_acls))
    }

    /// Makes one attempt to promote the topics that match, or all. Nothing changes if the report has blockers. The `accepted_groups` may
    /// skip or repeat records.
    pub fn promote(
        &self,
        mirror: String,
        topics: Option<String>,
        accepted_groups: Vec<String>,
    ) -> BoxedLocal<Result<PromotionReport, String>> {
        Box::pin(promote::planned(
            self.clone(),
            mirror,
            topics,
            accepted_groups,
        ))
    }

    /// Promotes the topics that match, or all, without the source.
    pub fn failover(
        &self,
        mirror: String,
        topics: Option<String>,
    ) -> BoxedLocal<Result<PromotionReport, String>> {
        Box::pin(promote::failover(self.clone(), mirror, topics))
    }

    pub fn delete(&self, mirror: String) -> BoxedLocal<Result<(), String>> {
        let this = self.clone();
        Box::pin(async move {
            this.latest_image().await?;
            this.propose(MirrorChange::Delete { mirror }).await
        })
    }

    /// The status of all nodes.
    pub fn status(&self) -> BoxedLocal<MirroringStatus> {
        Box::pin(status::of_cluster(self.clone(), status::NODE_TIMEOUT))
    }

    /// The status of this shard, without groups.
    pub fn local_status(&self) -> MirroringStatus {
        status::of_shard(self, false)
    }

    pub(crate) fn start(&self) {
        self.shard.remote().register::<create::CheckSource>();
        self.shard.remote().register::<import::ImportOffsets>();
        self.shard.remote().register::<progress::ReadProgress>();
        self.shard.remote().register::<promote::Promote>();
        self.shard.remote().register::<status::ReadStatus>();
        self.state().has_started.set(true);
        self.update_mirrors();
        let image = self.shard.image();
        for topic in image
            .mirrors
            .topics()
            .filter_map(|topic| image.topic_by_id(topic.id))
        {
            self.update_topic(topic);
        }
    }

    pub(crate) fn apply_image(&self, before: &Image, delta: &ImageDelta<'_>) {
        if !self.state().has_started.get() {
            return;
        }
        let image = self.shard.image();
        if !Arc::ptr_eq(&before.mirrors, &image.mirrors) {
            self.update_mirrors();
        }
        for topic in delta
            .deleted
            .iter()
            .filter(|topic| before.mirrors.topic(topic.id).is_some())
        {
            self.update_topic(topic);
        }
        for change in &delta.changed {
            let Some(entry) = image.mirrors.topic(change.after.id) else {
                continue;
            };
            if let (0, MirrorState::Stopped(reason)) = (self.shard.index, &entry.state)
                && before
                    .mirrors
                    .topic(entry.id)
                    .is_some_and(|old| old.is_following())
            {
                tracing::error!(
                    mirror = entry.mirror,
                    topic = change.after.name,
                    "a mirror topic has stopped: {reason}"
                );
            }
            self.update_topic(change.after);
        }
    }

    /// Gives each mirror its tasks. Those of a deleted mirror end by themselves.
    fn update_mirrors(&self) {
        let (image, state) = (self.shard.image(), self.state());
        let mut routers = state.routers.borrow_mut();
        for (_, deleted) in routers.extract_if(.., |name, _| image.mirrors.get(name).is_none()) {
            deleted.end();
        }
        let mut controllers = state.controllers.borrow_mut();
        controllers.retain(|name, controller| {
            image
                .mirrors
                .get(name)
                .is_some_and(|mirror| controller.is_for(mirror))
        });
        for mirror in image.mirrors.all() {
            let name = &mirror.spec.name;
            routers
                .entry(name.clone())
                .or_insert_with(|| Router::start(self, name));
            if self.shard.index == 0 {
                controllers
                    .entry(name.clone())
                    .or_insert_with(|| MirrorController::start(self, mirror));
            }
        }
    }

    /// Applies the latest metadata to this shard's partitions of a topic.
    fn update_topic(&self, topic: &Topic) {
        for id in self.shard.filter_owned(topic, |_| true) {
            self.update(id);
        }
    }

    fn update(&self, id: PartitionId) {
        let (image, routers) = (self.shard.image(), self.state().routers.borrow());
        let mut is_followed = false;
        for router in routers.values() {
            is_followed |= router.keep_if_current(id, &image);
        }
        let leads = image
            .partition(id)
            .is_some_and(|meta| meta.is_led_by(self.shard.node_id()));
        let Some(topic) = image
            .mirrors
            .topic(id.topic)
            .filter(|_| leads && !is_followed)
        else {
            return;
        };
        if topic.is_promoted() {
            return promoted::abort_open_transactions(self, id);
        }
        let Some(router) = routers.get(&topic.mirror).filter(|_| topic.is_following()) else {
            return;
        };
        match self.shard.partitions().get_or_create(id) {
            Ok(replica) => router.add(MirrorLeader::new(replica, topic.source_id)),
            Err(error) => {
                tracing::error!(partition = image.partition_name(id), %error, "cannot open a mirror partition")
            }
        }
    }

    fn state(&self) -> &MirroringState {
        self.shard.states.get()
    }

    /// Reserves memory for a response. One that exceeds the budget takes all of it.
    async fn reserve(&self, bytes: usize) -> [Permit; 2] {
        let own = &self.state().memory;
        let bytes = (bytes as u64).min(own.capacity());
        [
            own.acquire(bytes).await,
            self.shard.request_memory.acquire(bytes).await,
        ]
    }

    /// The metadata with every change that any node has acknowledged, provided that its feature level allows mirrors.
    async fn latest_image(&self) -> Result<Arc<Image>, String> {
        self.shard
            .metadata()
            .catch_up(CATCH_UP_TIMEOUT)
            .await
            .map_err(describe)?;
        let image = self.shard.image();
        image
            .require_level(FeatureLevel::V6)
            .map_err(|error| error.to_string())?;
        Ok(image)
    }

    async fn propose(&self, change: MirrorChange) -> Result<(), String> {
        let proposed = self
            .shard
            .metadata()
            .propose(Command::ChangeMirrors(change))
            .await;
        proposed.map(drop).map_err(describe)
    }
}

fn describe(error: MetaError) -> String {
    match error {
        MetaError::Refused(ApplyError::Operation(why)) => why,
        MetaError::Refused(error) => error.to_string(),
        error => format!("Cannot change the metadata of this cluster: {error}."),
    }
}

/// Collects findings, and names their subjects together: one cause often affects thousands of partitions.
#[derive(Default)]
struct Findings(BTreeMap<String, Vec<String>>);

impl Findings {
    fn add(&mut self, subject: impl ToString, finding: impl ToString) {
        self.0
            .entry(finding.to_string())
            .or_default()
            .push(subject.to_string());
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn into_lines(self) -> Vec<String> {
        const LINES_MAX: usize = 50;
        let omitted = self.0.len().saturating_sub(LINES_MAX);
        let lines = self
            .0
            .into_iter()
            .take(LINES_MAX)
            .map(|(finding, subjects)| format!("{}: {finding}", enumerate(subjects)));
        lines
            .chain((omitted > 0).then(|| format!("{omitted} further findings are not listed")))
            .collect()
    }
}

/// Runs a task until it ends or the shard stops.
fn spawn(shard: &Rc<Shard>, class: Class, task: impl Future<Output = ()> + 'static) {
    let shard = shard.clone();
    rt::spawn(class, async move {
        futures_lite::future::or(shard.stopped(), task).await
    });
}
