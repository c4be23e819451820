//! Creates a mirror, after a dry run of everything that it is going to do. A failed check changes nothing.

use super::client::SourceClient;
use super::offsets::{DENIED, Snapshot};
use super::probe::Probe;
use super::topics::{self, Selection};
use super::{Findings, Mirroring, acls, describe, enumerate};
use crate::mirror::source::{LogBound, ResourceError, SourceError, SourceMetadata};
use crate::mirror::status::CreationReport;
use crate::services::remote::Rpc;
use crate::shard::Shard;
use millrace_meta::internal_topics::SCHEMAS_TOPIC;
use millrace_meta::mirrors::settings::is_local;
use millrace_meta::mirrors::{MirrorChange, MirrorSpec};
use millrace_meta::{Command, ConfigEdit, Image, MetaError, Overrides, machine};
use millrace_rt as rt;
use millrace_types::limits::BATCH_BYTES_MAX;
use millrace_types::{PartitionId, TopicId};
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::Duration;

/// Below the timeout of an RPC.
const NODE_CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const PROBE_TIME: Duration = Duration::from_secs(3);
/// The controller goes on creating topics afterwards.
const TOPICS_WAIT: Duration = Duration::from_secs(20);
/// A first copy rarely takes less.
const TOMBSTONE_RETENTION_MIN_MS: u64 = 3_600_000;

fn unusable(error: SourceError) -> String {
    format!("Cannot use the source: {error}")
}

fn fail_on(problems: Findings) -> Result<(), String> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(format!(
        "Cannot create the mirror:\n  {}",
        problems.into_lines().join("\n  ")
    ))
}

fn dry_run(image: &mut Image, change: MirrorChange) -> Result<(), String> {
    let command = Command::ChangeMirrors(change);
    if let Err(error) = command.encode() {
        return Err(format!(
            "Cannot create the mirror: {error}. If the source has very many ACLs, pass --no-acls and add them separately."
        ));
    }
    machine::apply(image, &command)
        .map(drop)
        .map_err(|error| describe(MetaError::Refused(error)))
}

pub(super) async fn run(
    mirroring: Mirroring,
    mut spec: MirrorSpec,
    replaces: bool,
    keeps_local_acls: bool,
) -> Result<CreationReport, String> {
    let mut image = Image::clone(&*mirroring.latest_image().await?);
    let selection = Selection::of(&spec)?;
    spec.topic_config = check_topic_config(&spec.topic_config)?;
    let client = SourceClient::new(&mirroring, &spec, None);
    let source = client.metadata(None).await.map_err(unusable)?;
    let name = spec.name.clone();
    let create = MirrorChange::Create {
        spec: spec.clone(),
        cluster_id: source.cluster_id.clone(),
        replaces,
    };
    dry_run(&mut image, create.clone())?;
    let mut report = CreationReport {
        source_cluster_id: source.cluster_id.clone(),
        ..CreationReport::default()
    };
    check_nodes(&mirroring, &image, &spec, &source, &mut report).await?;

    let mirror = image
        .mirrors
        .get(&name)
        .expect("the dry run has created it")
        .clone();
    let acls = acls::plan(&client, &image, &mirror, (&selection, &source))
        .await
        .map_err(|why| format!("Cannot create the mirror: {why}"))?;
    acls::check_exposed(&acls.exposed).map_err(|why| format!("Cannot create the mirror: {why}"))?;
    if !keeps_local_acls {
        acls.check_local()
            .map_err(|why| format!("Cannot create the mirror: {why}"))?;
    }
    report.acls = acls.count as u64;
    report.warnings.extend(acls.notes.into_lines());
    acls.change
        .map_or(Ok(()), |change| dry_run(&mut image, change))?;
    let mut plan = topics::plan(&client, &image, &selection, &source)
        .await
        .map_err(unusable)?;
    for step in plan.steps {
        let topic = step.topic.clone();
        if let Err(why) = dry_run(&mut image, step.into_change(&name, 0)) {
            plan.problems.add(topic, why);
        }
        rt::yield_if_needed().await;
    }
    fail_on(plan.problems)?;
    report.warnings.extend(plan.omitted.into_lines());
    let topics: Vec<TopicId> = image
        .mirrors
        .topics_of(&name)
        .filter(|topic| topic.is_following())
        .map(|topic| topic.id)
        .collect();
    if image.mirrors.topics_of(&name).next().is_none() {
        return Err(format!(
            "--topics {:?} matches none of the {} topics that the source lists. The pattern must match entire names, and the source lists only \
             the topics that the user may describe.",
            spec.topics,
            source.topics.len()
        ));
    }
    check_records(&mirroring, &client, &image, &topics, &mut report).await?;
    check_groups(&mirroring, &client, &image, &topics, &mut report).await?;
    list_omissions(&client, &image, &selection, &source, &mut report).await?;
    report.topics = topics
        .iter()
        .filter_map(|id| image.topic_by_id(*id))
        .map(|topic| topic.name.clone())
        .collect();
    report.topics.sort();

    mirroring.propose(create).await?;
    tracing::info!(
        mirror = name,
        source = spec.source.join(","),
        topics = spec.topics,
        "created a mirror"
    );
    let deadline = rt::now() + TOPICS_WAIT;
    while rt::now() < deadline
        && report
            .topics
            .iter()
            .any(|topic| mirroring.shard.borrow_image().topic(topic).is_none())
    {
        rt::sleep(Duration::from_millis(50)).await;
    }
    Ok(report)
}

