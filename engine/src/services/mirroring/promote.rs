//! Makes mirror topics writable: by a promotion that has proved the copy complete, or by a failover.

use super::client::SourceClient;
use super::controller::{MirrorController, UNCOMMITTED};
use super::cutover::{self, FinalCopy};
use super::offsets::Snapshot;
use super::progress::{self, Progress};
use super::{Findings, Mirroring, enumerate, spawn, status, topics};
use crate::mirror::source::SourceError;
use crate::mirror::status::{PromotedPartition, PromotionReport};
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::mirrors::{MirrorChange, MirrorState, Promotion};
use millrace_meta::{Image, Topic};
use millrace_rt::{self as rt, Class, Mono};
use millrace_types::node_id::NodeId;
use millrace_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long the source's offsets have to stay the same.
const STILLNESS: Duration = Duration::from_secs(2);
/// How long one attempt waits for the check. Below the timeout of an RPC.
const CHECK_WAIT: Duration = Duration::from_secs(7);
/// The source may have changed since an older check.
const CHECK_AGE_MAX: Duration = Duration::from_secs(1);
const CHECKS_MAX: usize = 8;
/// How long a failover waits for the leaders' end offsets.
const REPORT_WAIT: Duration = Duration::from_secs(2);
/// A node that is slower is left out of a report, which must not delay a failover for long.
const REPORT_NODE_TIMEOUT: Duration = Duration::from_millis(500);

type Blockers = Vec<String>;

/// The topics of a mirror that match, including promoted ones, so that a request can be repeated.
fn select(image: &Image, mirror: &str, pattern: Option<&str>) -> Result<Vec<Arc<Topic>>, String> {
    if image.mirrors.get(mirror).is_none() {
        return Err(format!(
            "There is no mirror {mirror:?}. `millrace mirror status` lists the mirrors."
        ));
    }
    let compiled = pattern
        .map(|pattern| topics::compile("--topics", pattern))
        .transpose()?;
    let all = image
        .mirrors
        .topics_of(mirror)
        .filter_map(|topic| image.topic_by_id(topic.id));
    let selected: Vec<_> = all
        .filter(|topic| {
            compiled
                .as_ref()
                .is_none_or(|pattern| pattern.matches(&topic.name))
        })
        .cloned()
        .collect();
    match pattern {
        Some(pattern) if selected.is_empty() => Err(format!(
            "--topics {pattern:?} matches no topic of the mirror {mirror}. `millrace mirror status {mirror}` lists them."
        )),
        Some(_) | None => Ok(selected),
    }
}

fn read_only_ids(image: &Image, topics: &[Arc<Topic>]) -> Vec<TopicId> {
    topics
        .iter()
        .map(|topic| topic.id)
        .filter(|id| image.mirrors.read_only(*id).is_some())
        .collect()
}

fn blocked(blockers: Blockers) -> PromotionReport {
    PromotionReport {
        blockers,
        ..PromotionReport::default()
    }
}

/// Runs on the controller, whose periodic copies of group offsets it has to supersede.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Promote {
    mirror: String,
    topics: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    accepted_groups: Vec<String>,
}

impl Rpc for Promote {
    const NAME: &'static str = "mirror-promote";
    type Response = Result<PromotionReport, String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Self::Response {
        let attempt = shard.invoke_on(0, move |first| async move {
            Box::pin(self.attempt(&first.mirroring())).await
        });
        attempt
            .await
            .unwrap_or_else(|| Ok(blocked(vec!["the controller is stopping".into()])))
    }
}

pub(super) async fn planned(
    mirroring: Mirroring,
    mirror: String,
    topics: Option<String>,
    accepted_groups: Vec<String>,
) -> Result<PromotionReport, String> {
    select(
        &*mirroring.latest_image().await?,
        &mirror,
        topics.as_deref(),
    )?;
    let leader = mirroring
        .shard
        .metadata()
        .progress()
        .await
        .map_or(NodeId::NONE, |progress| progress.leader);
    if leader == NodeId::NONE {
        return Ok(blocked(vec!["this cluster has no controller".into()]));
    }
    let response = mirroring
        .shard
        .remote()
        .call_node(
            leader,
            Promote {
                mirror,
                topics,
                accepted_groups,
            },
        )
        .await;
    let report = response.unwrap_or_else(|error| {
        Ok(blocked(vec![format!(
            "the controller does not respond: {error}"
        )]))
    })?;
    // The caller may write through this node at once.
    mirroring.latest_image().await?;
    Ok(report)
}

