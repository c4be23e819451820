//! Maps the engine's errors to Kafka's error codes.
//!
//! Every match is exhaustive, so a new engine error does not compile until it has a code.

use millrace_base::error::{PartitionError, SizeLimit};
use millrace_coord::share::types::ShareError;
use millrace_coord::streams::StreamsError;
use millrace_coord::txn::types::TxnError;
use millrace_coord::types::GroupError;
use millrace_engine::api::UpgradeError;
use millrace_meta::{ApplyError, ConfigError, MetaError};
use millrace_records::BatchError;
use millrace_storage::requests::AlterLogDirError;
use millrace_wire::ErrorCode;

/// The code of a partition-level error.
pub(crate) fn partition(error: &PartitionError) -> ErrorCode {
    match error {
        PartitionError::Unknown => ErrorCode::UnknownTopicOrPartition,
        PartitionError::NotLeader => ErrorCode::NotLeaderOrFollower,
        PartitionError::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
        PartitionError::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
        PartitionError::FencedEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        PartitionError::UnknownEpoch { .. } => ErrorCode::UnknownLeaderEpoch,
        PartitionError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        PartitionError::Corrupt(error) => batch(error),
        PartitionError::InvalidRecord(_) | PartitionError::WideWindow => ErrorCode::InvalidRecord,
        PartitionError::UnsupportedCompression => ErrorCode::UnsupportedCompressionType,
        PartitionError::RefusedRecords(refused) => {
            if refused.by_time {
                ErrorCode::InvalidTimestamp
            } else {
                ErrorCode::InvalidRecord
            }
        }
        // Kafka's code if a decompressor fails.
        PartitionError::Unreadable(_) => ErrorCode::UnknownServerError,
        PartitionError::TooLarge { limit, .. } => match limit {
            SizeLimit::Topic | SizeLimit::Journal | SizeLimit::Replica => {
                ErrorCode::MessageTooLarge
            }
            SizeLimit::Segment => ErrorCode::RecordListTooLarge,
        },
        PartitionError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        PartitionError::ProducerFenced { .. } => ErrorCode::InvalidProducerEpoch,
        PartitionError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        PartitionError::DuplicateSequence { .. } => ErrorCode::DuplicateSequenceNumber,
        PartitionError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
        PartitionError::Mirrored => ErrorCode::NotEnoughReplicas,
        PartitionError::Policy(_) => ErrorCode::PolicyViolation,
        PartitionError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        // Retriable. Kafka's code for a failing disk, used here for a full one as well.
        PartitionError::Storage(_)
        | PartitionError::DiskFailed
        | PartitionError::DiskStalled
        | PartitionError::DiskFull { .. } => ErrorCode::KafkaStorageError,
        // Clients retry without refreshing their metadata: this broker is the right one.
        PartitionError::Busy
        | PartitionError::TooManyProducers
        | PartitionError::TimedOut
        | PartitionError::NotReplicated => ErrorCode::RequestTimedOut,
        // Clients refresh their metadata and retry, and so find the next leader.
        PartitionError::Stopping => ErrorCode::NotLeaderOrFollower,
    }
}

pub(crate) fn alter_log_dir(error: &AlterLogDirError) -> ErrorCode {
    match error {
        AlterLogDirError::LogDirNotFound => ErrorCode::LogDirNotFound,
        AlterLogDirError::LogDirCordoned => ErrorCode::InvalidReplicaAssignment,
        AlterLogDirError::ReplicaNotAvailable => ErrorCode::ReplicaNotAvailable,
        AlterLogDirError::TopicNameTooLong => ErrorCode::InvalidTopicException,
        AlterLogDirError::Partition(error) => partition(error),
    }
}

fn batch(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::Short { .. } | BatchError::Length(_) | BatchError::Crc => {
            ErrorCode::CorruptMessage
        }
        BatchError::Magic(_) => ErrorCode::UnsupportedForMessageFormat,
        BatchError::Codec(_) => ErrorCode::UnsupportedCompressionType,
        BatchError::Count { .. }
        | BatchError::Control
        | BatchError::BaseOffset(_)
        | BatchError::Producer(_)
        | BatchError::Records(_) => ErrorCode::InvalidRecord,
    }
}

/// Whether Kafka returns the log start offset with this produce error.
pub(crate) fn has_log_start(error: &PartitionError) -> bool {
    !matches!(
        partition(error),
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
    )
}

