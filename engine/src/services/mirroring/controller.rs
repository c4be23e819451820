//! The controller's work for one mirror: copies topics, settings, ACLs and group offsets, and ends the first copy of topics.

use super::client::SourceClient;
use super::groups::GroupCopy;
use super::progress::{self, Progress};
use super::promote::PromotionChecks;
use super::topics::{self, Selection, Step};
use super::{Findings, Mirroring, acls, enumerate, spawn};
use crate::mirror::source::{LogBound, ResourceError, SourceMetadata};
use crate::mirror::status::MirrorStatus;
use millrace_meta::mirrors::{
    Mirror, MirrorChange, MirrorSpec, MirrorState, MirrorTopic, StopReason, TopicStop,
};
use millrace_meta::{Image, Topic};
use millrace_rt::{self as rt, Class, Mono, Semaphore};
use millrace_types::{Offset, PartitionId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const SYNC_INTERVAL: Duration = Duration::from_secs(30);
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// While topics are new, or offsets wait for their records.
const HURRIED_INTERVAL: Duration = Duration::from_millis(500);
/// Lets the leaders reach the end offsets that were just read.
const COPY_PAUSE: Duration = Duration::from_millis(100);
/// A topic that is at most this far behind has completed its first copy.
const CAUGHT_UP_LAG_MS: i64 = 30_000;
/// How long a topic must be missing: a broker that has just started may not know it yet.
const LOST_TOPIC_DELAY: Duration = Duration::from_secs(50);
/// A shorter outage of the source is routine.
const PROBLEM_DELAY: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) const UNCOMMITTED: &str = "the source has records above its high watermark, which cannot be copied; bring its replicas back in sync";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Topics,
    Offsets,
    Promoted,
    Uncommitted,
}

pub(super) struct MirrorController {
    spec: MirrorSpec,
    cluster_id: String,
    has_ended: bool,
    sync_lock: Semaphore,
    /// The outcome of each job's last run unless that succeeded, and since when it has failed.
    problems: RefCell<BTreeMap<Job, (Vec<String>, Mono)>>,
    missing_since: RefCell<BTreeMap<TopicId, Mono>>,
    /// The topics whose fence at the source is not copied.
    fenced: RefCell<BTreeSet<String>>,
    hurried_until: Cell<Mono>,
    warned_at: Cell<Option<Mono>>,
    groups: RefCell<Rc<GroupCopy>>,
    pub promotion_checks: PromotionChecks,
}

/// The state of one term as the controller.
struct Term {
    client: SourceClient,
    sync_due: Mono,
    /// End offsets of the source that each topic has yet to reach, and a wall-clock time before they were read.
    targets: BTreeMap<TopicId, (i64, Vec<Offset>)>,
    /// The source's log end offsets at the last sync, where they were above the high watermark.
    uncommitted: BTreeMap<PartitionId, Offset>,
    /// The mirror's retired topics at the last sync.
    retired: Vec<TopicId>,
}

impl MirrorController {
    /// The task ends when the service has dropped the result.
    pub fn start(mirroring: &Mirroring, mirror: &Mirror) -> Rc<MirrorController> {
        let controller = Rc::new(MirrorController {
            spec: mirror.spec.clone(),
            cluster_id: mirror.cluster_id.clone(),
            has_ended: mirror.has_ended,
            sync_lock: Semaphore::new(1),
            problems: RefCell::default(),
            missing_since: RefCell::default(),
            fenced: RefCell::default(),
            hurried_until: Cell::default(),
            warned_at: Cell::default(),
            groups: RefCell::default(),
            promotion_checks: PromotionChecks::default(),
        });
        let (weak, shard, mirroring) = (
            Rc::downgrade(&controller),
            &mirroring.shard,
            mirroring.clone(),
        );
        spawn(shard, Class::Background, async move {
            let mut term = None;
            while let Some(controller) = weak.upgrade() {
                let pause = controller.step(&mirroring, &mut term).await;
                drop(controller);
                rt::sleep(pause).await;
            }
        });
        controller
    }

    pub fn is_for(&self, mirror: &Mirror) -> bool {
        (&self.spec, &self.cluster_id, self.has_ended)
            == (&mirror.spec, &mirror.cluster_id, mirror.has_ended)
    }