/// Returns the canonical values.
fn check_topic_config(config: &Overrides) -> Result<Overrides, String> {
    let edit = ConfigEdit::Replace(config.clone().into_iter().collect());
    let checked = edit
        .apply_to_topic(&Overrides::new())
        .map_err(|error| format!("--config: {error}"))?;
    match checked.keys().find(|name| !is_local(name)) {
        None => Ok(checked),
        Some(name) => Err(format!(
            "--config: {name} follows the source. A mirror sets only min.insync.replicas, unclean.leader.election.enable, write.caching \
             and the settings of tiered storage."
        )),
    }
}

/// Asks a node whether it can connect to these brokers.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CheckSource {
    spec: MirrorSpec,
    cluster_id: String,
    brokers: Vec<String>,
}

impl Rpc for CheckSource {
    const NAME: &'static str = "mirror-check";
    type Response = Result<(), String>;

    fn partition(&self, _: &Rc<Shard>) -> Option<PartitionId> {
        None
    }

    async fn handle(self, shard: Rc<Shard>) -> Result<(), String> {
        let client = &SourceClient::new(&shard.mirroring(), &self.spec, Some(self.cluster_id));
        let checks = self.brokers.iter().map(async |address| {
            match rt::timeout(NODE_CHECK_TIMEOUT, client.connect(address)).await {
                Some(connected) => connected.map(drop).map_err(|error| error.0),
                None => Err(format!("{address} does not respond")),
            }
        });
        rt::join_all(checks).await.into_iter().collect()
    }
}

/// Any node may lead a partition, and so needs the file and a route to every address that the source advertises.
async fn check_nodes(
    mirroring: &Mirroring,
    image: &Image,
    spec: &MirrorSpec,
    source: &SourceMetadata,
    report: &mut CreationReport,
) -> Result<(), String> {
    let request = CheckSource {
        spec: spec.clone(),
        cluster_id: source.cluster_id.clone(),
        brokers: source.brokers.values().cloned().collect(),
    };
    let remote = mirroring.shard.remote();
    let calls = image
        .brokers
        .iter()
        .map(|node| remote.call_node(node.id, request.clone()));
    let (mut problems, mut silent) = (Findings::default(), Findings::default());
    for (node, response) in image.brokers.iter().zip(rt::join_all(calls).await) {
        let subject = format!("node {}", node.id);
        match response {
            Ok(Ok(())) => {}
            Ok(Err(why)) => problems.add(subject, format!("{why} (every node needs --source-config, and every address that the source advertises)")),
            Err(_logged) => silent.add(subject, "did not respond, so its access to the source was not checked"),
        }
    }
    report.warnings.extend(silent.into_lines());
    fail_on(problems)
}

