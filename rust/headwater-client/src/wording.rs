//! Wording that the messages of the client and of its tools share.

use std::fmt::Display;

/// Formats a count with its noun: `1 batch`, `2 batches`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let ending = match noun {
        _ if count == N::from(1) => "",
        noun if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{count} {noun}{ending}")
}
