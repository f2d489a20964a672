//! The setting `headwater.address.map`.

use std::collections::BTreeMap;
use std::fmt;

use super::value::Value;

/// A host, and its port unless all ports are meant.
type Endpoint = (String, Option<u16>);

/// Where to connect in place of some addresses, such as the local ends of tunnels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressMap(BTreeMap<Endpoint, Endpoint>);

pub(super) const ADDRESS_MAP: Value<AddressMap> = Value {
    expects: "a list of ADVERTISED=REACHABLE with one entry for each address, such as kafka-0:9092=localhost:19092",
    parse: AddressMap::parse,
    show: AddressMap::to_string,
};

impl AddressMap {
    fn parse(text: &str) -> Option<AddressMap> {
        let mut map = BTreeMap::new();
        for entry in text.split(',').filter(|entry| !entry.trim().is_empty()) {
            let (from, to) = entry.split_once('=')?;
            if map.insert(endpoint(from)?, endpoint(to)?).is_some() {
                return None;
            }
        }
        Some(AddressMap(map))
    }

    /// Returns the address that replaces this one. An entry with a port comes before one without.
    pub(crate) fn get(&self, host: &str, port: u16) -> Option<(&str, u16)> {
        let find = |port| self.0.get(&(host.to_ascii_lowercase(), port));
        let (to_host, to_port) = find(Some(port)).or_else(|| find(None))?;
        Some((to_host, to_port.unwrap_or(port)))
    }
}

/// Parses `HOST`, `HOST:PORT`, or the same with an IPv6 address in brackets.
fn endpoint(text: &str) -> Option<Endpoint> {
    let text = text.trim();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => {
            (host, Some(port.parse().ok().filter(|port| *port != 0)?))
        }
        _ => (text, None),
    };
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let (host, punctuation) = in_brackets.map_or((host, ".-_"), |host| (host, ".:%"));
    let is_valid =
        !host.is_empty() && host.chars().all(|one| one.is_alphanumeric() || punctuation.contains(one));
    is_valid.then(|| (host.to_ascii_lowercase(), port))
}

impl fmt::Display for AddressMap {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |(host, port): &Endpoint| {
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            if host.contains(':') { format!("[{host}]{port}") } else { format!("{host}{port}") }
        };
        let entries =
            self.0.iter().map(|(advertised, reachable)| format!("{}={}", text(advertised), text(reachable)));
        to.write_str(&Vec::from_iter(entries).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_ports_or_keep_them() {
        let map = AddressMap::parse("a=b, A:9092=[::1]:19092,[fd00::1]=c:1,").unwrap();
        assert_eq!(map.get("a", 9092), Some(("::1", 19092)));
        assert_eq!(map.get("A", 9093), Some(("b", 9093)));
        assert_eq!((map.get("fd00::1", 5), map.get("b", 9092)), (Some(("c", 1)), None));
        assert_eq!(AddressMap::parse(&map.to_string()), Some(map));
        for invalid in ["a", "a=", "a:0=b", "a:x=b", "a=b=c", "*=b", "a=b,a=c", "::1:9092=b", "a=b c=d"] {
            assert_eq!(AddressMap::parse(invalid), None, "{invalid}");
        }
    }
}