/// What a check has found complete.
#[derive(Default)]
struct Checked {
    promotions: Vec<Promotion>,
    warnings: Vec<String>,
    groups: FinalCopy,
}

type CheckResult = Result<Checked, Blockers>;
/// `None` while the check runs; then its end time and result.
type CheckState = Option<(Mono, CheckResult)>;

/// The checks of one mirror by their `--topics`, with their results once they have ended. A check of many groups over a long link outlasts
/// a request, so the next attempt takes it over.
#[derive(Default)]
pub(super) struct PromotionChecks(RefCell<BTreeMap<Option<String>, CheckState>>);

impl Promote {
    async fn await_check(
        &self,
        mirroring: &Mirroring,
        controller: &Rc<MirrorController>,
    ) -> CheckResult {
        let (checks, deadline) = (&controller.promotion_checks.0, rt::now() + CHECK_WAIT);
        while rt::now() < deadline {
            let (state, count) = {
                let mut checks = checks.borrow_mut();
                checks.retain(|_, state| {
                    state
                        .as_ref()
                        .is_none_or(|(at, _)| rt::now() - *at <= CHECK_AGE_MAX)
                });
                (checks.get_mut(&self.topics).map(Option::take), checks.len())
            };
            match state {
                Some(Some((_, result))) => {
                    checks.borrow_mut().remove(&self.topics);
                    return result;
                }
                None if count < CHECKS_MAX => self.start_check(mirroring, controller),
                Some(None) | None => {}
            }
            rt::sleep(Duration::from_millis(10)).await;
        }
        Err(vec!["the source's offsets are still being read; many groups or a long link need a higher --timeout".into()])
    }

    fn start_check(&self, mirroring: &Mirroring, controller: &Rc<MirrorController>) {
        controller
            .promotion_checks
            .0
            .borrow_mut()
            .insert(self.topics.clone(), None);
        let (request, this, controller) = (self.clone(), mirroring.clone(), controller.clone());
        spawn(&mirroring.shard, Class::Background, async move {
            let result = request.check(&this, &controller).await;
            controller
                .promotion_checks
                .0
                .borrow_mut()
                .insert(request.topics, Some((rt::now(), result)));
        });
    }

    async fn attempt(&self, mirroring: &Mirroring) -> Result<PromotionReport, String> {
        let image = mirroring.shard.image();
        let selected = select(&image, &self.mirror, self.topics.as_deref())?;
        let mut stopped = Findings::default();
        for topic in &selected {
            if let Some(MirrorState::Stopped(reason)) =
                image.mirrors.topic(topic.id).map(|topic| &topic.state)
            {
                stopped.add(&topic.name, reason);
            }
        }
        if !stopped.is_empty() {
            return Err(format!(
                "These topics have stopped:\n  {}\nDelete a topic to copy it again, or accept its records with \
                 `millrace mirror failover {} --topics TOPIC`.",
                stopped.into_lines().join("\n  "),
                self.mirror
            ));
        }
        let controller = mirroring
            .state()
            .controllers
            .borrow()
            .get(&self.mirror)
            .cloned();
        let controller = controller.ok_or("The broker is starting. Try again.")?;
        let checked = match self.await_check(mirroring, &controller).await {
            Ok(checked) => checked,
            Err(blockers) => return Ok(blocked(blockers)),
        };
        let blockers = checked.groups.blockers(&self.accepted_groups);
        if !blockers.is_empty() {
            return Ok(blocked(blockers));
        }
        let fenced = controller.describe_fenced(&selected);
        let (now_ms, count) = (
            mirroring.shard.peer_board().expiry_wall_ms(),
            checked.promotions.len(),
        );
        let change = MirrorChange::Promote {
            mirror: self.mirror.clone(),
            topics: checked.promotions,
            ends_mirror: self.topics.is_none(),
            is_failover: false,
            now_ms,
        };
        if let Err(why) = mirroring.propose(change).await {
            return Ok(blocked(vec![why]));
        }
        tracing::info!(
            mirror = self.mirror,
            topics = count,
            "promoted mirror topics"
        );
        let selected = select(
            &mirroring.shard.image(),
            &self.mirror,
            self.topics.as_deref(),
        )?;
        Ok(PromotionReport {
            warnings: checked
                .warnings
                .into_iter()
                .chain(checked.groups.warnings())
                .chain(fenced)
                .collect(),
            ..report(
                mirroring,
                &selected,
                &BTreeMap::new(),
                Duration::from_millis(500),
            )
            .await
        })
    }

