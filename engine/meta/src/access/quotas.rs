//! Client quotas, and the precedence among them. Usage is measured and throttled elsewhere.
//!
//! Every stored entity has at least one quota, and every limit is positive.

use crate::apply_error::ApplyError;
use crate::limits;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A quota type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Quota {
    /// Bytes of produce requests per second.
    ProducerByteRate,
    /// Bytes of fetch responses per second.
    ConsumerByteRate,
    /// The share of one thread, in percent.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
    /// New connections per second.
    ConnectionCreationRate,
}

impl Quota {
    pub const ALL: [Quota; 5] = [
        Quota::ProducerByteRate,
        Quota::ConsumerByteRate,
        Quota::RequestPercentage,
        Quota::ControllerMutationRate,
        Quota::ConnectionCreationRate,
    ];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Quota::ProducerByteRate => "producer_byte_rate",
            Quota::ConsumerByteRate => "consumer_byte_rate",
            Quota::RequestPercentage => "request_percentage",
            Quota::ControllerMutationRate => "controller_mutation_rate",
            Quota::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// Whether Kafka accepts only integer values.
    pub fn is_whole(self) -> bool {
        match self {
            Quota::ProducerByteRate | Quota::ConsumerByteRate | Quota::ConnectionCreationRate => {
                true
            }
            Quota::RequestPercentage | Quota::ControllerMutationRate => false,
        }
    }
}

/// An entity name, or `None` for the default entity.
pub type Name = Option<String>;

/// The entity that a quota applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum QuotaEntity {
    User(Name),
    ClientId(Name),
    /// A pair of user and client ID.
    UserClient {
        user: Name,
        client_id: Name,
    },
    Address(Name),
}

impl QuotaEntity {
    /// Whether this entity type supports the quota type.
    pub fn takes(&self, quota: Quota) -> bool {
        matches!(self, QuotaEntity::Address(_)) == (quota == Quota::ConnectionCreationRate)
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        let (first, second) = match self {
            QuotaEntity::User(name) | QuotaEntity::ClientId(name) | QuotaEntity::Address(name) => {
                (name, &None)
            }
            QuotaEntity::UserClient { user, client_id } => (user, client_id),
        };
        first.iter().chain(second)
    }
}

/// A finite number above zero.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Limit(f64);

/// A limit is never NaN.
impl Eq for Limit {}

impl Limit {
    pub fn new(value: f64) -> Option<Limit> {
        (value.is_finite() && value > 0.0).then_some(Limit(value))
    }

    pub fn get(self) -> f64 {
        self.0
    }
}

/// Stored as text to keep every digit, and with an exponent to keep it short.
impl From<Limit> for String {
    fn from(limit: Limit) -> String {
        format!("{:e}", limit.0)
    }
}

impl TryFrom<String> for Limit {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Limit, &'static str> {
        let value = text.parse().ok().and_then(Limit::new);
        value.ok_or("a quota must be a positive number")
    }
}

/// The quotas of one entity.
pub type Limits = BTreeMap<Quota, Limit>;

/// The quota that applies to a client, and the scope in which it is shared.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Applied<'a> {
    pub limit: Limit,
    /// `None` if all users with the client ID share the quota.
    pub user: Option<&'a str>,
    /// `None` if all client IDs of the user share the quota.
    pub client_id: Option<&'a str>,
}

/// All quotas.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Quotas {
    all: BTreeMap<QuotaEntity, Limits>,
}

impl Quotas {
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &Limits)> {
        self.all.iter()
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The most specific quota for a user with this client ID.
    pub fn for_client<'a>(
        &self,
        quota: Quota,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<Applied<'a>> {
        let one = |name: &str| Some(name.to_owned());
        let pair = |user, client_id| QuotaEntity::UserClient { user, client_id };
        let (of_user, of_client) = (Some(user), Some(client_id));
        let levels = [
            (pair(one(user), one(client_id)), of_user, of_client),
            (pair(one(user), None), of_user, of_client),
            (QuotaEntity::User(one(user)), of_user, None),
            (pair(None, one(client_id)), of_user, of_client),
            (pair(None, None), of_user, of_client),
            (QuotaEntity::User(None), of_user, None),
            (QuotaEntity::ClientId(one(client_id)), None, of_client),
            (QuotaEntity::ClientId(None), None, of_client),
        ];
        levels.into_iter().find_map(|(entity, user, client_id)| {
            let limit = *self.all.get(&entity)?.get(&quota)?;
            Some(Applied {
                limit,
                user,
                client_id,
            })
        })
    }

    /// The connection creation rate of an address, per second.
    pub fn for_address(&self, address: IpAddr) -> Option<Limit> {
        if self.all.is_empty() {
            return None;
        }
        let name = Some(address.to_canonical().to_string());
        let entities = [QuotaEntity::Address(name), QuotaEntity::Address(None)];
        let mut limits = entities.iter().filter_map(|entity| self.all.get(entity));
        limits.find_map(|limits| limits.get(&Quota::ConnectionCreationRate).copied())
    }
}

