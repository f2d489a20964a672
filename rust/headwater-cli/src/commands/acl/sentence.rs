//! Turns words such as `alice read write topic flights` into ACLs and filters.
//!
//! ```text
//!  [allow | deny]  [USER]  [OPERATION]…  [cluster | TYPE NAME]…
//! ```

use headwater_client::admin::{Acl, AclFilter, AclOperation, PatternType, Permission, ResourceType};

use crate::failure::Failure;

const EXAMPLE: &str = "for example: `headwater acl allow alice read topic flights`";

/// The parts that the words name.
#[derive(Default)]
pub(super) struct Sentence {
    permission: Option<Permission>,
    principal: Option<String>,
    operations: Vec<AclOperation>,
    /// Only the last one can lack a name.
    resources: Vec<(ResourceType, Option<String>)>,
}

impl Sentence {
    pub(super) fn parse(words: &[String]) -> Result<Self, Failure> {
        let permission = words.first().and_then(|word| word.parse().ok());
        let words = &words[usize::from(permission.is_some())..];
        let is_keyword = |word: &str| operations(word).is_ok() || word.parse::<ResourceType>().is_ok();
        let principal = words.first().filter(|word| !is_keyword(word)).map(|user| Acl::principal_of(user));
        let words = &words[usize::from(principal.is_some())..];
        Ok(Self { permission, principal, ..Self::parse_after_user(words)? })
    }

    fn parse_after_user(words: &[String]) -> Result<Self, Failure> {
        let mut sentence = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match word.parse() {
                Ok(kind @ ResourceType::Cluster) => {
                    sentence.resources.push((kind, Some(Acl::CLUSTER_NAME.into())))
                }
                Ok(kind) => sentence.resources.push((kind, words.next().cloned())),
                Err(_) if sentence.resources.is_empty() => {
                    let hint = "operations come first, then `topic NAME`, `group NAME`, `transactional-id NAME` or `cluster`";
                    let named = operations(word).map_err(|why| Failure::usage(why).hint(hint))?;
                    sentence.operations.extend(named);
                }
                Err(why) => {
                    let hint = "each name needs its type, as in `topic flights topic airports`; `cluster` has no name";
                    return Err(Failure::usage(why).hint(hint));
                }
            }
        }
        Ok(sentence)
    }

    fn named_resources(&self) -> Result<Vec<(ResourceType, &str)>, Failure> {
        let mut named = Vec::new();
        for (kind, name) in &self.resources {
            let Some(name) = name else {
                return Err(Failure::usage(format!("`{kind}` needs a name")).hint("the name `*` means all"));
            };
            named.push((*kind, name.as_str()));
        }
        Ok(named)
    }

    /// Returns filters for the ACLs that apply to the resources.
    pub(super) fn filters_to_list(&self, is_prefix: bool, host: Option<&str>) -> Vec<AclFilter> {
        self.filters(PatternType::Match, is_prefix, host)
    }

    /// Returns filters for the ACLs that have exactly the names of the resources.
    pub(super) fn filters_to_delete(
        &self,
        is_prefix: bool,
        host: Option<&str>,
    ) -> Result<Vec<AclFilter>, Failure> {
        if self.named_resources()?.is_empty() && self.principal.is_none() {
            let hint = "for example: `headwater acl delete alice read topic flights`";
            return Err(Failure::usage("expected a user or a resource").hint(hint));
        }
        Ok(self.filters(PatternType::Literal, is_prefix, host))
    }

    fn filters(&self, of_names: PatternType, is_prefix: bool, host: Option<&str>) -> Vec<AclFilter> {
        let mut filters = Vec::new();
        for resource in each_or_any(&self.resources) {
            let kind = resource.map(|(kind, _)| *kind);
            let name = resource.and_then(|(_, name)| name.clone());
            let pattern_type = if is_prefix && kind != Some(ResourceType::Cluster) {
                Some(PatternType::Prefixed)
            } else if name.is_some() {
                Some(of_names)
            } else {
                None
            };
            filters.extend(each_or_any(&self.operations).map(|operation| AclFilter {
                principal: self.principal.clone(),
                resource_type: kind,
                resource_name: name.clone(),
                pattern_type,
                permission: self.permission,
                operation: operation.copied(),
                host: host.map(str::to_owned),
            }));
        }
        filters
    }
}

/// Yields the items, or one `None` if there are none.
fn each_or_any<T>(items: &[T]) -> impl Iterator<Item = Option<&T>> {
    items.iter().map(Some).chain(items.is_empty().then_some(None))
}

