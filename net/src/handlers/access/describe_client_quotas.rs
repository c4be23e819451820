//! DescribeClientQuotas: lists the quotas of the entities that match a filter. Filters are validated as in Kafka.

use super::quota_entity::{self, ADDRESS, CLIENT_ID, USER, invalid};
use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::impl_has_error;
use crate::service::Service;
use millrace_meta::access::quotas::{Limit, Limits, Name};
use millrace_meta::access::{Quota, QuotaEntity};
use millrace_wire::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntryData, ValueData,
    match_type,
};
use millrace_wire::{Double, ErrorCode, Str};
use std::collections::BTreeMap;

/// The entity names of one type that a filter matches.
#[derive(Debug, PartialEq)]
enum NameFilter {
    Exactly(Name),
    All,
}

impl_has_error!(DescribeClientQuotasResponse: error_code);

pub(crate) async fn handle(
    service: &Service,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let filter = match read(&request.components) {
        Ok(filter) => filter,
        Err(rejection) => {
            return DescribeClientQuotasResponse {
                error_code: rejection.code.code(),
                error_message: Some(rejection.message.into()),
                entries: None,
                ..Default::default()
            };
        }
    };
    let quotas = service.engine.image().quotas.clone();
    let matching = quotas
        .iter()
        .filter(|(entity, _)| matches(&filter, request.strict, entity));
    DescribeClientQuotasResponse {
        entries: Some(matching.map(entry).collect()),
        ..Default::default()
    }
}

fn entry((entity, limits): (&QuotaEntity, &Limits)) -> EntryData {
    let value = |(quota, limit): (&Quota, &Limit)| ValueData {
        key: Str::from_static(quota.name()),
        value: Double(limit.get()),
    };
    EntryData {
        entity: quota_entity::write(entity),
        values: limits.iter().map(value).collect(),
    }
}

type Filter = BTreeMap<&'static str, NameFilter>;

/// A strict filter leaves out entities with other types than its own.
fn matches(filter: &Filter, is_strict: bool, entity: &QuotaEntity) -> bool {
    let parts = quota_entity::parts(entity);
    let has = |(kind, names): (&&str, &NameFilter)| {
        let part = parts.iter().find(|part| part.0 == *kind);
        part.is_some_and(|(_, name)| match names {
            NameFilter::All => true,
            NameFilter::Exactly(only) => only == *name,
        })
    };
    filter.iter().all(has) && (!is_strict || filter.len() == parts.len())
}

fn read(components: &[ComponentData]) -> Result<Filter, Rejection> {
    let mut filter = Filter::new();
    for component in components {
        let kind = &*component.entity_type;
        if kind.is_empty() {
            return Err(invalid("Invalid empty entity type".to_owned()));
        }
        let known = [USER, CLIENT_ID, ADDRESS]
            .into_iter()
            .find(|one| *one == kind);
        let Some(known) = known else {
            let why = format!("Unsupported entity type {}", kind.escape_debug());
            return Err(Rejection::new(ErrorCode::UnsupportedVersion, why));
        };
        let name = component.match_name.as_deref().map(str::to_owned);
        let names = match (component.match_type, name) {
            (match_type::EXACT, Some(name)) if known == ADDRESS => {
                // One that is no address has no quotas.
                NameFilter::Exactly(Some(quota_entity::canonical(name.clone()).unwrap_or(name)))
            }
            (match_type::EXACT, Some(name)) => NameFilter::Exactly(Some(name)),
            (match_type::DEFAULT, None) => NameFilter::Exactly(None),
            (match_type::ANY, None) => NameFilter::All,
            (match_type::EXACT..=match_type::ANY, _) => {
                let why = "a name is required for an exact match and not allowed otherwise.";
                return Err(invalid(format!("Entity type {known}: {why}")));
            }
            (other, _) => return Err(invalid(format!("Unknown match type {other}"))),
        };
        if filter.insert(known, names).is_some() {
            return Err(invalid(format!(
                "Duplicate entity type {known} in the filter."
            )));
        }
    }
    if filter.len() > 1 && filter.contains_key(ADDRESS) {
        return Err(invalid(
            "The ip entity type cannot be combined with user or client-id.".to_owned(),
        ));
    }
    Ok(filter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_finds_what_kafkas_finds() {
        let name = |name: &str| Some(name.to_owned());
        let pair = |user, client_id| QuotaEntity::UserClient { user, client_id };
        let all = [
            QuotaEntity::User(None),
            QuotaEntity::User(name("u")),
            QuotaEntity::ClientId(name("c")),
            pair(name("u"), name("c")),
            pair(name("u"), None),
        ];
        let found = |filter: Filter, strict| -> Vec<usize> {
            let is_found = |at: &usize| matches(&filter, strict, &all[*at]);
            (0..all.len()).filter(is_found).collect()
        };
        let user = |names| Filter::from([(USER, names)]);
        assert_eq!(found(Filter::new(), false), [0, 1, 2, 3, 4]);
        assert_eq!(found(Filter::new(), true), [0; 0]);
        assert_eq!(found(user(NameFilter::All), false), [0, 1, 3, 4]);
        assert_eq!(found(user(NameFilter::All), true), [0, 1]);
        assert_eq!(found(user(NameFilter::Exactly(None)), false), [0]);
        assert_eq!(
            found(user(NameFilter::Exactly(name("u"))), false),
            [1, 3, 4]
        );
        let mut both = user(NameFilter::Exactly(name("u")));
        both.insert(CLIENT_ID, NameFilter::Exactly(None));
        assert_eq!(found(both, true), [4]);
    }

    #[test]
    fn invalid_filters_are_rejected() {
        let component =
            |kind: &'static str, match_type, name: Option<&'static str>| ComponentData {
                entity_type: kind.into(),
                match_type,
                match_name: name.map(Str::from),
            };
        let user = || component(USER, match_type::ANY, None);
        for (filter, code) in [
            (vec![component("", 0, None)], ErrorCode::InvalidRequest),
            (
                vec![component("group", 2, None)],
                ErrorCode::UnsupportedVersion,
            ),
            (vec![component(USER, 0, None)], ErrorCode::InvalidRequest),
            (
                vec![component(USER, 1, Some("u"))],
                ErrorCode::InvalidRequest,
            ),
            (vec![component(USER, 3, None)], ErrorCode::InvalidRequest),
            (vec![user(), user()], ErrorCode::InvalidRequest),
            (
                vec![user(), component(ADDRESS, 2, None)],
                ErrorCode::InvalidRequest,
            ),
        ] {
            assert_eq!(read(&filter).unwrap_err().code, code, "{filter:?}");
        }
    }
}