    pub fn client(&self, mirroring: &Mirroring) -> SourceClient {
        SourceClient::new(mirroring, &self.spec, Some(self.cluster_id.clone()))
    }

    pub fn report(&self, status: &mut MirrorStatus, lists_groups: bool) {
        self.lasting_problems()
            .into_iter()
            .for_each(|problem| status.add_problem(problem.into()));
        self.groups.borrow().report(status, lists_groups);
    }

    fn lasting_problems(&self) -> Vec<String> {
        let problems = self.problems.borrow();
        let lasting = problems.iter().filter(|(job, (_, since))| {
            **job == Job::Promoted || rt::now() - *since >= PROBLEM_DELAY
        });
        lasting
            .flat_map(|(_, (lines, _))| lines.clone())
            .chain(acls::describe_fenced(&*self.fenced.borrow()))
            .collect()
    }

    /// Names those of `topics` whose fence at the source is not copied.
    pub fn describe_fenced(&self, topics: &[Arc<Topic>]) -> Option<String> {
        let (fenced, names) = (self.fenced.borrow(), topics.iter().map(|topic| &topic.name));
        acls::describe_fenced(names.filter(|name| fenced.contains(*name)))
    }

    fn record(&self, job: Job, lines: Vec<String>) {
        let mut problems = self.problems.borrow_mut();
        let since = problems.remove(&job).map_or(rt::now(), |(_, since)| since);
        problems.extend((!lines.is_empty()).then_some((job, (lines, since))));
    }

    /// Returns the pause before the next step.
    async fn step(&self, mirroring: &Mirroring, term: &mut Option<Term>) -> Duration {
        let leader = mirroring
            .shard
            .metadata()
            .progress()
            .await
            .map(|progress| progress.leader);
        if !leader.is_ok_and(|leader| leader == mirroring.shard.node_id()) {
            if term.take().is_some() {
                self.problems.take();
                self.missing_since.take();
                self.fenced.take();
                self.groups.take();
            }
            return HURRIED_INTERVAL;
        }
        let term = term.get_or_insert_with(|| {
            self.hurry();
            Term {
                client: self.client(mirroring),
                sync_due: rt::now(),
                targets: BTreeMap::new(),
                uncommitted: BTreeMap::new(),
                retired: Vec::new(),
            }
        });
        let groups = self.groups.borrow().clone();
        let retired = {
            let image = mirroring.shard.image();
            self.fenced.borrow_mut().retain(|name| {
                let topic = image.topic(name);
                topic.is_some_and(|topic| image.mirrors.read_only(topic.id).is_some())
            });
            let mirror = image.mirrors.get(&self.spec.name);
            mirror.map_or_else(Vec::new, |mirror| mirror.retired.clone())
        };
        if rt::now() >= term.sync_due || retired != term.retired {
            term.retired = retired;
            let synced = self.sync(mirroring, &term.client).await;
            term.sync_due = rt::now()
                + if synced.is_ok() {
                    SYNC_INTERVAL
                } else {
                    ROUND_INTERVAL
                };
            self.record(
                Job::Topics,
                synced.unwrap_or_else(|why| vec![format!("cannot copy topics and ACLs: {why}")]),
            );
            groups.request_refresh();
            self.watch_promoted(mirroring, &term.client).await;
            self.watch_uncommitted(mirroring, term).await;
        }
        let followed = self.follow(mirroring, term, &groups).await;
        self.record(
            Job::Offsets,
            followed.unwrap_or_else(|why| vec![format!("cannot copy group offsets: {why}")]),
        );
        if !self.problems.borrow().is_empty() {
            term.client.rotate();
        }
        if self
            .warned_at
            .get()
            .is_none_or(|at| rt::now() - at >= WARNING_INTERVAL)
            && let Some(problem) = self.lasting_problems().first()
        {
            self.warned_at.set(Some(rt::now()));
            tracing::warn!(
                mirror = self.spec.name,
                problem,
                "a mirror has a problem; see `millrace mirror status`"
            );
        }
        let is_copying = self
            .topics(&mirroring.shard.image(), |topic| {
                topic.state == MirrorState::Copying
            })
            .next()
            .is_some();
        if groups.is_about_to_apply() || is_copying && rt::now() < self.hurried_until.get() {
            HURRIED_INTERVAL
        } else {
            ROUND_INTERVAL
        }
    }