/// Parses `read` or `read,write`.
fn operations(word: &str) -> Result<Vec<AclOperation>, String> {
    word.split(',').map(str::parse).collect()
}

/// Returns an ACL for each operation, resource and host. Rejects ACLs that would have no effect.
pub(super) fn acls(
    permission: Permission,
    user: &str,
    words: &[String],
    is_prefix: bool,
    hosts: &[String],
) -> Result<Vec<Acl>, Failure> {
    let sentence = Sentence::parse_after_user(words)?;
    let resources = sentence.named_resources()?;
    if user.is_empty() || sentence.operations.is_empty() || resources.is_empty() {
        return Err(Failure::usage("expected a user, an operation and a resource").hint(EXAMPLE));
    }
    let mut acls = Vec::new();
    for (resource_type, name) in resources {
        let is_prefix = is_prefix && resource_type != ResourceType::Cluster;
        for &operation in &sentence.operations {
            acls.extend(hosts.iter().map(|host| Acl {
                principal: Acl::principal_of(user),
                resource_type,
                resource_name: name.to_owned(),
                pattern_type: if is_prefix { PatternType::Prefixed } else { PatternType::Literal },
                permission,
                operation,
                host: host.clone(),
            }));
        }
    }
    acls.iter().try_for_each(Acl::check).map_err(Failure::usage)?;
    Ok(acls)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn allow(text: &str, is_prefix: bool, hosts: &str) -> Result<Vec<String>, String> {
        let text = words(text);
        let acls = acls(Permission::Allow, &text[0], &text[1..], is_prefix, &words(hosts));
        Ok(acls.map_err(|failure| failure.to_string())?.iter().map(Acl::to_string).collect())
    }

    #[test]
    fn each_combination_is_an_acl() {
        let expected = [
            "allow User:topic read topic group",
            "allow User:topic describe topic group",
            "allow User:topic read group *",
            "allow User:topic describe group *",
        ];
        assert_eq!(allow("topic read describe topic group group *", false, "*").unwrap(), expected);
        assert_eq!(allow("topic Read,DESCRIBE topic group group *", false, "*").unwrap(), expected);
        let expected =
            ["allow Group:ops all cluster from ::1", "allow Group:ops all topic with prefix a- from ::1"];
        assert_eq!(allow("Group:ops all cluster topic a-", true, "::1").unwrap(), expected);
    }

    #[test]
    fn acls_without_effect_are_rejected() {
        for (text, is_prefix, problem) in [
            ("read topic t", false, "expected a user, an operation and a resource"),
            ("alice read", false, "expected a user, an operation and a resource"),
            ("alice reed topic t", false, "unknown operation `reed`"),
            ("alice read topic", false, "`topic` needs a name"),
            ("alice read topic a b", false, "unknown resource type `b`"),
            ("alice write topic t group g", false, "a group has no operation `write`"),
            ("alice read topic logs-*", false, "would not be a wildcard"),
            ("alice read topic a,b", false, "no topic can have the name"),
            ("user:alice read topic t", false, "no client has the principal"),
            ("alice read topic *", true, "would not be a wildcard"),
        ] {
            let error = allow(text, is_prefix, "*").unwrap_err();
            assert!(error.contains(problem), "{text}: {error}");
        }
    }

    #[test]
    fn filters_have_only_the_given_parts() {
        let parse = |text| Sentence::parse(&words(text)).unwrap();
        assert_eq!(parse("").filters_to_list(false, None), [AclFilter::default()]);
        let of_user = AclFilter {
            permission: Some(Permission::Deny),
            principal: Some("User:alice".into()),
            ..AclFilter::default()
        };
        assert_eq!(parse("deny alice").filters_to_delete(false, None).unwrap(), [of_user]);
        let pattern = |filters: Vec<AclFilter>| filters[0].pattern_type;
        assert_eq!(pattern(parse("topic").filters_to_list(false, None)), None);
        assert_eq!(pattern(parse("topic t").filters_to_list(false, None)), Some(PatternType::Match));
        assert_eq!(
            pattern(parse("topic t").filters_to_delete(false, None).unwrap()),
            Some(PatternType::Literal)
        );
        assert_eq!(
            pattern(parse("topic t").filters_to_delete(true, None).unwrap()),
            Some(PatternType::Prefixed)
        );
        for too_wide in ["deny", "read", "topic", "alice read topic"] {
            assert!(parse(too_wide).filters_to_delete(false, None).is_err(), "{too_wide}");
        }
    }
}