/// The code of a rejected or failed metadata change.
pub(crate) fn meta(error: &MetaError) -> ErrorCode {
    match error {
        MetaError::Refused(error) => apply(error),
        MetaError::TooLarge { .. } => ErrorCode::InvalidRequest,
        MetaError::DiskFull { .. } => ErrorCode::KafkaStorageError,
        MetaError::NotLeader => ErrorCode::NotController,
        // The client tries another broker, or this one once it is back.
        MetaError::Closed => ErrorCode::BrokerNotAvailable,
        MetaError::Short(_)
        | MetaError::Failed(_)
        | MetaError::Io { .. }
        | MetaError::Missing { .. }
        | MetaError::Old { .. }
        | MetaError::Forgotten { .. }
        | MetaError::Removed { .. }
        | MetaError::Diverged { .. }
        | MetaError::Damaged { .. }
        | MetaError::UnknownCommand { .. }
        | MetaError::Snapshot { .. } => ErrorCode::KafkaStorageError,
        MetaError::NewerVersion { .. }
        | MetaError::UnsupportedFeatureLevel { .. }
        | MetaError::WrongNode { .. }
        | MetaError::NeedsSeeds { .. }
        | MetaError::Raft(_) => ErrorCode::UnknownServerError,
        MetaError::Config(error) => config(error),
    }
}

/// The code of a failed change of the feature level.
pub(crate) fn upgrade(error: &UpgradeError) -> ErrorCode {
    match error {
        UpgradeError::Blocked(_) if error.is_transient() => ErrorCode::FeatureUpdateFailed,
        // As in Kafka, where a registered broker does not support the level.
        UpgradeError::Blocked(_) | UpgradeError::UnsupportedLevel { .. } => {
            ErrorCode::InvalidUpdateVersion
        }
        UpgradeError::NotAMember(_) => ErrorCode::InvalidRequest,
        UpgradeError::NoQuorum => ErrorCode::RequestTimedOut,
        UpgradeError::Meta(error) => meta(error),
    }
}

fn apply(error: &ApplyError) -> ErrorCode {
    match error {
        ApplyError::TopicExists(_) => ErrorCode::TopicAlreadyExists,
        // Handlers look topics up first, so this one was deleted meanwhile.
        ApplyError::UnknownTopic(_) => ErrorCode::UnknownTopicOrPartition,
        ApplyError::InvalidTopicId(_) => ErrorCode::InvalidRequest,
        ApplyError::InvalidTopicName(_) => ErrorCode::InvalidTopicException,
        ApplyError::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        ApplyError::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        ApplyError::InvalidAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        ApplyError::InvalidConfig(error) => config(error),
        ApplyError::InvalidGroup
        | ApplyError::InvalidUser(_)
        | ApplyError::InvalidAcl(_)
        | ApplyError::InvalidQuota(_) => ErrorCode::InvalidRequest,
        ApplyError::UsersExist => ErrorCode::DuplicateResource,
        ApplyError::UnknownNode(_) => ErrorCode::BrokerIdNotRegistered,
        ApplyError::InvalidRegistration(_) | ApplyError::OnlyCopy { .. } => {
            ErrorCode::InvalidRegistration
        }
        ApplyError::NodeRuns(_) | ApplyError::NodeExists(_) => {
            ErrorCode::DuplicateBrokerRegistration
        }
        ApplyError::OutdatedNode { .. } => ErrorCode::UnsupportedVersion,
        ApplyError::NodeRemoved(_) => ErrorCode::BrokerIdNotRegistered,
        ApplyError::LevelTooLow { .. }
        | ApplyError::StopPermitTaken(_)
        | ApplyError::Operation(_) => ErrorCode::InvalidRequest,
        ApplyError::MemberChanged(_) => ErrorCode::FeatureUpdateFailed,
        ApplyError::InvalidProducerIdCount => ErrorCode::InvalidRequest,
        ApplyError::ProducerIdsExhausted => ErrorCode::UnknownServerError,
        ApplyError::Limit { .. } => ErrorCode::PolicyViolation,
    }
}

