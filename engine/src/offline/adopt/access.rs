//! Adopts Kafka's ACLs. From feature level 7 on, a broker that has ACLs does not start without authorization.

use super::Options;
use super::findings::Findings;
use super::kafka_metadata::KafkaMetadata;
use millrace_meta::access::{Acl, Pattern, Resource, widening};
use millrace_meta::{Command, FeatureLevel, Image, machine};
use std::collections::BTreeSet;

const ACLS_PER_COMMAND: usize = 1000;
const REMEDY: &str = "use --no-acls to adopt the topics without ACLs";

/// The ACLs to adopt: all but those of skipped topics.
pub fn select(
    options: &Options,
    metadata: Option<&KafkaMetadata>,
    findings: &mut Findings,
) -> Vec<Acl> {
    let all = Vec::from_iter(metadata.iter().flat_map(|metadata| metadata.acls.values()));
    if options.no_acls {
        findings.skip(format!("{} ACLs", all.len()), "excluded by --no-acls");
        return Vec::new();
    }
    // Leaving it out could drop a Deny.
    if all.contains(&&None) {
        findings.reject(format!("Kafka has an ACL of an unknown kind: {REMEDY}"));
    }
    let is_skipped = |acl: &Acl| {
        (acl.resource, acl.pattern) == (Resource::Topic, Pattern::Literal)
            && options.skip.contains(&acl.name)
    };
    let acls = Vec::from_iter(
        all.into_iter()
            .flatten()
            .filter(|acl| !is_skipped(acl))
            .cloned(),
    );
    let settings = options.kafka_settings.as_ref();
    let authorizer = settings.and_then(|settings| settings.get("authorizer.class.name"));
    if acls.is_empty() && authorizer.is_some_and(|class| !class.trim().is_empty()) {
        findings.reject(format!(
            "Kafka has an authorizer, but these directories have no ACL that would keep the topics closed: {REMEDY}, and start the \
             broker with that authorizer"
        ));
    }
    acls
}

pub fn commands(acls: &[Acl]) -> impl Iterator<Item = Command> {
    acls.chunks(ACLS_PER_COMMAND)
        .map(|acls| Command::ChangeAcls {
            add: acls.to_vec(),
            remove: Vec::new(),
        })
}

/// Why the ACLs and the `adopted` topics cannot be merged into the data directory whose metadata is `image`.
pub fn problem(acls: &[Acl], image: &Image, adopted: &BTreeSet<&str>) -> Option<String> {
    if acls.is_empty() {
        return None;
    }
    let mut merged = image.clone();
    let applied = image.require_level(FeatureLevel::V7).and_then(|()| {
        commands(acls).try_for_each(|command| machine::apply(&mut merged, &command).map(drop))
    });
    if let Err(why) = applied {
        return Some(format!("cannot adopt Kafka's ACLs: {why} ({REMEDY})"));
    }
    // Without ACLs or users, the topics here are open already.
    let is_protected = !image.acls.is_empty() || !image.users.is_empty();
    let names = image.topics().map(|topic| topic.name.as_str());
    let own = BTreeSet::from_iter(names.filter(|name| is_protected && !adopted.contains(name)));
    let grant = widening::first_grant(image.acls.iter(), acls, adopted)
        .map(|grant| format!("in the data directory, {grant}"))
        .or_else(|| {
            widening::first_grant(acls, image.acls.iter(), &own)
                .map(|grant| format!("from Kafka, {grant} of the data directory"))
        })?;
    Some(format!(
        "{grant}: remove that ACL, adopt into a new data directory, or {REMEDY}"
    ))
}
