//! Wording that the messages of the client and of its tools share.

use std::fmt::{self, Display};

/// Formats a count with its noun: `1 batch`, `2 batches`.
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let ending = match noun {
        _ if count == N::from(1) => "",
        noun if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{count} {noun}{ending}")
}

const HINT_LINE: &str = "\nhint: ";

/// An error as Python, the command line and REST show it. It prints as the message, and `hint:` on a second line.
///
/// Inside the crates, the text of an error is one line, `what went wrong; what to do`, because it also goes into logs,
/// responses and table cells. This type is the only place that takes such a line apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// What went wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
}

impl Explanation {
    /// Splits the text of an error, or of another explanation. `hint` follows the hint that the text has itself.
    pub fn new(text: &str, hint: Option<&str>) -> Self {
        let (message, own) = text.split_once(HINT_LINE).or_else(|| split_line(text)).unzip();
        let hints: Vec<&str> = own.into_iter().chain(hint).collect();
        Self {
            message: message.unwrap_or(text).to_owned(),
            hint: (!hints.is_empty()).then(|| hints.join("; ")),
        }
    }
}

impl Display for Explanation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)?;
        self.hint.iter().try_for_each(|hint| write!(formatter, "{HINT_LINE}{hint}"))
    }
}

/// Splits at the first `; ` outside of quotes, backticks and parentheses, which hold values and the texts of others.
fn split_line(text: &str) -> Option<(&str, &str)> {
    let (mut quote, mut depth, mut previous) = (None, 0_usize, ' ');
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match (quote, character) {
            (Some('"' | '\''), '\\') => _ = characters.next(),
            (Some(open), _) => quote = (open != character).then_some(open),
            (None, '"' | '`') => quote = Some(character),
            // After other characters, it is an apostrophe.
            (None, '\'') if previous == ' ' => quote = Some(character),
            (None, '(') => depth += 1,
            (None, ')') => depth = depth.saturating_sub(1),
            (None, ' ') if previous == ';' && depth == 0 => {
                return Some((&text[..index - 1], &text[index + 1..]));
            }
            _ => {}
        }
        previous = character;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_move_to_their_own_line_and_values_stay_whole() {
        for message in
            ["the topic's name", r#"got "a\"; b""#, "got 'a; b'", "no `a; b`", "rejected (a (b); c)"]
        {
            assert_eq!(Explanation::new(message, None).to_string(), message);
            let explained = Explanation::new(&format!("{message}; fix it"), Some("or not"));
            assert_eq!(explained.to_string(), format!("{message}\nhint: fix it; or not"));
            assert_eq!(Explanation::new(&explained.to_string(), None), explained);
        }
    }
}