fn config(error: &ConfigError) -> ErrorCode {
    match error {
        ConfigError::UnknownTopicConfig(_)
        | ConfigError::UnknownGroupConfig(_)
        | ConfigError::Invalid { .. }
        | ConfigError::Conflict(_)
        | ConfigError::NotAList { .. }
        | ConfigError::Limit { .. } => ErrorCode::InvalidConfig,
        ConfigError::InvalidName(_)
        | ConfigError::ReadOnly(_)
        | ConfigError::PerBrokerOnly(_)
        | ConfigError::PerListenerOnly(_)
        | ConfigError::Unavailable { .. }
        | ConfigError::DuplicateName(_) => ErrorCode::InvalidRequest,
    }
}

/// The code of a group coordinator error.
pub(crate) fn group(error: GroupError) -> ErrorCode {
    match error {
        // Clients look the coordinator up again, until their own timeout.
        GroupError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        GroupError::NotCoordinator => ErrorCode::NotCoordinator,
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::GroupIdNotFound | GroupError::CustomAssignor => ErrorCode::GroupIdNotFound,
        GroupError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        GroupError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        GroupError::GroupSubscribedToTopic => ErrorCode::GroupSubscribedToTopic,
        GroupError::UnwrittenDeadLetters => ErrorCode::PolicyViolation,
        GroupError::UnknownMemberId => ErrorCode::UnknownMemberId,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::FencedInstanceId => ErrorCode::FencedInstanceId,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::InconsistentGroupProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::OffsetMetadataTooLarge => ErrorCode::OffsetMetadataTooLarge,
        GroupError::InvalidCommitOffsetSize => ErrorCode::InvalidCommitOffsetSize,
        GroupError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        // A retry would change nothing, and Kafka has no code for it.
        GroupError::RecordTooLarge => ErrorCode::UnknownServerError,
        GroupError::UnstableOffsetCommit => ErrorCode::UnstableOffsetCommit,
        GroupError::StaleMemberEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::UnreleasedInstanceId => ErrorCode::UnreleasedInstanceId,
        GroupError::UnsupportedAssignor => ErrorCode::UnsupportedAssignor,
        GroupError::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        GroupError::InvalidRegularExpression(_) => ErrorCode::InvalidRegularExpression,
        GroupError::Txn(error) => txn(error),
    }
}

pub(crate) fn streams(error: &StreamsError) -> ErrorCode {
    match error {
        StreamsError::Group(error) => group(*error),
        StreamsError::NotEnabled => ErrorCode::UnsupportedVersion,
        StreamsError::OtherGroupType(_) => ErrorCode::GroupIdNotFound,
        StreamsError::InvalidRequest(_) | StreamsError::TopologyMismatch => {
            ErrorCode::InvalidRequest
        }
        StreamsError::InvalidTopology(_) | StreamsError::TooLarge(..) => {
            ErrorCode::StreamsInvalidTopology
        }
    }
}

/// The code of a share group error.
pub(crate) fn share(error: &ShareError) -> ErrorCode {
    match error {
        // Clients look the coordinator up again, until their own timeout.
        ShareError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        ShareError::NotCoordinator => ErrorCode::NotCoordinator,
        ShareError::GroupIdNotFound => ErrorCode::GroupIdNotFound,
        ShareError::NonEmptyGroup => ErrorCode::NonEmptyGroup,
        ShareError::UnwrittenDeadLetters => ErrorCode::PolicyViolation,
        ShareError::GroupMaxSizeReached => ErrorCode::GroupMaxSizeReached,
        ShareError::UnknownMemberId => ErrorCode::UnknownMemberId,
        ShareError::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        ShareError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        ShareError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        ShareError::InvalidRecordState => ErrorCode::InvalidRecordState,
        ShareError::SessionNotFound => ErrorCode::ShareSessionNotFound,
        ShareError::InvalidSessionEpoch => ErrorCode::InvalidShareSessionEpoch,
        ShareError::SessionLimitReached => ErrorCode::ShareSessionLimitReached,
        ShareError::FencedStateEpoch => ErrorCode::FencedStateEpoch,
        ShareError::Partition(error) => partition(error),
    }
}

