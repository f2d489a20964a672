//! Quotas (KIP-13, KIP-55, KIP-124, KIP-546, KIP-599, KIP-612), and which of them applies to a client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Change, NAME_BYTES_MAX, Rejection, coded, invalid};

coded! {
    /// What a quota limits, with its code in the metadata.
    QuotaKind {
        /// Bytes of produced records per second.
        Produce = 1,
        /// Bytes of fetched records per second.
        Fetch = 2,
        /// Created and deleted partitions per second.
        Mutations = 3,
        /// New connections per second.
        Connections = 4,
        /// The time that requests take, in percent of one thread.
        Requests = 5,
    }
}

coded! {
    /// A part of an [`Entity`], with its code in the metadata.
    EntityKind {
        /// The name of the principal.
        User = 1,
        /// The client id of the request.
        ClientId = 2,
        /// The address of the connection.
        Ip = 3,
    }
}

impl QuotaKind {
    /// Returns Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
            Self::Requests => "request_percentage",
        }
    }

    /// Returns the kind with Kafka's `name`.
    ///
    /// # Errors
    /// If there is none.
    pub fn from_name(name: &str) -> Result<Self, Rejection> {
        let names = || Self::ALL.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ");
        let found = Self::ALL.iter().copied().find(|kind| kind.name() == name);
        found.ok_or_else(|| Rejection::Invalid(format!("unknown quota `{name}`; use {}", names())))
    }
}

impl EntityKind {
    /// Returns Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    /// Returns the kind with Kafka's `name`.
    ///
    /// # Errors
    /// If there is none.
    pub fn from_name(name: &str) -> Result<Self, Rejection> {
        let found = Self::ALL.iter().copied().find(|kind| kind.name() == name);
        found.ok_or_else(|| {
            Rejection::Invalid(format!("unknown entity type `{name}`; use user, client-id or ip"))
        })
    }
}

/// The name of a user, client or address. `None` is the default, which applies to each one without its own quota.
pub type Name = Option<String>;

/// The owner of a quota: a user, a client id, both, or an address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entity(pub Vec<(EntityKind, Name)>);

impl Entity {
    /// Sorts the parts and writes an address in its usual form, so that equal entities are equal values.
    ///
    /// # Errors
    /// If the parts do not form an entity.
    pub fn new(mut parts: Vec<(EntityKind, Name)>) -> Result<Self, Rejection> {
        parts.sort();
        if parts
            .iter()
            .any(|(_, name)| name.as_ref().is_some_and(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())))
        {
            return invalid(format!("the name of an entity must have 1 to {NAME_BYTES_MAX} bytes"));
        }
        match &mut parts[..] {
            [(EntityKind::Ip, Some(name))] => match canonical_address(name) {
                Some(address) => *name = address,
                None => return invalid(format!("`{name}` is not an IP address")),
            },
            [_] | [(EntityKind::User, _), (EntityKind::ClientId, _)] => {}
            _ => return invalid("an entity is a user, a client id, a user with a client id, or an address"),
        }
        Ok(Self(parts))
    }

    fn get(&self, kind: EntityKind) -> Option<&Name> {
        self.0.iter().find(|(own, _)| *own == kind).map(|(_, name)| name)
    }
}

fn canonical_address(text: &str) -> Option<String> {
    Some(text.parse::<IpAddr>().ok()?.to_canonical().to_string())
}

/// Selects entities.
#[derive(Debug, Clone)]
pub struct EntityFilter {
    parts: BTreeMap<EntityKind, Option<Name>>,
    is_strict: bool,
}

impl EntityFilter {
    /// Selects the entities that have all `parts`, where `None` is any name. If `is_strict`, they have no other parts.
    ///
    /// # Errors
    /// If no entity can have these parts.
    pub fn new(parts: Vec<(EntityKind, Option<Name>)>, is_strict: bool) -> Result<Self, Rejection> {
        let count = parts.len();
        let mut parts = BTreeMap::from_iter(parts);
        if parts.len() < count || (count > 1 && parts.contains_key(&EntityKind::Ip)) {
            return invalid("a filter must name each entity type once, and `ip` only alone");
        }
        if let Some(Some(Some(name))) = parts.get_mut(&EntityKind::Ip)
            && let Some(address) = canonical_address(name)
        {
            *name = address;
        }
        Ok(Self { parts, is_strict })
    }

    /// Returns whether the filter selects `entity`.
    pub fn matches(&self, entity: &Entity) -> bool {
        let has = |(kind, expected): (&EntityKind, &Option<Name>)| {
            entity.get(*kind).is_some_and(|name| expected.as_ref().is_none_or(|expected| expected == name))
        };
        self.parts.iter().all(has) && (!self.is_strict || entity.0.len() == self.parts.len())
    }
}

/// An amount per second, as the bits of an `f64`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate(pub u64);

impl Rate {
    /// Wraps an amount per second.
    pub fn new(per_second: f64) -> Self {
        Self(per_second.to_bits())
    }

    /// Returns the amount per second.
    pub fn per_second(self) -> f64 {
        f64::from_bits(self.0)
    }
}

/// Identifies the clients that share a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Account<'a> {
    /// Clients with this user and client id; `None` is any.
    Client(QuotaKind, Option<&'a str>, Option<&'a str>),
    /// Connections from an address.
    Address(IpAddr),
}

/// The quota that applies to a client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Quota<'a> {
    /// The amount per second.
    pub per_second: f64,
    /// All clients with the same account share the amount.
    pub account: Account<'a>,
}

/// The quotas of all entities. An entity has at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quotas(OrdMap<Entity, BTreeMap<QuotaKind, Rate>>);

