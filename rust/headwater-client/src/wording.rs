//! Wording that the messages of the client and of its tools share.

use std::fmt::Display;
use std::ops::Range;

use headwater_record::TopicPartition;

/// How many items of a list a message shows.
const LISTED_MAX: usize = 4;

/// Formats a count with its noun: `1 batch`, `2 batches`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let ending = match noun {
        _ if count == N::from(1) => "",
        noun if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{count} {noun}{ending}")
}

/// Joins the first items, and counts the others.
pub fn listed(items: &[impl Display], between: &str) -> String {
    let mut shown: Vec<String> = items.iter().take(LISTED_MAX).map(ToString::to_string).collect();
    if items.len() > LISTED_MAX {
        shown.push(format!("and {} more", items.len() - LISTED_MAX));
    }
    shown.join(between)
}

/// Returns the warning of a read that ends early, because open transactions hide these offsets.
pub fn held_back_warning(hidden: &[(TopicPartition, Range<i64>)]) -> Option<String> {
    let places =
        hidden.iter().map(|(name, offsets)| format!("{name} at offset {} of {}", offsets.start, offsets.end));
    let places = listed(&Vec::from_iter(places), ", ");
    (!hidden.is_empty())
        .then(|| format!("later records are left out because a transaction is still open: {places}"))
}