/// Like [`share`], for ShareFetch and ShareAcknowledge: clients expect no coordinator errors there, but retry these codes.
pub(crate) fn share_partition(error: &ShareError) -> ErrorCode {
    match error {
        ShareError::NotAvailable | ShareError::NotCoordinator => ErrorCode::KafkaStorageError,
        ShareError::FencedStateEpoch => ErrorCode::NotLeaderOrFollower,
        ShareError::GroupIdNotFound
        | ShareError::NonEmptyGroup
        | ShareError::UnwrittenDeadLetters
        | ShareError::GroupMaxSizeReached
        | ShareError::UnknownMemberId
        | ShareError::FencedMemberEpoch
        | ShareError::InvalidRequest(_)
        | ShareError::UnknownTopicOrPartition
        | ShareError::InvalidRecordState
        | ShareError::SessionNotFound
        | ShareError::InvalidSessionEpoch
        | ShareError::SessionLimitReached
        | ShareError::Partition(_) => share(error),
    }
}

/// The code of a transaction coordinator error.
pub(crate) fn txn(error: TxnError) -> ErrorCode {
    match error {
        // Clients look the coordinator up again, until their own timeout.
        TxnError::NotAvailable => ErrorCode::CoordinatorNotAvailable,
        TxnError::NotCoordinator => ErrorCode::NotCoordinator,
        TxnError::InvalidRequest => ErrorCode::InvalidRequest,
        TxnError::InvalidTimeout => ErrorCode::InvalidTransactionTimeout,
        TxnError::ConcurrentTransactions => ErrorCode::ConcurrentTransactions,
        TxnError::InvalidTxnState => ErrorCode::InvalidTxnState,
        TxnError::ProducerFenced => ErrorCode::ProducerFenced,
        TxnError::InvalidProducerIdMapping => ErrorCode::InvalidProducerIdMapping,
        TxnError::TransactionAbortable => ErrorCode::TransactionAbortable,
        TxnError::NotFound => ErrorCode::TransactionalIdNotFound,
        // Kafka has no such limit, and a retry would change nothing.
        TxnError::TooManyPartitions => ErrorCode::PolicyViolation,
        TxnError::RecordTooLarge => ErrorCode::UnknownServerError,
    }
}

