//! Users' text in a terminal. Any client can choose a name or a value, and a terminal executes control characters.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Replaces control characters, except those in `kept`, with the escapes of JSON, so that JSON keeps its meaning.
pub fn printable(text: &str, kept: &[char]) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !character.is_control() || kept.contains(&character) => shown.push(character),
            '\n' | '\r' | '\t' => shown.extend(character.escape_default()),
            _ => _ = write!(shown, "\\u{:04x}", u32::from(character)),
        }
    }
    shown
}

/// The control characters that only arrange text.
pub const LAYOUT: &[char] = &['\n', '\t'];

/// Quotes one word of a command that users paste into a shell. Returns `placeholder` if it cannot be shown as it is.
pub fn shell_word<'a>(word: &'a str, placeholder: &'a str) -> Cow<'a, str> {
    let quoted = shlex::try_quote(word).ok().filter(|_| !word.contains(char::is_control));
    quoted.unwrap_or(placeholder.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_stays_one_word() {
        let words =
            ["workers", "my group", "a;reboot", "$(id)", "a\u{1b}[2J"].map(|word| shell_word(word, "GROUP"));
        assert_eq!(words, ["workers", "'my group'", "'a;reboot'", "'$(id)'", "GROUP"]);
    }
}
