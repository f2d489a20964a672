//! The user name of a certificate: its subject as Java writes it (RFC 2253), changed by `ssl.principal.mapping.rules`
//! (KIP-371). ACLs that were written for Apache Kafka depend on every detail of both.

use regex::Regex;
use x509_parser::asn1_rs::ToDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attributes that have a keyword in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Formats a name with its last part first, such as `CN=alice,OU=data,O=Example`.
pub(crate) fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let text = attribute
        .as_str()
        .ok()
        .or_else(|| str::from_utf8(attribute.as_slice()).ok().filter(|text| !text.contains('\0')));
    match (keyword, text) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escape(text)),
        _ => {
            let der = attribute.attr_value().to_der_vec().unwrap_or_default();
            let digits: String = der.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{digits}", keyword.unwrap_or(&oid))
        }
    }
}

fn escape(text: &str) -> String {
    // Spaces are only escaped at the start and at the end.
    let leading_spaces = text.len() - text.trim_start_matches(' ').len();
    let inner = leading_spaces..text.trim_end_matches(' ').len();
    let escaped = text.char_indices().map(|(index, character)| match character {
        '\0' => "\\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&index) => format!("\\{character}"),
        _ => character.to_string(),
    });
    escaped.collect()
}

/// A list of `RULE:pattern/replacement/[L|U]` and `DEFAULT`. The first rule whose pattern matches the whole name applies.
pub(crate) struct MappingRules(Vec<Rule>);

struct Rule {
    pattern: Regex,
    replacement: String,
    case: fn(&str) -> String,
}

impl MappingRules {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let malformed = || format!("expected `DEFAULT` or `RULE:pattern/replacement/` at `{rest}`");
            let (pattern, replacement, after) = match rest.strip_prefix("DEFAULT") {
                Some(after) => ("(?s)(.*)", "$1", after),
                None => {
                    let (pattern, after) =
                        rest.strip_prefix("RULE:").and_then(until_slash).ok_or_else(malformed)?;
                    let (replacement, after) = until_slash(after).ok_or_else(malformed)?;
                    (pattern, replacement, after)
                }
            };
            let (flag, after) = after.split_once(',').unwrap_or((after, ""));
            let case = match flag.trim() {
                "" => str::to_owned,
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => return Err(malformed()),
            };
            let pattern = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())?;
            rules.push(Rule { pattern, replacement: from_java(replacement), case });
            rest = after.trim_start();
        }
        Ok(Self(rules))
    }

    /// Returns the user name for a distinguished name, if a rule matches.
    pub(crate) fn apply(&self, name: &str) -> Option<String> {
        for rule in &self.0 {
            if let Some(captures) = rule.pattern.captures(name) {
                let mut user = String::new();
                captures.expand(&rule.replacement, &mut user);
                return Some((rule.case)(&user));
            }
        }
        None
    }
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        if character == '/' && !is_escaped {
            return Some((&text[..index], &text[index + 1..]));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    None
}

/// Converts a replacement from Java's syntax, where `$1a` is a group and a letter, and a backslash escapes.
fn from_java(replacement: &str) -> String {
    let mut converted = String::new();
    let mut rest = replacement.chars().peekable();
    while let Some(character) = rest.next() {
        match (character, rest.peek().copied()) {
            ('$', Some(group @ '0'..='9')) => converted.push_str(&format!("${{{group}}}")),
            ('\\', Some('$')) => converted.push_str("$$"),
            ('\\', Some(escaped)) => converted.push(escaped),
            _ => {
                converted.push(character);
                continue;
            }
        }
        rest.next();
    }
    converted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_name_applies() {
        let rules =
            r"RULE:CN=([^,]*),OU=svc/$1_svc/U, RULE:^CN=(.*?),OU=a\/b$/$1\/\$/L,RULE:CN=x/y/ , DEFAULT";
        let rules = MappingRules::parse(rules).unwrap();
        for (name, user) in [
            ("CN=etl,OU=svc", "ETL_SVC"),
            ("CN=Al,OU=a/b", "al/$"),
            ("CN=x", "y"),
            ("CN=x,O=evil", "CN=x,O=evil"),
        ] {
            assert_eq!(rules.apply(name).as_deref(), Some(user));
        }
        assert_eq!(MappingRules::parse("RULE:CN=x/y/").unwrap().apply("CN=z"), None);
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for rules in ["CN=x", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "DEFAULT RULE:a/b/"] {
            assert!(MappingRules::parse(rules).is_err(), "{rules}");
        }
    }

    #[test]
    fn a_value_cannot_pose_as_several_parts() {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, " Example ");
        params.distinguished_name.push(rcgen::DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]), "a@b");
        params.distinguished_name.push(rcgen::DnType::CommonName, "admin,OU=ops");
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate.der()).unwrap();
        let expected = r"CN=admin\,OU\=ops,1.2.840.113549.1.9.1=#0c03614062,O=\ Example\ ";
        assert_eq!(distinguished_name(parsed.subject()), expected);
    }
}
