//! Decides which ACLs of the source follow, and plans the change that applies them.
//!
//! A mirror grants access only to the topics that it copies, and only as the source does.

use super::client::SourceClient;
use super::topics::{Selection, is_of_coordinator};
use super::{Findings, enumerate};
use crate::mirror::source::{ResourceError, SourceMetadata};
use millrace_meta::access::acls::ANY;
use millrace_meta::access::widening::{matching, prefix_of, without_acls};
use millrace_meta::access::{Acl, Operation, Pattern, Resource};
use millrace_meta::mirrors::{Mirror, MirrorChange};
use millrace_meta::{FeatureLevel, Image};
use millrace_rt as rt;
use std::collections::BTreeSet;

const ANY_USER: &str = "User:*";
/// The ACLs that a mirror derives from wildcards and prefixes, one for each topic. More would not fit in a command.
const NARROWED_MAX: usize = 100_000;
/// Stand for the names that no topic has yet.
const SAMPLE_SUFFIXES: [&str; 2] = ["a", "Zq.0_x-9"];

type Names<'a> = BTreeSet<&'a str>;

#[derive(Default)]
pub(super) struct AclPlan {
    /// The ACLs here that follow the source once `change` is applied.
    pub count: usize,
    pub change: Option<MirrorChange>,
    /// The source's ACLs that are narrowed or left out.
    pub notes: Findings,
    /// The mirror topics whose fence is left out.
    pub fenced: BTreeSet<String>,
    /// The copied topics that would have no ACL in a cluster that opens such topics to everyone.
    pub exposed: Vec<String>,
    /// The ACLs that only this cluster has, and that would apply to what the mirror is about to copy.
    local: Vec<Acl>,
}

impl AclPlan {
    /// After a failback or a drill, an ACL that only this cluster has is one that the source has revoked.
    pub fn check_local(&self) -> Result<(), String> {
        const LISTED_MAX: usize = 50;
        if self.local.is_empty() {
            return Ok(());
        }
        let listed: Vec<String> = self.local.iter().take(LISTED_MAX).map(describe).collect();
        Err(format!(
            "ACLs that the source lacks or has revoked would apply to the copy ({} in all):\n  {}\nRemove them here with \
             `millrace acl remove`, or pass --keep-local-acls.",
            self.local.len(),
            listed.join("\n  ")
        ))
    }
}

fn describe(acl: &Acl) -> String {
    let permission = if acl.allows { "Allow" } else { "Deny" };
    let prefix = match acl.pattern {
        Pattern::Literal => "",
        Pattern::Prefixed => " prefix",
    };
    format!(
        "{permission} {} {:?} on {:?}{prefix} {:?}",
        acl.principal, acl.operation, acl.resource, acl.name
    )
}

fn matches_any(acl: &Acl, names: &Names<'_>) -> bool {
    matching(acl, names).next().is_some()
}

fn narrowed(acl: &Acl, topic: &str) -> Acl {
    Acl {
        pattern: Pattern::Literal,
        name: topic.to_owned(),
        ..acl.clone()
    }
}

/// Whether a topic ACL keeps all producers away, as an operator does at the source for a cutover.
fn is_fence(acl: &Acl) -> bool {
    !acl.allows && acl.operation == Operation::Write && acl.principal == ANY_USER && acl.host == ANY
}

/// The topics of both clusters by their relation to the mirror, without those of coordinators.
struct Scope<'a> {
    image: &'a Image,
    mirror: &'a Mirror,
    selection: &'a Selection,
    /// The mirror is about to create these.
    arriving: Names<'a>,
    /// The mirror's read-only topics, and the arriving ones.
    copied: Names<'a>,
    /// The mirror's read-only topics that the source no longer lists.
    orphaned: Names<'a>,
    /// The mirror's promoted topics, whose ACLs no longer follow.
    promoted: Names<'a>,
    /// All other topics here.
    own: Names<'a>,
    /// The topics of either cluster that the mirror leaves out.
    unselected: Names<'a>,
}

