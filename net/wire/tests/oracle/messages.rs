//! Compares every request and response with the oracle, the crate `kafka-protocol`, using random values.
//!
//! Both codecs must decode the same bytes to the same fields, by name, and encode them to the same bytes again. That
//! checks the order, type, versions, default and tag of each field.
use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message as OracleMessage};
use millrace_wire::{self as wire, Message, WireError};

use crate::debug_tree::Tree;
use crate::support::{Generate, Rng, decode, encode};

/// Values compared for each version.
const ROUNDS: usize = 60;

/// Fields that may have another name in the oracle: ours, then theirs.
const RENAMED: &[(&str, &str)] = &[
    ("generation_id", "generation_id_or_member_epoch"),
    ("match_name", "_match"),
];

/// Fields that only one codec has, because only that codec knows their versions.
const ONE_SIDED: &[(&str, &str)] = &[
    ("ApiVersionsRequest", "cluster_id"),
    ("ApiVersionsRequest", "node_id"),
    ("DeletableGroupResult", "error_message"),
    ("DescribeLogDirsResult", "is_cordoned"),
    ("DescribedShareOffset", "lag"),
    ("InitProducerIdRequest", "enable_2_pc"),
    ("InitProducerIdRequest", "keep_prepared_txn"),
    ("InitProducerIdResponse", "ongoing_txn_producer_id"),
    ("InitProducerIdResponse", "ongoing_txn_producer_epoch"),
    ("OffsetFetchRequestTopic", "topic_id"),
    ("OffsetFetchResponseTopic", "topic_id"),
    ("ShareAcknowledgeRequest", "is_renew_ack"),
    ("ShareAcknowledgeResponse", "acquisition_lock_timeout_ms"),
    ("ShareFetchPartition", "partition_max_bytes"),
    ("ShareFetchRequest", "share_acquire_mode"),
    ("ShareFetchRequest", "is_renew_ack"),
    ("TxnOffsetCommitRequestTopic", "topic_id"),
    ("TxnOffsetCommitResponseTopic", "topic_id"),
    ("WritableTxnMarker", "transaction_version"),
];

/// Fields that old versions of these messages cannot set to null; see `null_is_rejected_in_old_versions`.
const NULLABLE_LATER: &[(&str, &str)] = &[
    ("DeleteTopicsResponse", "name"),
    ("JoinGroupResponse", "protocol_name"),
    ("MetadataRequest", "topics"),
    ("MetadataRequest", "name"),
    ("MetadataResponse", "name"),
    ("OffsetFetchRequest", "topics"),
];

macro_rules! oracle_test {
    // Kafka does not have this API.
    (manage_cluster, $request:ident, $response:ident) => {};
    ($module:ident, $request:ident, $response:ident) => {
        #[test]
        fn $module() {
            compare::<wire::$module::$request, kafka_protocol::messages::$request>();
            compare::<wire::$module::$response, kafka_protocol::messages::$response>();
        }
    };
}

macro_rules! oracle_tests {
    ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {
        $(oracle_test!($module, $request, $response);)*
    };
}
wire::for_each_api!(oracle_tests);

/// Compares the versions that both codecs know. In the others, values must survive a round trip.
fn compare<M, O>()
where
    M: Message + Generate<Rng> + Default + PartialEq + Debug,
    O: OracleMessage + Encodable + Decodable + Default + Debug,
{
    let mut rng = Rng::seeded(M::NAME);
    let shared = M::VERSIONS.0.max(O::VERSIONS.min)..=M::VERSIONS.1.min(O::VERSIONS.max);
    assert!(!shared.is_empty(), "no version of {} is shared", M::NAME);
    for version in M::VERSIONS.0..=M::VERSIONS.1 {
        let context = format!("{} v{version}", M::NAME);
        for _ in 0..ROUNDS {
            let ours = M::generate(&mut rng, version);
            let bytes = encode(&ours, version).expect(&context);
            let decoded = decode::<M>(bytes.clone(), version);
            assert_eq!(decoded.as_ref(), Ok(&ours), "{context}");
            if !shared.contains(&version) || has_null_share_records(M::NAME, &ours) {
                continue;
            }
            let theirs = compare_decoded::<M, O>(bytes, version);

            // A tagged field whose range is too narrow is never generated in the versions that it lacks, so the oracle
            // carries values over to the adjacent versions. It rejects a value that a version cannot represent.
            for adjacent in [version - 1, version + 1] {
                let mut bytes = BytesMut::new();
                if shared.contains(&adjacent) && theirs.encode(&mut bytes, adjacent).is_ok() {
                    match decode::<M>(bytes.clone().freeze(), adjacent) {
                        // The oracle writes null in every version.
                        Err(WireError::UnexpectedNull { field, .. })
                            if NULLABLE_LATER.contains(&(M::NAME, field)) => {}
                        _ => drop(compare_decoded::<M, O>(bytes.freeze(), adjacent)),
                    }
                }
            }
        }
    }
    let context = format!("the default {}", M::NAME);
    assert_same_fields(&M::default(), &O::default(), &context);
}

/// `Records` may be null wherever it is used, but the oracle has no null records in ShareFetch.
fn has_null_share_records(name: &str, message: &dyn Debug) -> bool {
    name == "ShareFetchResponse" && format!("{message:?}").contains("Records(null)")
}