    fn hurry(&self) {
        self.hurried_until.set(rt::now() + SYNC_INTERVAL);
    }

    fn topics<'a>(
        &'a self,
        image: &'a Image,
        is_wanted: fn(&MirrorTopic) -> bool,
    ) -> impl Iterator<Item = TopicId> + 'a {
        image
            .mirrors
            .topics_of(&self.spec.name)
            .filter(move |topic| is_wanted(topic))
            .map(|topic| topic.id)
    }

    /// Copies ACLs, topics, partition counts and settings. Returns the problems of single topics.
    pub async fn sync(
        &self,
        mirroring: &Mirroring,
        client: &SourceClient,
    ) -> Result<Vec<String>, String> {
        let _lock = self.sync_lock.acquire(1).await;
        let image = mirroring.shard.image();
        let Some(mirror) = image
            .mirrors
            .get(&self.spec.name)
            .filter(|mirror| self.is_for(mirror) && !mirror.has_ended)
        else {
            return Ok(Vec::new());
        };
        let selection = Selection::of(&self.spec)?;
        let source = client.metadata(None).await.map_err(|error| error.0)?;
        let acls = async {
            let plan = acls::plan(client, &image, mirror, (&selection, &source)).await?;
            self.fenced.replace(plan.fenced);
            if let Some(change) = plan.change {
                mirroring.propose(change).await?;
                tracing::info!(mirror = self.spec.name, "copied ACLs");
            }
            acls::check_exposed(&plan.exposed)
        };
        let acls = acls.await;
        let mut plan = topics::plan(client, &image, &selection, &source)
            .await
            .map_err(|error| error.0)?;
        if let Err(why) = acls {
            // A topic must not be readable before its Deny ACLs have arrived.
            plan.steps.retain(|step| !step.creates_topic());
            plan.problems.add("ACLs and new topics", why);
        }
        topics::apply(mirroring, &self.spec.name, &plan.steps, &mut plan.problems).await;
        if plan.steps.iter().any(Step::creates_topic) {
            self.hurry();
        }
        let missing = self.missing_topics(client, &image, &source).await?;
        self.stop_lost_topics(mirroring, missing).await?;
        Ok(plan.problems.into_lines())
    }

    /// The following topics that the source has deleted or recreated. `source` is a listing of all its topics.
    async fn missing_topics(
        &self,
        client: &SourceClient,
        image: &Image,
        source: &SourceMetadata,
    ) -> Result<Vec<TopicId>, String> {
        let found = |id: TopicId, source: &SourceMetadata| {
            let (name, source_id) = (
                &image.topic_by_id(id)?.name,
                image.mirrors.topic(id)?.source_id,
            );
            Some(
                source
                    .topics
                    .get(name)?
                    .as_ref()
                    .map(|theirs| theirs.id == source_id)
                    .map_err(Clone::clone),
            )
        };
        let mut missing: Vec<TopicId> = self
            .topics(image, MirrorTopic::is_following)
            .filter(|id| found(*id, source) != Some(Ok(true)))
            .collect();
        if !missing.is_empty() {
            // A listing also omits the topics that the mirror may not describe.
            let names = missing
                .iter()
                .filter_map(|id| image.topic_by_id(*id))
                .map(|topic| topic.name.clone());
            let by_name = client
                .metadata(Some(names.collect()))
                .await
                .map_err(|error| error.0)?;
            missing.retain(|id| {
                matches!(
                    found(*id, &by_name),
                    Some(Ok(false) | Err(ResourceError::Unknown))
                )
            });
        }
        Ok(missing)
    }

    async fn stop_lost_topics(
        &self,
        mirroring: &Mirroring,
        missing: Vec<TopicId>,
    ) -> Result<(), String> {
        let (known, now) = (self.missing_since.take(), rt::now());
        let since: BTreeMap<TopicId, Mono> = missing
            .into_iter()
            .map(|id| (id, known.get(&id).copied().unwrap_or(now)))
            .collect();
        let lost = since
            .iter()
            .filter(|(_, since)| now - **since >= LOST_TOPIC_DELAY);
        let topics: Vec<TopicStop> = lost
            .map(|(id, _)| TopicStop {
                topic: *id,
                reason: StopReason::TopicLost,
                leader: None,
            })
            .collect();
        self.missing_since.replace(since);
        if topics.is_empty() {
            return Ok(());
        }
        mirroring.propose(MirrorChange::Stop { topics }).await
    }

    /// Copies group offsets, and records how far the topics have come. Returns the problems of single groups and partitions.
    async fn follow(
        &self,
        mirroring: &Mirroring,
        term: &mut Term,
        groups: &GroupCopy,
    ) -> Result<Vec<String>, String> {
        let (image, now_ms) = (
            mirroring.shard.image(),
            mirroring.shard.peer_board().expiry_wall_ms(),
        );
        let following: Vec<TopicId> = self.topics(&image, MirrorTopic::is_following).collect();
        term.targets
            .retain(|id, _| following.binary_search(id).is_ok());
        if following.is_empty() {
            groups.clear();
            return Ok(Vec::new());
        }
        if self
            .topics(&image, |topic| topic.state == MirrorState::Copying)
            .next()
            .is_some()
        {
            groups.request_comparison();
        }
        let mut problems = groups
            .read(mirroring, &term.client, &image, &following)
            .await?;
        if groups.needs_listing() {
            // A job may have written its output to a topic or partition that is newer than the last copy of the metadata.
            let source = term.client.metadata(None).await.map_err(|error| error.0)?;
            if Selection::of(&self.spec)?.has_additions(&image, &self.spec.name, &source) {
                self.sync(mirroring, &term.client).await?;
            }
            groups.on_listed();
        }
        let image = mirroring.shard.image();
        let following: Vec<TopicId> = self.topics(&image, MirrorTopic::is_following).collect();
        let is_copying = |id: &TopicId| {
            image
                .mirrors
                .topic(*id)
                .is_some_and(|topic| topic.state == MirrorState::Copying)
        };
        let due: Vec<TopicId> = following
            .iter()
            .copied()
            .filter(|id| is_copying(id) || is_completion_due(&image, *id, now_ms))
            .collect();
        let (mut findings, wanted) = (
            Findings::default(),
            if groups.is_pending() {
                &following
            } else {
                &due
            },
        );
        if wanted.is_empty() && !groups.is_pending() {
            return Ok(problems);
        }
        let read_at = rt::now();
        let ends = term
            .client
            .end_offsets(&image, wanted, &mut findings)
            .await
            .map_err(|error| error.0)?;
        for topic in due.iter().filter_map(|id| image.topic_by_id(*id)) {
            if let Some(ends) = topic
                .partition_ids()
                .map(|id| ends.get(&id).copied())
                .collect()
            {
                term.targets.entry(topic.id).or_insert((now_ms, ends));
            }
        }
        rt::sleep(COPY_PAUSE).await;
        let progress = progress::read(mirroring, wanted).await;
        let mut missing = Vec::new();
        if groups.is_pending() && !findings.is_empty() {
            let source = term.client.metadata(None).await.map_err(|error| error.0)?;
            missing = self.missing_topics(&term.client, &image, &source).await?;
        }
        let applied = groups
            .apply(
                mirroring,
                &self.spec.name,
                (read_at, &ends),
                &progress,
                &missing,
            )
            .await;
        problems.extend(applied.err());
        problems.extend(findings.into_lines());
        self.advance(mirroring, term, groups, &progress).await?;
        Ok(problems)
    }

    async fn advance(
        &self,
        mirroring: &Mirroring,
        term: &mut Term,
        groups: &GroupCopy,
        progress: &BTreeMap<PartitionId, Progress>,
    ) -> Result<(), String> {
        let (image, now_ms) = (
            mirroring.shard.image(),
            mirroring.shard.peer_board().expiry_wall_ms(),
        );
        let is_reached = |id: &TopicId, (_, ends): &mut (i64, Vec<Offset>)| {
            let has_end = |(end, index): (&Offset, i32)| {
                progress
                    .get(&PartitionId::new(*id, index))
                    .is_some_and(|ours| ours.high_watermark >= *end && !ours.awaits_recheck)
            };
            ends.iter().zip(0..).all(has_end)
        };
        let mut complete: Vec<(TopicId, i64)> = term
            .targets
            .extract_if(.., is_reached)
            .map(|(id, (at_ms, _))| (id, at_ms))
            .collect();
        // A consumer that finds no offset would start at the end.
        let has_caught_up = |(id, at_ms): &&(TopicId, i64)| {
            image
                .mirrors
                .topic(*id)
                .is_some_and(|topic| topic.state == MirrorState::Copying)
                && now_ms - at_ms <= CAUGHT_UP_LAG_MS
                && groups.covers(*id)
        };
        let caught_up: Vec<TopicId> = complete
            .iter()
            .filter(has_caught_up)
            .map(|(id, _)| *id)
            .collect();
        complete.retain(|(id, _)| is_completion_due(&image, *id, now_ms));
        if complete.is_empty() && caught_up.is_empty() {
            return Ok(());
        }
        mirroring
            .propose(MirrorChange::Advance {
                complete,
                caught_up,
            })
            .await
    }

    /// Reports the records that have stayed above the source's high watermark since the last sync. No lag counts them, but the source
    /// has acknowledged those with `acks=1`.
    async fn watch_uncommitted(&self, mirroring: &Mirroring, term: &mut Term) {
        let (image, client) = (mirroring.shard.image(), &term.client);
        let following: Vec<TopicId> = self.topics(&image, MirrorTopic::is_following).collect();
        let earlier = std::mem::take(&mut term.uncommitted);
        // The copy itself reports a source that does not respond.
        let (mut reported, mut stuck) = (Findings::default(), Findings::default());
        if !following.is_empty()
            && let Ok(leaders) = client.leaders(&image, &following, &mut reported).await
        {
            let ends = client.offsets(&leaders, LogBound::End, &mut reported).await;
            let committed = client
                .offsets(&leaders, LogBound::HighWatermark, &mut reported)
                .await;
            for (id, high_watermark) in committed {
                let Some(&end) = ends.get(&id).filter(|end| **end > high_watermark) else {
                    continue;
                };
                term.uncommitted.insert(id, end);
                if earlier.get(&id).is_some_and(|end| *end > high_watermark) {
                    stuck.add(image.partition_name(id), UNCOMMITTED);
                }
            }
        }
        self.record(Job::Uncommitted, stuck.into_lines());
    }

    /// Reports the records that producers have written to the source after a promotion, or that a failover has left there.
    async fn watch_promoted(&self, mirroring: &Mirroring, client: &SourceClient) {
        let image = mirroring.shard.image();
        let promoted: Vec<TopicId> = self.topics(&image, MirrorTopic::is_promoted).collect();
        if promoted.is_empty() {
            return self.record(Job::Promoted, Vec::new());
        }
        // The source is expected to go away, with or without its topics.
        let ends = client
            .log_end_offsets(&image, &promoted, &mut Findings::default())
            .await
            .unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot compare promoted topics with the source");
                BTreeMap::new()
            });
        let progress = if ends.is_empty() {
            BTreeMap::new()
        } else {
            progress::read(mirroring, &promoted).await
        };
        let extra = ends.iter().filter_map(|(id, end)| {
            Some((*id, end.0.saturating_sub(progress.get(id)?.mirrored_end.0)))
        });
        let extra: Vec<(PartitionId, i64)> = extra.filter(|(_, records)| *records > 0).collect();
        let problem = (!extra.is_empty()).then(|| {
            format!(
                "{}: the source has {} records that were not copied before the promotion; stop its producers, copy the records if \
                 they matter, and then delete the mirror",
                enumerate(extra.iter().map(|(id, _)| image.partition_name(*id))),
                extra.iter().fold(0i64, |sum, (_, records)| sum.saturating_add(*records))
            )
        });
        self.record(Job::Promoted, Vec::from_iter(problem));
    }
}

/// Whether `complete_ms` should be raised. A quarter of the period keeps Raft writes rare, and leaves the copy most of the period.
fn is_completion_due(image: &Image, id: TopicId, now_ms: i64) -> bool {
    image
        .topic_by_id(id)
        .zip(image.mirrors.topic(id))
        .is_some_and(|(topic, entry)| {
            let period_ms =
                (topic.config.delete_retention_ms / 4).max(ROUND_INTERVAL.as_millis() as u64);
            now_ms.saturating_sub(entry.complete_ms) >= period_ms as i64
        })
}