impl<'a> Scope<'a> {
    async fn new(
        image: &'a Image,
        mirror: &'a Mirror,
        selection: &'a Selection,
        source: &'a SourceMetadata,
    ) -> Scope<'a> {
        let mut scope = Scope {
            image,
            mirror,
            selection,
            arriving: Names::new(),
            copied: Names::new(),
            orphaned: Names::new(),
            promoted: Names::new(),
            own: Names::new(),
            unselected: Names::new(),
        };
        for topic in image.topics() {
            let (name, entry) = (topic.name.as_str(), image.mirrors.topic(topic.id));
            match entry.filter(|entry| entry.mirror == mirror.spec.name) {
                Some(entry) if entry.is_promoted() => scope.promoted.extend([name]),
                Some(_) => {
                    scope.copied.insert(name);
                    if !source.topics.contains_key(name) {
                        scope.orphaned.insert(name);
                    }
                }
                None if selection.has(name) => scope.own.extend([name]),
                None if is_of_coordinator(name) => {}
                None => {
                    scope.own.insert(name);
                    scope.unselected.insert(name);
                }
            }
            rt::yield_if_needed().await;
        }
        for (name, theirs) in &source.topics {
            let theirs = theirs.as_ref().ok().filter(|theirs| !theirs.is_internal);
            match theirs.filter(|_| image.topic(name).is_none()) {
                Some(theirs) if selection.wants(image, &mirror.spec.name, name, theirs) => {
                    scope.arriving.insert(name);
                    scope.copied.insert(name);
                }
                Some(_) if !selection.has(name) => scope.unselected.extend([name.as_str()]),
                Some(_) | None => {}
            }
            rt::yield_if_needed().await;
        }
        scope
    }

    fn selects_new_topics(&self, prefix: &str) -> bool {
        SAMPLE_SUFFIXES
            .iter()
            .all(|suffix| self.selection.has(&format!("{prefix}{suffix}")))
    }

    /// Whether this cluster only stands in for the source.
    fn is_dedicated(&self) -> bool {
        self.own.is_empty() && self.selects_new_topics("")
    }

    /// Whether the ACL names one topic that this or an earlier mirror has promoted.
    fn is_frozen(&self, acl: &Acl) -> bool {
        let topic = self.image.topic(&acl.name);
        acl.resource == Resource::Topic
            && prefix_of(acl).is_none()
            && topic
                .and_then(|topic| self.image.mirrors.topic(topic.id))
                .is_some_and(|topic| topic.is_promoted())
    }

    /// Whether a topic ACL follows unchanged. Once it is here, a client may use it to create a topic, and must not lose it for that.
    fn takes_topic_acl(&self, acl: &Acl) -> bool {
        let is_selected = match prefix_of(acl) {
            Some(prefix) => self.selects_new_topics(prefix) && !matches_any(acl, &self.unselected),
            None => self.selection.has(&acl.name) || self.copied.contains(acl.name.as_str()),
        };
        let reaches_others = || matches_any(acl, &self.own) || matches_any(acl, &self.promoted);
        is_selected
            && !self.is_frozen(acl)
            && (self.image.acls.contains(acl)
                || !reaches_others() && self.fenced_by(acl).next().is_none())
    }

    /// The topics that were here before this fence. A copy of the fence would lock out the producers that move here.
    fn fenced_by<'b>(&'b self, acl: &'b Acl) -> impl Iterator<Item = &'b str> {
        let is_new = is_fence(acl) && !self.image.acls.contains(acl);
        let topics = is_new.then(|| matching(acl, &self.copied));
        topics.into_iter().flatten().filter(move |topic| {
            !self.arriving.contains(topic) && !self.image.acls.contains(&narrowed(acl, topic))
        })
    }

    /// Whether an ACL follows that is not for topics. `users` may use a copied topic.
    fn takes_other_acl(&self, acl: &Acl, users: &BTreeSet<String>) -> bool {
        let is_here = self.image.acls.contains(acl);
        if self.selects_new_topics("") && (self.own.is_empty() || is_here || !acl.allows) {
            return true;
        }
        let serves_topics = || {
            acl.principal == ANY_USER || users.contains(&acl.principal) || users.contains(ANY_USER)
        };
        let reaches_others = prefix_of(acl) == Some("") && !self.own.is_empty();
        matches!(acl.resource, Resource::Group | Resource::TransactionalId)
            && (!acl.allows
                || is_here && self.mirror.has_added(acl)
                || serves_topics() && !reaches_others)
    }

    /// The form that the source's ACLs take here.
    async fn project(
        &self,
        theirs: &BTreeSet<Acl>,
        plan: &mut AclPlan,
    ) -> Result<BTreeSet<Acl>, String> {
        let (mut wanted, mut users, mut count) = (BTreeSet::new(), BTreeSet::new(), 0);
        for acl in theirs.iter().filter(|acl| acl.resource == Resource::Topic) {
            let is_taken = self.takes_topic_acl(acl);
            if acl.allows && (is_taken || matches_any(acl, &self.copied)) {
                users.insert(acl.principal.clone());
            }
            if is_taken {
                wanted.insert(acl.clone());
            } else {
                let fenced: Names<'_> = self.fenced_by(acl).collect();
                for topic in matching(acl, &self.copied).filter(|topic| !fenced.contains(topic)) {
                    wanted.insert(narrowed(acl, topic));
                    count += 1;
                    rt::yield_if_needed().await;
                }
                if fenced.is_empty() && matches_any(acl, &self.copied) {
                    plan.notes
                        .add(describe(acl), "applies here only to the mirror's topics");
                }
                plan.fenced.extend(fenced.into_iter().map(str::to_owned));
            }
            if count > NARROWED_MAX {
                return Err(format!(
                    "limiting the source's wildcard and prefixed ACLs to the mirror's topics takes over {NARROWED_MAX} ACLs; select \
                     all topics, or pass --no-acls and add the ACLs here"
                ));
            }
            rt::yield_if_needed().await;
        }
        for acl in theirs.iter().filter(|acl| acl.resource != Resource::Topic) {
            if self.takes_other_acl(acl, &users) {
                wanted.insert(acl.clone());
            } else {
                plan.notes.add(
                    describe(acl),
                    "not copied, as it reaches beyond the mirror's topics; if a client needs it here, use `millrace acl add`",
                );
            }
            rt::yield_if_needed().await;
        }
        Ok(wanted)
    }

    /// The topics that keep an ACL which the source has withdrawn. Deleting a topic with its ACLs must not expose the copy.
    fn keeping<'b>(&'b self, acl: &'b Acl) -> impl Iterator<Item = Acl> {
        let orphaned = matching(acl, &self.orphaned).filter(move |_| !acl.allows);
        matching(acl, &self.promoted)
            .chain(orphaned)
            .filter(move |_| acl.resource == Resource::Topic)
            .map(move |topic| narrowed(acl, topic))
    }

    /// Whether the mirror has to take over an ACL that both clusters have, so that its removal follows.
    fn adopts(&self, acl: &Acl) -> bool {
        let mut mirrors = self.image.mirrors.all();
        self.image.feature_level >= FeatureLevel::V7
            && !mirrors.any(|mirror| !mirror.has_ended && mirror.has_added(acl))
    }

    fn applies_to_arrivals(&self, acl: &Acl) -> bool {
        match acl.resource {
            Resource::Topic => matches_any(acl, &self.arriving),
            _ => self.copied.len() == self.arriving.len() && self.is_dedicated(),
        }
    }
}