impl Quotas {
    /// Returns the quota of a client. As in Kafka, the user is more significant than the client id, and a name takes
    /// precedence over the default, and the default over an entity without that part.
    pub fn of_client<'a>(&self, kind: QuotaKind, user: &'a str, client_id: &'a str) -> Option<Quota<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let forms = |part, name: &str| [Some((part, Some(name.to_owned()))), Some((part, None)), None];
        let clients = forms(EntityKind::ClientId, client_id);
        for by_user in &forms(EntityKind::User, user) {
            for by_client in &clients {
                let entity = Entity(by_user.iter().chain(by_client).cloned().collect());
                if let Some(per_second) = self.get(&entity, kind) {
                    let user = by_user.is_some().then_some(user);
                    let client_id = by_client.is_some().then_some(client_id);
                    return Some(Quota { per_second, account: Account::Client(kind, user, client_id) });
                }
            }
        }
        None
    }

    /// Returns the quota for new connections from an address.
    pub fn of_address(&self, address: IpAddr) -> Option<Quota<'static>> {
        let get = |name| self.get(&Entity(vec![(EntityKind::Ip, name)]), QuotaKind::Connections);
        let per_second = get(Some(address.to_string())).or_else(|| get(None))?;
        Some(Quota { per_second, account: Account::Address(address) })
    }

    /// Returns all entities with their quotas, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&Entity, &BTreeMap<QuotaKind, Rate>)> {
        self.0.iter()
    }

    fn get(&self, entity: &Entity, kind: QuotaKind) -> Option<f64> {
        Some(self.0.get(entity)?.get(&kind)?.per_second())
    }

    pub(crate) fn set(&mut self, entity: &Entity, kind: QuotaKind, rate: Option<Rate>) {
        let mut rates = self.0.remove(entity).unwrap_or_default();
        rates.remove(&kind);
        if let Some(rate) = rate {
            rates.insert(kind, rate);
        }
        if !rates.is_empty() {
            self.0.insert(entity.clone(), rates);
        }
    }
}

pub(crate) fn decide(entity: &Entity, rates: &[(QuotaKind, Option<Rate>)]) -> Result<Vec<Change>, Rejection> {
    let mut seen = BTreeSet::new();
    for (kind, rate) in rates {
        let name = kind.name();
        if !seen.insert(kind) {
            return invalid(format!("the request changes `{name}` twice"));
        }
        if (*kind == QuotaKind::Connections) != entity.get(EntityKind::Ip).is_some() {
            return invalid("addresses only have `connection_creation_rate`, and only addresses have it");
        }
        let Some(value) = rate.map(Rate::per_second) else { continue };
        let most = if *kind == QuotaKind::Connections { i32::MAX.into() } else { i64::MAX };
        if !(value > 0.0 && value <= most as f64) {
            return invalid(format!("`{name}` must be greater than 0 and at most {most}, not {value:?}"));
        }
        if !matches!(kind, QuotaKind::Mutations | QuotaKind::Requests) && value.fract() != 0.0 {
            return invalid(format!("`{name}` must be a whole number, not {value}"));
        }
    }
    Ok(rates.iter().map(|(kind, rate)| Change::Quota(entity.clone(), *kind, *rate)).collect())
}

#[cfg(test)]
mod tests {
    use EntityKind::{ClientId, Ip, User};

    use super::*;

    #[test]
    fn the_most_specific_quota_applies() {
        let user = (User, Some("u".to_owned()));
        let client = (ClientId, Some("c".to_owned()));
        let least_specific_first = [
            (vec![(ClientId, None)], None, Some("c")),
            (vec![client.clone()], None, Some("c")),
            (vec![(User, None)], Some("u"), None),
            (vec![(ClientId, None), (User, None)], Some("u"), Some("c")),
            (vec![(User, None), client.clone()], Some("u"), Some("c")),
            (vec![user.clone()], Some("u"), None),
            (vec![user.clone(), (ClientId, None)], Some("u"), Some("c")),
            (vec![user, client], Some("u"), Some("c")),
        ];
        let mut quotas = Quotas::default();
        for (number, (parts, user, client_id)) in (1..).zip(least_specific_first) {
            let per_second = f64::from(number);
            quotas.set(&Entity::new(parts).unwrap(), QuotaKind::Fetch, Some(Rate::new(per_second)));
            let account = Account::Client(QuotaKind::Fetch, user, client_id);
            assert_eq!(quotas.of_client(QuotaKind::Fetch, "u", "c"), Some(Quota { per_second, account }));
        }
        assert_eq!(quotas.of_client(QuotaKind::Produce, "u", "c"), None);
    }

    #[test]
    fn an_address_matches_in_any_notation() {
        let entity = Entity::new(vec![(Ip, Some("0:0:0:0:0:0:0:1".into()))]).unwrap();
        let mut quotas = Quotas::default();
        quotas.set(&entity, QuotaKind::Connections, Some(Rate::new(2.0)));
        assert!(quotas.of_address("::1".parse().unwrap()).is_some());
        assert!(quotas.of_address("::2".parse().unwrap()).is_none());
        assert!(EntityFilter::new(vec![(Ip, Some(Some("0::1".into())))], true).unwrap().matches(&entity));
    }

    #[test]
    fn rates_must_be_positive_numbers() {
        let entity = Entity::new(vec![(User, None)]).unwrap();
        for value in [0.0, -1.0, 1.5, f64::NAN, f64::INFINITY] {
            assert!(decide(&entity, &[(QuotaKind::Produce, Some(Rate::new(value)))]).is_err(), "{value}");
        }
        assert!(decide(&entity, &[(QuotaKind::Mutations, Some(Rate::new(0.5)))]).is_ok());
    }
}