    async fn check(&self, mirroring: &Mirroring, controller: &MirrorController) -> CheckResult {
        let client = controller.client(mirroring);
        let warnings = controller
            .sync(mirroring, &client)
            .await
            .map_err(|why| vec![why])?;
        let image = mirroring.shard.image();
        let selected =
            select(&image, &self.mirror, self.topics.as_deref()).map_err(|why| vec![why])?;
        let topics = read_only_ids(&image, &selected);
        if self.topics.is_none() && !warnings.is_empty() {
            // The mirror would end without these topics, settings or ACLs.
            return Err(warnings);
        }
        if topics.is_empty() {
            return Ok(Checked::default());
        }
        let (first_groups, first_ends) = read_source(mirroring, &client, &image, &topics).await?;
        rt::sleep(STILLNESS).await;
        let (snapshot, ends) = read_source(mirroring, &client, &image, &topics).await?;
        let progress = progress::read(mirroring, &topics).await;
        let mut findings = Findings::default();
        let committed = client
            .end_offsets(&image, &topics, &mut findings)
            .await
            .map_err(|error| vec![error.0])?;
        for (id, end) in &ends {
            let is_committed = committed.get(id).is_none_or(|committed| committed >= end);
            let blocker = blocker(first_ends.get(id), *end, is_committed, progress.get(id));
            blocker
                .into_iter()
                .for_each(|blocker| findings.add(image.partition_name(*id), blocker));
        }
        for group in &snapshot.groups {
            let earlier = first_groups
                .groups
                .binary_search_by(|earlier| earlier.name.cmp(&group.name));
            if !earlier.is_ok_and(|at| first_groups.groups[at].offsets == group.offsets) {
                findings.add(
                    format!("group {:?}", group.name),
                    "still commits at the source; stop its consumers there",
                );
            }
        }
        if snapshot.groups.len() < first_groups.groups.len() {
            findings.add("the source", "has not listed the same groups twice");
        }
        if !findings.is_empty() {
            return Err(findings.into_lines());
        }
        let groups = FinalCopy::write(mirroring, &client, &self.mirror, snapshot, &ends).await;
        let promotion = |topic: &Arc<Topic>| {
            let epochs = topic.partition_ids().map(|id| {
                progress
                    .get(&id)
                    .map_or(LeaderEpoch::NONE, |ours| ours.leader_epoch)
            });
            Promotion {
                topic: topic.id,
                checked_epochs: Some(epochs.collect()),
            }
        };
        Ok(Checked {
            promotions: topics
                .iter()
                .filter_map(|id| image.topic_by_id(*id))
                .map(promotion)
                .collect(),
            warnings,
            groups,
        })
    }
}

async fn read_source(
    mirroring: &Mirroring,
    client: &SourceClient,
    image: &Image,
    topics: &[TopicId],
) -> Result<(Snapshot, BTreeMap<PartitionId, Offset>), Blockers> {
    let unreachable = |error: SourceError| vec![error.0];
    let mut snapshot = Snapshot::read(mirroring, client, image, topics, true)
        .await
        .map_err(unreachable)?;
    let mut findings = std::mem::take(&mut snapshot.gaps);
    // An unread group is a risk, which the operator may accept.
    for why in snapshot.unread.values() {
        findings.0.remove(why);
    }
    let ends = client
        .log_end_offsets(image, topics, &mut findings)
        .await
        .map_err(unreachable)?;
    if findings.is_empty() {
        Ok((snapshot, ends))
    } else {
        Err(findings.into_lines())
    }
}

fn blocker(
    first_end: Option<&Offset>,
    end: Offset,
    is_committed: bool,
    progress: Option<&Progress>,
) -> Option<&'static str> {
    let Some(ours) = progress else {
        return Some("no leader here");
    };
    if InjectedBug::MirrorPromotesEarly.is_active() {
        None
    } else if first_end != Some(&end) {
        Some("producers still write to the source; stop or move them")
    } else if !is_committed {
        Some(UNCOMMITTED)
    } else if ours.high_watermark != end || ours.mirrored_end != end || ours.source_end != Some(end)
    {
        Some("the copy does not end where the source does")
    } else if ours.awaits_recheck {
        Some("the first copy is still being compared with the source")
    } else if ours.open_transactions > 0 {
        Some("a transaction is open at the source; let it end or time out")
    } else if !ours.has_min_isr {
        Some("below min.insync.replicas here")
    } else {
        None
    }
}

