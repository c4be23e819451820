//! AlterClientQuotas: sets and removes quotas. Entities succeed or fail independently, and a duplicate entity fails.

use super::quota_entity::{self, invalid};
use crate::handlers::common::change::change_metadata;
use crate::handlers::common::items::{for_each, occurrences};
use crate::handlers::common::rejection::{Rejection, error_fields};
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::Command;
use millrace_meta::access::quotas::{Limit, Limits};
use millrace_meta::access::{Quota, QuotaEntity};
use millrace_wire::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterEntryData, AlteredEntryData, OpData,
};
use std::collections::{BTreeSet, HashSet};

impl_has_error!(AlterClientQuotasResponse: entries.error_code);

pub(crate) async fn handle(
    service: &Service,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let entities = request
        .entries
        .iter()
        .map(|entry| quota_entity::read(&entry.entity));
    let entities: Vec<_> = entities.collect();
    let counts = occurrences(entities.iter().flatten().cloned());
    let (counts, validate_only) = (&counts, request.validate_only);
    let one = |(entry, entity): (AlterEntryData, Result<QuotaEntity, Rejection>)| async move {
        let rejection = async {
            let entity = entity?;
            if counts[&entity] > 1 {
                return Err(invalid("Duplicate quota entity in the request.".to_owned()));
            }
            let command = command(entity, &entry.ops)?;
            change_metadata(service, command, validate_only).await
        };
        let (error_code, error_message) = error_fields(rejection.await.err());
        AlteredEntryData {
            error_code,
            error_message,
            entity: entry.entity,
        }
    };
    // One result for both of a pair.
    let mut seen = HashSet::new();
    let entries = request.entries.into_iter().zip(entities);
    let entries = entries.filter(|(_, entity)| match entity {
        Ok(entity) => seen.insert(entity.clone()),
        Err(_) => true,
    });
    AlterClientQuotasResponse {
        entries: for_each(entries, one).await,
        ..Default::default()
    }
}

fn command(entity: QuotaEntity, ops: &[OpData]) -> Result<Command, Rejection> {
    let (mut set, mut remove, mut seen) = (Limits::new(), Vec::new(), BTreeSet::new());
    for op in ops {
        let known = Quota::ALL
            .into_iter()
            .find(|quota| *quota.name() == *op.key);
        let Some(quota) = known.filter(|quota| entity.takes(*quota)) else {
            let why = format!("Invalid configuration key {}", op.key.escape_debug());
            return Err(invalid(why));
        };
        if !seen.insert(quota) {
            return Err(invalid(format!("Duplicate quota key {}.", op.key)));
        }
        if op.remove {
            remove.push(quota)
        } else {
            set.insert(quota, limit(quota, op.value.0)?);
        }
    }
    Ok(Command::ChangeQuotas {
        entity,
        set,
        remove,
    })
}

fn limit(quota: Quota, value: f64) -> Result<Limit, Rejection> {
    let name = quota.name();
    let Some(limit) = Limit::new(value) else {
        return Err(invalid(format!("Quota {name} must be greater than 0")));
    };
    if quota.is_whole() && value.fract() != 0.0 {
        return Err(invalid(format!("Quota {name} must be a whole number.")));
    }
    Ok(limit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_wire::{Double, Str};

    fn op(key: &'static str, value: f64, remove: bool) -> OpData {
        OpData {
            key: Str::from_static(key),
            value: Double(value),
            remove,
        }
    }

    #[test]
    fn quotas_are_set_and_removed_at_once() {
        let entity = QuotaEntity::User(None);
        let ops = [
            op("producer_byte_rate", 1024.0, false),
            op("request_percentage", 12.5, false),
            op("consumer_byte_rate", 0.0, true),
        ];
        let Command::ChangeQuotas { set, remove, .. } = command(entity, &ops).unwrap() else {
            panic!("a change of quotas");
        };
        assert_eq!(set[&Quota::RequestPercentage].get(), 12.5);
        assert_eq!((set.len(), remove), (2, vec![Quota::ConsumerByteRate]));
    }

    #[test]
    fn invalid_quotas_are_rejected() {
        let (user, address) = (QuotaEntity::User(None), QuotaEntity::Address(None));
        let rate = |value| op("producer_byte_rate", value, false);
        for (entity, ops) in [
            (&user, vec![op("bytes", 1.0, false)]),
            (&user, vec![op("connection_creation_rate", 1.0, false)]),
            (&address, vec![rate(1.0)]),
            (&user, vec![rate(1.0), rate(2.0)]),
            (&user, vec![rate(0.0)]),
            (&user, vec![rate(-1.0)]),
            (&user, vec![rate(f64::NAN)]),
            (&user, vec![rate(1.5)]),
        ] {
            assert!(command(entity.clone(), &ops).is_err(), "{ops:?}");
        }
    }
}