/// Decodes `bytes` with both codecs, compares the fields and encodes both again. Returns the oracle's message.
fn compare_decoded<M, O>(bytes: Bytes, version: i16) -> O
where
    M: Message + Debug,
    O: Encodable + Decodable + Debug,
{
    let context = format!("{} v{version}", M::NAME);
    let ours = decode::<M>(bytes.clone(), version).expect(&context);
    let theirs = O::decode(&mut bytes.clone(), version).expect(&context);
    assert_same_fields(&ours, &theirs, &context);

    let mut their_bytes = BytesMut::new();
    theirs.encode(&mut their_bytes, version).expect(&context);
    assert_eq!(their_bytes.freeze(), bytes, "{context}");
    assert_eq!(encode(&ours, version), Ok(bytes), "{context}");
    theirs
}

fn assert_same_fields(ours: &dyn Debug, theirs: &dyn Debug, context: &str) {
    let (ours, theirs) = (format!("{ours:?}"), format!("{theirs:?}"));
    if let Err(difference) = compare_trees(&Tree::parse(&ours), &Tree::parse(&theirs)) {
        panic!("{context}: {difference}");
    }
}

fn compare_trees(ours: &Tree, theirs: &Tree) -> Result<(), String> {
    match (ours, theirs) {
        (Tree::Struct(name, ours), Tree::Struct(_, theirs)) => compare_structs(name, ours, theirs),
        // Secrets and records do not print their bytes.
        _ if is_hidden(ours) || *ours == Tree::Leaf("Records") => Ok(()),
        (Tree::List(ours), Tree::List(theirs)) if ours.len() == theirs.len() => {
            let mut pairs = ours.iter().zip(theirs);
            pairs.try_for_each(|(ours, theirs)| compare_trees(ours, theirs))
        }
        (Tree::Some(ours), Tree::Some(theirs)) => compare_trees(ours, theirs),
        // The default of a nullable field is null here, and empty in the oracle unless Kafka's schema says otherwise.
        (Tree::Leaf("None"), Tree::Some(theirs)) if is_empty(theirs) => Ok(()),
        _ if ours == theirs => Ok(()),
        _ => Err(format!("{ours:?}, but {theirs:?} in the oracle")),
    }
}

fn compare_structs(
    name: &str,
    ours: &[(&str, Tree)],
    theirs: &[(&str, Tree)],
) -> Result<(), String> {
    let mut unmatched: Vec<_> = theirs.iter().collect();
    for (field, value) in ours {
        let renamed = RENAMED.iter().find(|(ours, _)| ours == field);
        let their_field = renamed.map_or(field, |(_, theirs)| theirs);
        let at = unmatched
            .iter()
            .position(|(name, _)| name == field || name == their_field);
        let at = match at {
            Some(at) => at,
            None if ONE_SIDED.contains(&(name, field)) => continue,
            None => return Err(format!("the oracle lacks {name}.{field}")),
        };
        // Two swapped secrets look alike, so their position is compared.
        if is_hidden(value) && at != 0 {
            return Err(format!("{name}.{field} is out of order"));
        }
        let (_, theirs) = unmatched.remove(at);
        compare_trees(value, theirs).map_err(|error| format!("{name}.{field}: {error}"))?;
    }
    for (field, value) in unmatched {
        let no_unknown_tags = *field == "unknown_tagged_fields" && is_empty(value);
        if !no_unknown_tags && !ONE_SIDED.contains(&(name, field)) {
            return Err(format!("only the oracle has {name}.{field}: {value:?}"));
        }
    }
    Ok(())
}

fn is_hidden(tree: &Tree) -> bool {
    matches!(tree, Tree::List(elements) if elements[..] == [Tree::Leaf("hidden")])
}

fn is_empty(tree: &Tree) -> bool {
    match tree {
        Tree::Struct(_, fields) => fields.is_empty(),
        Tree::List(elements) => elements.is_empty(),
        Tree::Some(_) => false,
        Tree::Leaf(text) => *text == "\"\"",
    }
}

/// The oracle does not know in which versions a field may be null, so these ranges come from Kafka's schemas.
#[test]
fn null_is_rejected_in_old_versions() {
    let mut rng = Rng::seeded("null");
    macro_rules! check {
        ($module:ident::$name:ident.$field:ident, $rejected:expr) => {
            let (min, max) = wire::$module::$name::VERSIONS;
            for version in min..=max {
                let mut value = wire::$module::$name::generate(&mut rng, version);
                value.$field = None;
                let field = stringify!($field);
                let expected = ($rejected)
                    .contains(&version)
                    .then_some(WireError::UnexpectedNull { field, version });
                assert_eq!(
                    encode(&value, version).err(),
                    expected,
                    "{} v{version}",
                    stringify!($name)
                );
            }
        };
    }
    check!(delete_topics::DeletableTopicResult.name, ..6);
    check!(join_group::JoinGroupResponse.protocol_name, ..7);
    check!(metadata::MetadataRequest.topics, ..1);
    check!(metadata::MetadataRequestTopic.name, ..10);
    check!(metadata::MetadataResponseTopic.name, ..12);
    check!(offset_fetch::OffsetFetchRequest.topics, ..2);
}