pub(super) async fn failover(
    mirroring: Mirroring,
    mirror: String,
    pattern: Option<String>,
) -> Result<PromotionReport, String> {
    let image = mirroring.latest_image().await?;
    let mut selected = select(&image, &mirror, pattern.as_deref())?;
    let topics = read_only_ids(&image, &selected);
    // Only a repeated request reports the topics that are promoted already.
    selected.retain(|topic| topics.is_empty() || image.mirrors.read_only(topic.id).is_some());
    let (before, status) = futures_lite::future::zip(
        progress::read_within(&mirroring, &topics, REPORT_NODE_TIMEOUT),
        status::of_cluster(mirroring.clone(), REPORT_NODE_TIMEOUT),
    )
    .await;
    let is_silent = |topic: &&Arc<Topic>| {
        !topics.is_empty() && topic.partition_ids().any(|id| !before.contains_key(&id))
    };
    let silent: Vec<&str> = selected
        .iter()
        .filter(is_silent)
        .map(|topic| topic.name.as_str())
        .collect();
    let uncounted = (!silent.is_empty()).then(|| format!("{}: a leader did not report in time, so more transactions may have been aborted than are listed", enumerate(silent)));
    let group_warnings = status
        .mirrors
        .get(&mirror)
        .filter(|_| !topics.is_empty())
        .map_or_else(Vec::new, cutover::failover_warnings);
    let promotions = topics
        .iter()
        .map(|id| Promotion {
            topic: *id,
            checked_epochs: None,
        })
        .collect();
    let now_ms = mirroring.shard.peer_board().expiry_wall_ms();
    mirroring
        .propose(MirrorChange::Promote {
            mirror: mirror.clone(),
            topics: promotions,
            ends_mirror: pattern.is_none(),
            is_failover: true,
            now_ms,
        })
        .await?;
    tracing::warn!(
        mirror,
        topics = topics.len(),
        "failed over; records that were not copied are only at the source"
    );
    let is_incomplete = |topic: &&Arc<Topic>| {
        image
            .mirrors
            .read_only(topic.id)
            .is_some_and(|topic| topic.state != MirrorState::Mirroring)
            || topic
                .partition_ids()
                .any(|id| before.get(&id).is_some_and(|ours| ours.is_blocked))
    };
    let incomplete: Vec<&str> = selected
        .iter()
        .filter(is_incomplete)
        .map(|topic| topic.name.as_str())
        .collect();
    let warning = (!incomplete.is_empty()).then(|| {
        format!(
            "{}: had stopped, was stuck at a batch, or had not completed the first copy; a job that writes there may have committed \
             input offsets for output that is missing here",
            enumerate(incomplete)
        )
    });
    Ok(PromotionReport {
        warnings: [warning, uncounted]
            .into_iter()
            .flatten()
            .chain(group_warnings)
            .collect(),
        ..report(&mirroring, &selected, &before, REPORT_WAIT).await
    })
}

/// Waits up to `wait` for the leaders to begin their new epochs.
async fn report(
    mirroring: &Mirroring,
    topics: &[Arc<Topic>],
    before: &BTreeMap<PartitionId, Progress>,
    wait: Duration,
) -> PromotionReport {
    let (ids, deadline) = (
        Vec::from_iter(topics.iter().map(|topic| topic.id)),
        rt::now() + wait,
    );
    let (mut after, count) = (
        BTreeMap::new(),
        topics.iter().map(|topic| topic.partitions.len()).sum(),
    );
    loop {
        after.extend(progress::read_within(mirroring, &ids, REPORT_NODE_TIMEOUT).await);
        if after.len() >= count || rt::now() >= deadline {
            break;
        }
        rt::sleep(Duration::from_millis(20)).await;
    }
    let partition = |id: PartitionId| PromotedPartition {
        end_offset: after
            .get(&id)
            .or(before.get(&id))
            .map(|ours: &Progress| ours.mirrored_end.0),
        source_end_offset: before
            .get(&id)
            .and_then(|ours| ours.source_end)
            .map(|end| end.0),
        aborted_transactions: before.get(&id).map_or(0, |ours| ours.open_transactions),
    };
    let topics = topics.iter().map(|topic| {
        (
            topic.name.clone(),
            topic.partition_ids().map(partition).collect(),
        )
    });
    PromotionReport {
        topics: topics.collect(),
        ..PromotionReport::default()
    }
}