/// Sets and removes quotas of an entity. Removing the last one deletes the entity.
pub(crate) fn change(
    quotas: &mut Arc<Quotas>,
    entity: &QuotaEntity,
    set: &Limits,
    remove: &[Quota],
) -> Result<(), ApplyError> {
    check(entity, set)?;
    let mut limits = quotas.all.get(entity).cloned().unwrap_or_default();
    if limits.is_empty() && quotas.all.len() >= limits::QUOTA_ENTITIES_MAX {
        return Err(ApplyError::Limit {
            what: "The number of users, client IDs and IP addresses with quotas",
            max: limits::QUOTA_ENTITIES_MAX,
        });
    }
    limits.retain(|quota, _| !remove.contains(quota));
    limits.extend(set);
    let all = &mut Arc::make_mut(quotas).all;
    if limits.is_empty() {
        all.remove(entity)
    } else {
        all.insert(entity.clone(), limits)
    };
    Ok(())
}

fn check(entity: &QuotaEntity, set: &Limits) -> Result<(), ApplyError> {
    let fits = |name: &String| (1..=limits::QUOTA_NAME_LEN_MAX).contains(&name.len());
    if !entity.names().all(fits) {
        return Err(ApplyError::InvalidQuota("a name is empty or too long"));
    }
    if let QuotaEntity::Address(Some(address)) = entity {
        // Lookups use the canonical text, so no other spelling may be stored.
        let canonical = address
            .parse()
            .map(|address: IpAddr| address.to_canonical());
        if canonical.map(|address| address.to_string()).as_ref() != Ok(address) {
            return Err(ApplyError::InvalidQuota("the address is not an IP address"));
        }
    }
    if set.keys().all(|quota| entity.takes(*quota)) {
        Ok(())
    } else {
        Err(ApplyError::InvalidQuota(
            "the quota type does not apply to this entity type",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(quotas: &mut Arc<Quotas>, entity: QuotaEntity, quota: Quota, limit: f64) {
        let limits = Limits::from([(quota, Limit::new(limit).unwrap())]);
        change(quotas, &entity, &limits, &[]).unwrap();
    }

    #[test]
    fn most_specific_quota_applies_with_its_sharing_scope() {
        let name = |name: &str| Some(name.to_string());
        let pair = |user, client_id| QuotaEntity::UserClient { user, client_id };
        // From the least specific to the most specific: each takes precedence over those before.
        let levels = [
            (QuotaEntity::ClientId(None), None, Some("c")),
            (QuotaEntity::ClientId(name("c")), None, Some("c")),
            (QuotaEntity::User(None), Some("u"), None),
            (pair(None, None), Some("u"), Some("c")),
            (pair(None, name("c")), Some("u"), Some("c")),
            (QuotaEntity::User(name("u")), Some("u"), None),
            (pair(name("u"), None), Some("u"), Some("c")),
            (pair(name("u"), name("c")), Some("u"), Some("c")),
        ];
        let mut quotas = Arc::new(Quotas::default());
        let quota = Quota::ProducerByteRate;
        for (at, (entity, user, client_id)) in levels.into_iter().enumerate() {
            let limit = at as f64 + 1.0;
            set(&mut quotas, entity, quota, limit);
            let applied = quotas.for_client(quota, "u", "c").unwrap();
            assert_eq!(applied.limit.get(), limit);
            assert_eq!((applied.user, applied.client_id), (user, client_id));
        }
        assert_eq!(
            quotas.for_client(Quota::RequestPercentage, "u", "c"),
            None,
            "each kind is looked up by itself"
        );
    }

    #[test]
    fn ipv4_mapped_address_gets_the_ipv4_quota() {
        let mut quotas = Arc::new(Quotas::default());
        let quota = Quota::ConnectionCreationRate;
        set(&mut quotas, QuotaEntity::Address(None), quota, 5.0);
        let one = QuotaEntity::Address(Some("10.0.0.1".to_string()));
        set(&mut quotas, one, quota, 7.0);
        let limit = |address: &str| quotas.for_address(address.parse().unwrap()).unwrap().get();
        assert_eq!(limit("::ffff:10.0.0.1"), 7.0);
        assert_eq!(limit("10.0.0.2"), 5.0);
        for bad in ["host.example", "::ffff:10.0.0.1", "010.0.0.1"] {
            let entity = QuotaEntity::Address(Some(bad.to_string()));
            let changed = change(&mut quotas, &entity, &Limits::new(), &[]);
            assert!(matches!(changed, Err(ApplyError::InvalidQuota(_))), "{bad}");
        }
    }

    #[test]
    fn empty_entity_is_deleted_and_limits_keep_their_precision() {
        let mut quotas = Arc::new(Quotas::default());
        let entity = QuotaEntity::User(Some("u".to_string()));
        set(&mut quotas, entity.clone(), Quota::RequestPercentage, 0.1);
        let text = serde_json::to_string(&quotas.iter().collect::<Vec<_>>()).unwrap();
        assert_eq!(text, r#"[[{"user":"u"},{"request_percentage":"1e-1"}]]"#);
        let remove = [Quota::RequestPercentage];
        change(&mut quotas, &entity, &Limits::new(), &remove).unwrap();
        assert!(quotas.is_empty());
        for bad in ["\"NaN\"", "\"-1\"", "\"0\"", "\"inf\"", "\"\"", "1"] {
            assert!(serde_json::from_str::<Limit>(bad).is_err(), "{bad}");
        }
    }
}
