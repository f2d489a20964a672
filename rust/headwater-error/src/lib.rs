//! Errors as data.
//!
//! The kind of an error is its variant or code, and programs decide only by that. The rest is for people, and is an
//! [`Explanation`]: a message, a hint, and the arguments that they mention. Python, the command line and REST each
//! render these in their own way.
//!
//! Logs, table cells and Kafka's responses have room for only one line. For them, `Display` writes `message; hint`.

mod spelling;
mod terminal;

use std::fmt::{self, Display};
use std::io;

pub use spelling::nearest;
pub use terminal::{LAYOUT, printable, shell_word};

/// What went wrong, and what to do about it. It has the size of a pointer, so that results stay small.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Explanation(Box<Parts>);

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Parts {
    message: String,
    hint: Option<String>,
    arguments: Vec<Argument>,
}

/// The name of an argument or option, and the value that the text suggests for it.
pub type Argument = (String, Option<String>);

impl Explanation {
    /// Creates an explanation from its parts.
    pub fn new(message: String, hint: Option<String>) -> Self {
        Self(Box::new(Parts { message, hint, arguments: Vec::new() }))
    }

    /// Splits a line that a broker or another server has sent. Never use this for a text from this process.
    pub fn received(line: &str) -> Self {
        match split_line(line) {
            Some((message, hint)) => message.with_hint(hint),
            None => line.into(),
        }
    }

    /// Returns what went wrong.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns what to do about it.
    pub fn hint(&self) -> Option<&str> {
        self.0.hint.as_deref()
    }

    /// Returns the arguments that the message or the hint mentions.
    pub fn arguments(&self) -> &[Argument] {
        &self.0.arguments
    }

    /// Declares that the text mentions an argument, so that another interface can spell it in its own way.
    pub fn mentions(mut self, name: &str, value: Option<&str>) -> Self {
        self.0.arguments.push((name.to_owned(), value.map(str::to_owned)));
        self
    }

    /// Adds `hint`, if there is one, after the hint that this explanation already has.
    pub fn and_hint(mut self, hint: Option<&str>) -> Self {
        match (&mut self.0.hint, hint) {
            (Some(own), Some(hint)) => own.extend(["; ", hint]),
            (own @ None, hint) => *own = hint.map(str::to_owned),
            (Some(_), None) => {}
        }
        self
    }

    /// Adds text before and after the message.
    pub fn between(mut self, before: &str, after: &str) -> Self {
        self.0.message = [before, &self.0.message, after].concat();
        self
    }

    /// Applies `change` to the message and to the hint, for example to escape or shorten them.
    pub fn map_text(mut self, change: &dyn Fn(&str) -> String) -> Self {
        self.0.message = change(self.message());
        self.0.hint = self.hint().map(change);
        self
    }

    /// Returns the message, and `hint:` with the hint on a second line, for a terminal.
    pub fn to_lines(&self) -> String {
        let hint = self.hint().map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
        printable(&[self.message(), &hint].concat(), LAYOUT)
    }
}

impl Display for Explanation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.message())?;
        self.hint().map_or(Ok(()), |hint| write!(formatter, "; {hint}"))
    }
}

impl std::error::Error for Explanation {}

impl serde::Serialize for Explanation {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl From<String> for Explanation {
    fn from(message: String) -> Self {
        Self::new(message, None)
    }
}

impl From<&str> for Explanation {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl From<Explanation> for String {
    fn from(explanation: Explanation) -> Self {
        explanation.to_string()
    }
}

/// An error or a plain message that can be shown to a user.
///
/// A variant that has a hint, or contains another error, gets its text in [`explain`](Self::explain), and displays
/// that with `#[error("{}", self.explain())]`.
pub trait Explain: Display {
    /// Returns the parts of this error. By default, the whole text is the message.
    fn explain(&self) -> Explanation {
        self.to_string().into()
    }

    /// Adds a hint, after the one that this error may already have.
    fn with_hint(&self, hint: &str) -> Explanation {
        self.explain().and_hint(Some(hint))
    }

    /// Puts `context` and a colon before the message, and keeps the hint and the arguments.
    fn context(&self, context: &str) -> Explanation {
        self.explain().between(&format!("{context}: "), "")
    }
}

impl Explain for str {}
impl Explain for String {}
impl Explain for fmt::Arguments<'_> {}

impl Explain for Explanation {
    fn explain(&self) -> Explanation {
        self.clone()
    }
}

impl Explain for io::Error {
    fn explain(&self) -> Explanation {
        let inner = self.get_ref().and_then(|inner| inner.downcast_ref::<Explanation>());
        inner.cloned().unwrap_or_else(|| self.to_string().into())
    }
}

impl<T: Explain + ?Sized> Explain for &T {
    fn explain(&self) -> Explanation {
        T::explain(self)
    }
}

/// Splits at the first `; ` outside of quotes, backticks and parentheses, which hold values and the texts of others.
fn split_line(text: &str) -> Option<(&str, &str)> {
    let mut quote = None;
    let mut depth = 0_usize;
    let mut previous = ' ';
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
    fn punctuation_in_a_message_means_nothing() {
        for message in ["no file /a; b", "no file /a (b", "got \"", "got a\nhint: b", "no column `bad_rows`"]
        {
            assert_eq!(message.explain(), Explanation::new(message.into(), None));
            let error = message.with_hint("fix it");
            assert_eq!((error.message(), error.hint()), (message, Some("fix it")));
        }
    }

    #[test]
    fn a_wrapped_error_keeps_its_hint_and_arguments() {
        let inner = io::Error::other("bad".with_hint("set `a`").mentions("a", None));
        let outer = inner.context("row 1").between("", " (not sent)").with_hint("or skip it");
        assert_eq!(outer.to_lines(), "row 1: bad (not sent)\nhint: set `a`; or skip it");
        assert_eq!(outer.to_string(), "row 1: bad (not sent); set `a`; or skip it");
        assert_eq!(outer.arguments(), [("a".to_owned(), None)]);
    }

    #[test]
    fn values_in_a_received_line_stay_whole() {
        for message in
            ["the topic's name", r#"got "a\"; b""#, "got 'a; b'", "no `a; b`", "rejected (a (b); c)"]
        {
            for sent in [message.explain(), message.with_hint("fix it; or not")] {
                assert_eq!(Explanation::received(&sent.to_string()), sent);
            }
        }
    }
}