async fn check_records(
    mirroring: &Mirroring,
    client: &SourceClient,
    image: &Image,
    topics: &[TopicId],
    report: &mut CreationReport,
) -> Result<(), String> {
    let (mut unavailable, mut probe) = (Findings::default(), Probe::default());
    let leaders = client
        .leaders(image, topics, &mut unavailable)
        .await
        .map_err(unusable)?;
    let starts = client
        .offsets(&leaders, LogBound::Start, &mut unavailable)
        .await;
    let ends = client
        .offsets(&leaders, LogBound::HighWatermark, &mut Findings::default())
        .await;
    let records = starts
        .iter()
        .filter_map(|(id, start)| Some(ends.get(id)?.0.saturating_sub(start.0).max(0) as u64));
    report.records = records.fold(0, u64::saturating_add);
    let deadline = rt::now() + PROBE_TIME;
    for (address, led) in &leaders {
        probe
            .run(mirroring, client, (address, led), &starts, deadline)
            .await
            .map_err(unusable)?;
    }
    fail_on(probe.problems)?;
    let warnings = &mut report.warnings;
    warnings.extend(unavailable.into_lines());
    if !probe.old_formats.is_empty() {
        warnings.push(format!(
            "{}: records in the formats of Kafka 0.10 or older cannot be copied; the copy waits until the source has deleted them",
            enumerate(&probe.old_formats)
        ));
    }
    if probe.unchecked > 0 {
        warnings.push(format!("the record format of {} partitions was not checked; `millrace mirror status` reports an old one", probe.unchecked));
    }
    let (mut risks, batch_bytes_max) = (
        Findings::default(),
        mirroring
            .shard
            .journal
            .payload_bytes_max()
            .min(BATCH_BYTES_MAX),
    );
    for topic in topics.iter().filter_map(|id| image.topic_by_id(*id)) {
        report.partitions += topic.partitions.len() as u64;
        if topic.config.max_message_bytes as usize > batch_bytes_max {
            risks.add(&topic.name, format!("max.message.bytes allows batches above this broker's limit of {batch_bytes_max} bytes, at which the copy would wait"));
        }
        let retention_ms = topic.config.delete_retention_ms;
        if topic.config.cleanup_policy.compact && retention_ms < TOMBSTONE_RETENTION_MIN_MS {
            risks.add(&topic.name, format!("the copy stops if it falls behind by delete.retention.ms={retention_ms}; raise that at the source"));
        }
    }
    warnings.extend(risks.into_lines());
    Ok(())
}

async fn check_groups(
    mirroring: &Mirroring,
    client: &SourceClient,
    image: &Image,
    topics: &[TopicId],
    report: &mut CreationReport,
) -> Result<(), String> {
    let mut snapshot = Snapshot::read(mirroring, client, image, topics, false)
        .await
        .map_err(unusable)?;
    fail_on(Findings(
        snapshot.gaps.0.remove_entry(DENIED).into_iter().collect(),
    ))?;
    report.groups = snapshot.groups.len() as u64;
    report
        .warnings
        .extend(std::mem::take(&mut snapshot.gaps).into_lines());
    report
        .warnings
        .extend(super::share_groups::warnings(&snapshot, image));
    Ok(())
}

async fn list_omissions(
    client: &SourceClient,
    image: &Image,
    selection: &Selection,
    source: &SourceMetadata,
    report: &mut CreationReport,
) -> Result<(), String> {
    let warnings = &mut report.warnings;
    match client
        .call_any(|connection| connection.users())
        .await
        .map_err(unusable)?
    {
        Ok(mut users) => {
            users.retain(|name| !image.users.contains_key(name));
            if !users.is_empty() {
                let names = enumerate(users.iter().map(|name| format!("{name:?}")));
                warnings.push(format!(
                    "{names}: SCRAM passwords are not copied; set them with `millrace user add`"
                ));
            }
        }
        Err(ResourceError::Denied) => {
            warnings.push("the source denies Describe on the cluster, so it lists no SCRAM user, and only the groups that the user may describe".into());
        }
        Err(error) => warnings.push(format!(
            "SCRAM passwords are not copied, and the users cannot be listed: {error}"
        )),
    }
    if source.topics.contains_key(SCHEMAS_TOPIC) && !selection.has(SCHEMAS_TOPIC) {
        warnings.push(format!(
            "{SCHEMAS_TOPIC}: schemas are not copied, because the topic is not selected"
        ));
    }
    Ok(())
}