/// Like [`txn`], but returns the equivalent INVALID_PRODUCER_EPOCH to request versions that predate PRODUCER_FENCED.
pub(crate) fn txn_compat(error: TxnError, supports_producer_fenced: bool) -> ErrorCode {
    match txn(error) {
        ErrorCode::ProducerFenced if !supports_producer_fenced => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// The code of a group coordinator's result.
pub(crate) fn result(result: Result<(), GroupError>) -> ErrorCode {
    result.map_or_else(group, |()| ErrorCode::None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_base::error::{RecordFault, RefusedRecords};
    use millrace_types::{LeaderEpoch, Offset, ProducerEpoch};

    #[test]
    fn partition_errors_map_to_kafka_codes() {
        let check = |error: PartitionError, expected: i16| {
            assert_eq!(partition(&error).code(), expected, "{error}");
        };
        check(PartitionError::Unknown, 3);
        check(PartitionError::NotLeader, 6);
        check(PartitionError::NotEnoughReplicas { have: 1, need: 2 }, 19);
        check(
            PartitionError::FencedEpoch {
                theirs: LeaderEpoch(1),
                ours: LeaderEpoch(2),
            },
            74,
        );
        check(
            PartitionError::UnknownEpoch {
                theirs: LeaderEpoch(3),
                ours: LeaderEpoch(2),
            },
            75,
        );
        check(
            PartitionError::OffsetOutOfRange {
                wanted: Offset(9),
                log_start: Offset(0),
                end: Offset(3),
            },
            1,
        );
        check(PartitionError::Corrupt(BatchError::Crc), 2);
        check(PartitionError::Corrupt(BatchError::Magic(1)), 43);
        check(PartitionError::Corrupt(BatchError::Codec(7)), 76);
        check(PartitionError::from_batch(BatchError::Control), 87);
        check(
            PartitionError::from_batch(BatchError::BaseOffset(Offset(5))),
            87,
        );
        check(PartitionError::InvalidRecord("no key"), 87);
        check(PartitionError::UnsupportedCompression, 76);
        check(PartitionError::Unreadable("no gzip".into()), -1);
        for (faults, code) in [
            (vec![RecordFault::NoKey], 87),
            (vec![RecordFault::NoKey, RecordFault::AppendTime], 32),
        ] {
            let mut refused = RefusedRecords::default();
            (0..)
                .zip(faults)
                .for_each(|(n, fault)| refused.note(n, Some(fault)));
            check(PartitionError::RefusedRecords(refused.into()), code);
        }
        for (limit, code) in [
            (SizeLimit::Topic, 10),
            (SizeLimit::Journal, 10),
            (SizeLimit::Segment, 18),
        ] {
            let (size, max) = (2, 1);
            check(PartitionError::TooLarge { size, max, limit }, code);
        }
        check(
            PartitionError::OutOfOrderSequence {
                producer_id: 1,
                got: 5,
                expected: 3,
            },
            45,
        );
        check(
            PartitionError::ProducerFenced {
                producer_id: 1,
                got: ProducerEpoch::FIRST,
                current: ProducerEpoch(1),
            },
            47,
        );
        check(
            PartitionError::DuplicateSequence {
                producer_id: 1,
                got: 0,
            },
            46,
        );
        check(PartitionError::InvalidTxnState { producer_id: 1 }, 48);
        check(PartitionError::Policy("compacted"), 44);
        check(PartitionError::InvalidRequest("x"), 42);
        check(PartitionError::Storage("EIO".into()), 56);
        check(PartitionError::DiskFull { free: 1, kept: 2 }, 56);
        check(PartitionError::DiskFailed, 56);
        check(PartitionError::DiskStalled, 56);
        check(PartitionError::Mirrored, 19);
        check(PartitionError::WideWindow, 87);
        check(PartitionError::Busy, 7);
        check(PartitionError::TooManyProducers, 7);
        check(PartitionError::TimedOut, 7);
        check(PartitionError::Stopping, 6);
    }

    #[test]
    fn coordinator_errors_map_to_kafka_codes() {
        let all = [
            (GroupError::NotAvailable, 15),
            (GroupError::NotCoordinator, 16),
            (GroupError::InvalidGroupId, 24),
            (GroupError::GroupIdNotFound, 69),
            (GroupError::NonEmptyGroup, 68),
            (GroupError::GroupMaxSizeReached, 81),
            (GroupError::GroupSubscribedToTopic, 86),
            (GroupError::UnknownMemberId, 25),
            (GroupError::MemberIdRequired, 79),
            (GroupError::FencedInstanceId, 82),
            (GroupError::IllegalGeneration, 22),
            (GroupError::RebalanceInProgress, 27),
            (GroupError::InconsistentGroupProtocol, 23),
            (GroupError::InvalidSessionTimeout, 26),
            (GroupError::OffsetMetadataTooLarge, 12),
            (GroupError::InvalidCommitOffsetSize, 28),
            (GroupError::UnknownTopicOrPartition, 3),
            (GroupError::RecordTooLarge, -1),
            (GroupError::UnstableOffsetCommit, 88),
            (GroupError::StaleMemberEpoch, 113),
            (GroupError::FencedMemberEpoch, 110),
            (GroupError::UnreleasedInstanceId, 111),
            (GroupError::UnsupportedAssignor, 112),
            (GroupError::CustomAssignor, 69),
            (GroupError::UnsupportedVersion, 35),
            (GroupError::InvalidRegularExpression(""), 128),
            (GroupError::Txn(TxnError::NotAvailable), 15),
            (GroupError::Txn(TxnError::NotCoordinator), 16),
            (GroupError::Txn(TxnError::InvalidRequest), 42),
            (GroupError::Txn(TxnError::InvalidTimeout), 50),
            (GroupError::Txn(TxnError::ConcurrentTransactions), 51),
            (GroupError::Txn(TxnError::InvalidTxnState), 48),
            (GroupError::Txn(TxnError::ProducerFenced), 90),
            (GroupError::Txn(TxnError::InvalidProducerIdMapping), 49),
            (GroupError::Txn(TxnError::TransactionAbortable), 120),
            (GroupError::Txn(TxnError::NotFound), 105),
            (GroupError::Txn(TxnError::TooManyPartitions), 44),
            (GroupError::Txn(TxnError::RecordTooLarge), -1),
        ];
        for (error, code) in all {
            assert_eq!(result(Err(error)).code(), code, "{error}");
        }
        let fenced = |knows| txn_compat(TxnError::ProducerFenced, knows).code();
        assert_eq!((fenced(true), fenced(false)), (90, 47));
        assert_eq!(result(Ok(())), ErrorCode::None);
    }
}
