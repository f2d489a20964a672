//! The reference page of settings (`docs/reference/configuration.md`), generated from the table.

use std::fmt::Write as _;

use super::key::{Effect, GROUP_ID_BYTES_MAX, GROUPS_MAX, Key, Update, Valid};
use super::{broker_keys, group_keys, topic_keys};

/// Returns the page as Markdown.
pub fn reference_page() -> String {
    let mut page = String::from(
        "# Configuration\n\nThe settings have the names and types of Apache Kafka 4.4, and its defaults unless the description says otherwise. Settings with the prefix `headwater.`, and `retention.groups`, only exist in Headwater. A value that promises something that Headwater does not do is [rejected](#settings-with-a-fixed-value). Settings that only tune Kafka's implementation are accepted, but [have no effect](#settings-without-effect). Elements of a list are separated by commas.\n\nSet topic settings with `headwater topic create -c` or `headwater config alter --topic`. Set group settings with `headwater config alter --group`; broker settings such as `group.share.max.delivery.count.limit` limit their values. Set broker settings with `headwater start --config-file FILE` or `-c`. The settings that start with `ssl.` or `sasl.`, and `connections.max.reauth.ms`, can also be set for one listener, with the prefix `listener.name.<listener>.`; see [Secure a cluster](../guides/security.md).\n\nWhen a setting has no value, the settings in the column *falls back to* apply in this order, and then the default. *Dynamic* broker settings can change at run time.\n",
    );
    section(&mut page, "Topic settings", topic_keys());
    section(&mut page, "Group settings", group_keys());
    section(&mut page, "Broker settings", broker_keys());
    page.push_str(
        "\n## Settings with a fixed value\n\nThese settings are only accepted with a value that describes what Headwater does. If the metadata of a cluster already contains another value, each node logs a warning when it starts.\n\n",
    );
    for (scope, keys) in scopes() {
        for key in keys {
            if let Some(restriction) = key.restriction {
                let Key { name, doc, .. } = key;
                let reason = restriction.reason;
                let _ = writeln!(page, "- `{name}` ({scope}): {doc} Other values are rejected: {reason}.");
            }
        }
    }
    page.push_str(
        "\n## Settings without effect\n\nThese settings tune threads, buffers and timers of Kafka, or features that cannot be turned on here. Headwater checks and stores them, so that existing configuration files and tools work, but does not use their values. For threads and buffers, see `headwater.worker.threads` and `headwater.memory.bytes`.\n\n",
    );
    for (scope, keys) in scopes() {
        let ignored = keys.iter().filter(|key| key.effect == Effect::Ignored).map(|key| key.name);
        let _ = writeln!(page, "- Of a {scope}: {}", code(&Vec::from_iter(ignored)));
    }
    page
}

fn scopes() -> [(&'static str, &'static [Key]); 3] {
    [("topic", topic_keys()), ("group", group_keys()), ("broker", broker_keys())]
}

/// Appends the table of the keys that have an effect.
fn section(page: &mut String, title: &str, keys: &[Key]) {
    // Writing to a String cannot fail.
    let _ = writeln!(
        page,
        "\n## {title}\n\n| name | type | default | falls back to | meaning |\n|---|---|---|---|---|"
    );
    for key in keys.iter().filter(|key| key.effect != Effect::Ignored && key.restriction.is_none()) {
        let default = match key.default {
            None => "none".to_owned(),
            Some("") => "empty".to_owned(),
            Some(value) => format!("`{value}`"),
        };
        let synonyms: Vec<&str> = key.synonyms.iter().map(|(name, _)| *name).collect();
        let mut meaning = key.doc.to_owned();
        if let Some(limits) = limits(key.valid) {
            let _ = write!(meaning, " {limits}.");
        }
        if key.update == Update::Dynamic {
            meaning.push_str(" Dynamic.");
        }
        let name = key.name;
        let kind = key.kind.name();
        let synonyms = code(&synonyms);
        let _ = writeln!(page, "| `{name}` | {kind} | {default} | {synonyms} | {meaning} |");
    }
}

/// Returns which values of the type are valid, for example `Minimum: 0`; `None` if all are.
fn limits(valid: Valid) -> Option<String> {
    Some(match valid {
        Valid::Any => return None,
        Valid::AtLeast(least) => format!("Minimum: {least}"),
        Valid::Between { least, most } => format!("Range: {least} to {most}"),
        Valid::BetweenOr { least, most, other } => format!("Range: {least} to {most}, or {other}"),
        Valid::Fraction => "Range: 0 to 1".to_owned(),
        Valid::OneOf(words) => format!("One of {}", code(words)),
        Valid::ListOf(words) => format!("Elements: {}", code(words)),
        Valid::Replicas => "Elements: `PARTITION:NODE`, or `*` for all".to_owned(),
        Valid::OffsetReset => "One of `earliest`, `latest`, or an age like `by_duration:PT1H`".to_owned(),
        Valid::Groups => {
            format!("Elements: up to {GROUPS_MAX} group ids, of up to {GROUP_ID_BYTES_MAX} bytes each")
        }
        Valid::AddressCounts => "Elements: IP address and count, such as `10.0.0.7:100`".to_owned(),
    })
}

fn code(words: &[&str]) -> String {
    let words: Vec<String> = words
        .iter()
        .map(|word| if word.is_empty() { "empty".to_owned() } else { format!("`{word}`") })
        .collect();
    words.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_in_one_table_or_list() {
        let page = reference_page();
        let (tables, lists) = page.split_once("## Settings with a fixed value").unwrap();
        let count = |text: &str, prefix: &str| text.lines().filter(|line| line.starts_with(prefix)).count();
        let ignored =
            lists.lines().filter(|line| line.starts_with("- Of a ")).flat_map(|line| line.split(", "));
        assert_eq!(
            count(tables, "| `") + count(lists, "- `") + ignored.count(),
            topic_keys().len() + group_keys().len() + broker_keys().len()
        );
        assert!(tables.contains("| `headwater.flush` |") && lists.contains(", `preallocate`, "));
    }
}