/// `None` if no ACL follows.
async fn read(
    client: &SourceClient,
    image: &Image,
    mirror: &Mirror,
) -> Result<Option<Vec<Acl>>, String> {
    if !mirror.spec.copies_acls {
        return Ok(None);
    }
    match client.call_any(|connection| connection.acls()).await.map_err(|error| error.0)? {
        Ok(Some(_)) if !image.has_authorizer() => Err(
            "the source enforces ACLs and this cluster has no authorization, so every client could read the copy; enable authorization \
             here, for example with --first-user, or pass --no-acls to `millrace mirror create`".into(),
        ),
        Ok(acls) => Ok(acls),
        Err(ResourceError::Denied) => Err("the source denies Describe on the cluster, which listing its ACLs needs; grant it, or pass --no-acls".into()),
        Err(error) => Err(format!("cannot list the ACLs: {error}")),
    }
}

/// `source` has to be the listing from which the topics are planned, so that no topic arrives before its ACLs.
pub(super) async fn plan(
    client: &SourceClient,
    image: &Image,
    mirror: &Mirror,
    (selection, source): (&Selection, &SourceMetadata),
) -> Result<AclPlan, String> {
    let mut plan = AclPlan::default();
    let Some(theirs) = read(client, image, mirror).await? else {
        return Ok(plan);
    };
    let theirs = BTreeSet::from_iter(theirs);
    let scope = Scope::new(image, mirror, selection, source).await;
    let wanted = scope.project(&theirs, &mut plan).await?;
    let (mut add, mut remove) = (BTreeSet::new(), Vec::<Acl>::new());
    for acl in &wanted {
        if !image.acls.contains(acl) || scope.adopts(acl) {
            add.insert(acl.clone());
        }
        rt::yield_if_needed().await;
    }
    for acl in image.acls.iter() {
        rt::yield_if_needed().await;
        if wanted.contains(acl) || scope.is_frozen(acl) {
            continue;
        }
        if mirror.has_added(acl) {
            let kept: Vec<Acl> = scope.keeping(acl).collect();
            if !kept.contains(acl) {
                remove.push(acl.clone());
                add.extend(kept.into_iter().filter(|acl| !image.acls.contains(acl)));
            }
        } else if !theirs.contains(acl) && scope.applies_to_arrivals(acl) {
            plan.local.push(acl.clone());
        }
    }
    if image.broker_config.allow_everyone_if_no_acl_found {
        // `remove` is sorted, as the image's ACLs are.
        let staying = image
            .acls
            .iter()
            .filter(|acl| remove.binary_search(acl).is_err());
        let exposed = without_acls(staying.chain(&add), scope.copied.clone());
        // Removing a topic's last ACL would grant more than keeping it.
        remove.retain(|acl| acl.resource != Resource::Topic || !matches_any(acl, &exposed));
        plan.exposed = exposed.into_iter().map(str::to_owned).collect();
    }
    plan.count = wanted.len();
    plan.change = (!add.is_empty() || !remove.is_empty()).then(|| MirrorChange::ChangeAcls {
        mirror: mirror.spec.name.clone(),
        add: Vec::from_iter(add),
        remove,
    });
    Ok(plan)
}

/// Kafka hides its own `allow.everyone.if.no.acl.found`, so a topic without an ACL counts as closed there.
pub(super) fn check_exposed(topics: &[String]) -> Result<(), String> {
    if topics.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{}: no ACL of the source applies, so allow.everyone.if.no.acl.found would let every client use the copy; unset that setting \
         here, or give each topic an ACL at the source, for User:* if it is meant to be open",
        enumerate(topics)
    ))
}

/// Only the operator knows whether these topics are fenced for their cutover, or for good.
pub(super) fn describe_fenced<'a>(topics: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let mut topics = topics.into_iter().peekable();
    topics.peek()?;
    Some(format!(
        "{}: the source has begun to deny Write to User:*, which counts as the fence of a cutover, so a promotion makes the topic \
         writable here; to keep it read-only, add that ACL here",
        enumerate(topics)
    ))
}
