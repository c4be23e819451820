//! Converts client quota entities from and to their wire form.

use crate::handlers::common::rejection::Rejection;
use millrace_meta::access::QuotaEntity;
use millrace_meta::access::quotas::Name;
use millrace_meta::limits::QUOTA_NAME_LEN_MAX;
use millrace_wire::describe_client_quotas::EntityData;
use millrace_wire::{ErrorCode, Str};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) const USER: &str = "user";
pub(super) const CLIENT_ID: &str = "client-id";
pub(super) const ADDRESS: &str = "ip";

/// Reads an entity.
pub(super) fn read(parts: &[EntityData]) -> Result<QuotaEntity, Rejection> {
    let mut names: BTreeMap<&str, Name> = BTreeMap::new();
    for part in parts {
        let kind = &*part.entity_type;
        if ![USER, CLIENT_ID, ADDRESS].contains(&kind) {
            let why = format!(
                "Unhandled client quota entity type: {}",
                kind.escape_debug()
            );
            return Err(invalid(why));
        }
        let name = part.entity_name.as_deref();
        if name == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
        if name.is_some_and(|name| name.len() > QUOTA_NAME_LEN_MAX) {
            let why = format!("The {kind} is longer than {QUOTA_NAME_LEN_MAX} bytes.");
            return Err(invalid(why));
        }
        if names.insert(kind, name.map(str::to_owned)).is_some() {
            return Err(invalid(format!("Duplicate {kind} in the quota entity.")));
        }
    }
    let all = (
        names.remove(USER),
        names.remove(CLIENT_ID),
        names.remove(ADDRESS),
    );
    match all {
        (Some(user), Some(client_id), None) => Ok(QuotaEntity::UserClient { user, client_id }),
        (Some(user), None, None) => Ok(QuotaEntity::User(user)),
        (None, Some(client_id), None) => Ok(QuotaEntity::ClientId(client_id)),
        (None, None, Some(address)) => address.map(canonical).transpose().map(QuotaEntity::Address),
        _ => Err(invalid(
            "A quota entity must be a user, a client-id, both, or an ip.".to_owned(),
        )),
    }
}

/// An address in the one way in which it is looked up.
pub(super) fn canonical(text: String) -> Result<String, Rejection> {
    let address = text.parse().map(|address: IpAddr| address.to_canonical());
    let address = address.map(|address| address.to_string());
    address.map_err(|_| {
        let why = format!(
            "{} is not an IP address. Host names are not resolved.",
            text.escape_debug()
        );
        invalid(why)
    })
}

/// The types of an entity with their names.
pub(super) fn parts(entity: &QuotaEntity) -> Vec<(&'static str, &Name)> {
    match entity {
        QuotaEntity::User(name) => vec![(USER, name)],
        QuotaEntity::ClientId(name) => vec![(CLIENT_ID, name)],
        QuotaEntity::UserClient { user, client_id } => vec![(USER, user), (CLIENT_ID, client_id)],
        QuotaEntity::Address(name) => vec![(ADDRESS, name)],
    }
}

pub(super) fn write(entity: &QuotaEntity) -> Vec<EntityData> {
    let part = |(kind, name): (&'static str, &Name)| EntityData {
        entity_type: Str::from_static(kind),
        entity_name: name.clone().map(Str::from),
    };
    parts(entity).into_iter().map(part).collect()
}

pub(super) fn invalid(why: String) -> Rejection {
    Rejection::new(ErrorCode::InvalidRequest, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(parts: &[(&'static str, Option<&'static str>)]) -> Vec<EntityData> {
        let part = |(kind, name): &(&'static str, Option<&'static str>)| EntityData {
            entity_type: Str::from_static(kind),
            entity_name: name.map(Str::from),
        };
        parts.iter().map(part).collect()
    }

    #[test]
    fn valid_entities_round_trip_and_others_are_rejected() {
        for parts in [
            &[(USER, Some("u"))][..],
            &[(USER, None)],
            &[(CLIENT_ID, Some("c"))],
            &[(USER, None), (CLIENT_ID, Some("c"))],
            &[(ADDRESS, Some("10.0.0.1"))],
            &[(ADDRESS, None)],
        ] {
            let parts = given(parts);
            assert_eq!(write(&read(&parts).unwrap()), parts);
        }
        for parts in [
            &[][..],
            &[("group", Some("g"))],
            &[(USER, Some(""))],
            &[(USER, Some("u")), (USER, Some("v"))],
            &[(USER, Some("u")), (ADDRESS, None)],
            &[(ADDRESS, Some("localhost"))],
        ] {
            let rejection = read(&given(parts)).unwrap_err();
            assert_eq!(rejection.code, ErrorCode::InvalidRequest, "{parts:?}");
        }
    }
}
